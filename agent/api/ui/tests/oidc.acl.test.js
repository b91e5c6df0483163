import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { api, assertAccessible, management, open, servers, variant } from "./browser.js";
import { startProvider } from "./oidc-provider.js";

const asManager = { token: management };

test("people log in at an identity provider, and are back where they were", async (context) => {
  const provider = await startProvider(context);
  const name = `corp-${randomUUID()}`;
  const method = (/** @type {string[]} */ ...addresses) => ({
    Name: name,
    Type: "oidc",
    DisplayName: `Corp ${name}`,
    MaxTokenTTL: "1h",
    TokenNameFormat: `\${value.name} by ${name}`,
    Config: { ...provider.settings, AllowedRedirectURIs: addresses },
  });
  const place = `/v1/acl/auth-method/${name}`;
  await api("PUT", "/v1/acl/auth-method", method("https://elsewhere.example/"), asManager);
  context.after(() => api("DELETE", place, undefined, asManager));
  const rule = { AuthMethod: name, BindType: "policy", BindName: "builtin/global-read-only" };
  await api("PUT", "/v1/acl/binding-rule", rule, asManager);

  const page = await open(context, "dc1/login?from=/ui/dc1/acls/policies?search=global", { ignoreHTTPSErrors: true });
  const button = page.getByRole("button", { name: `Continue with Corp ${name}` });
  await button.click();
  const callback = `${servers[0]}/ui/oidc/callback`;
  await page.getByText(`unauthorized redirect_uri: ${callback}: it must be in AllowedRedirectURIs`).waitFor();
  await assertAccessible(page);

  await api("PUT", place, method(callback), asManager);
  await button.click();
  await page.getByRole("row", { name: "global-management" }).waitFor();
  assert.match(page.url(), /\/ui\/dc1\/acls\/policies\?search=global$/);
  await page.getByRole("link", { name: `ann by ${name}` }).waitFor();
  assert.equal(await page.evaluate(() => localStorage.length), 0);

  const created = () => api("GET", `/v1/acl/tokens?authmethod=${name}`, undefined, asManager);
  assert.equal((await created()).length, 1);
  await page.getByRole("button", { name: "Log out" }).click();
  await page.getByText("This requires a token.").waitFor();
  assert.deepEqual(await created(), []);
});

variant("a provider's refusal is shown with the login", async (context) => {
  const begun = { method: "corp", nonce: "n", from: "/ui/dc1/services", keep: false };
  const page = await open(context, "dc1/overview");
  await page.evaluate((text) => sessionStorage.setItem("consul-oidc-login", text), JSON.stringify(begun));
  await page.goto(`${servers[0]}/ui/oidc/callback?error=access_denied&error_description=<b>No</b>&state=s`);
  await page.getByText("The identity provider refused the login: <b>No</b>").waitFor();
  await page.getByLabel("Token", { exact: true }).waitFor();
  await assertAccessible(page);
  // The address has no code any more, and leads back.
  assert.match(page.url(), /\/ui\/dc1\/login\?from=%2Fui%2Fdc1%2Fservices$/);
  await page.goto(`${servers[0]}/ui/oidc/callback?code=c&state=s`);
  await page.getByText("No login has begun in this tab").waitFor();
});
