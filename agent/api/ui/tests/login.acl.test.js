import assert from "node:assert/strict";
import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { test } from "node:test";
import { api, assertAccessible, logIn, management, open, openLoggedIn, variant, waitForValue } from "./browser.js";

/** The accessor ID of a token that every cluster has. */
const ANONYMOUS = "00000000-0000-0000-0000-000000000002";

const asManager = { token: management };

/** @param {object} [body] */
function createToken(body = {}) {
  const policies = [{ Name: "global-management" }];
  return api("PUT", "/v1/acl/token", { Description: "login test", Policies: policies, ...body }, asManager);
}

test("a page without permission offers the login, which leads back", async (context) => {
  const page = await open(context, "dc1/acls/policies?search=global");
  await page.getByText("This requires a token.").waitFor();
  await assertAccessible(page);
  assert.equal(await page.getByRole("link", { name: "Policies" }).count(), 0);
  await page.getByRole("main").getByRole("link", { name: "Log in" }).click();
  await page.getByLabel("Token", { exact: true }).fill(randomUUID());
  await page.locator("form.login").getByRole("button").click();
  await page.getByText("The cluster does not know this token.").waitFor();
  await page.locator("#login-secret:focus").waitFor();
  assert.equal(await page.evaluate(() => sessionStorage.length + localStorage.length), 0);
  await assertAccessible(page);
  await logIn(page, management);
  await page.getByRole("row", { name: "global-management" }).waitFor();
  assert.match(page.url(), /\/dc1\/acls\/policies\?search=global$/);
  await page.getByRole("link", { name: "Policies" }).waitFor();
});

variant("a token is kept for the tab alone, unless the user ticks it", async (context) => {
  const { SecretID } = await createToken();
  const page = await openLoggedIn(context, "dc1/acls/tokens", SecretID);
  await page.reload();
  await page.getByRole("button", { name: "Log out" }).waitFor();
  const other = await page.context().newPage();
  await other.goto(page.url());
  await other.getByText("This requires a token.").waitFor();

  await other.getByRole("main").getByRole("link", { name: "Log in" }).click();
  await other.getByLabel("Keep me logged in").check();
  await logIn(other, SecretID);
  await other.getByRole("row", { name: ANONYMOUS }).waitFor();
  const third = await page.context().newPage();
  await third.goto(page.url());
  await third.getByRole("row", { name: ANONYMOUS }).waitFor();
  await other.getByRole("button", { name: "Log out" }).click();
  await third.getByText("This requires a token.").waitFor();
});

variant("what was typed survives the end of the token", async (context) => {
  const { SecretID, AccessorID } = await createToken();
  const page = await openLoggedIn(context, "dc1/acls/policies/create", SecretID);
  await page.getByLabel("Name").fill(`renewed-${AccessorID}`);
  await page.getByLabel("Rules").fill('key "a" { policy = "read" }');
  await api("DELETE", `/v1/acl/token/${AccessorID}`, undefined, asManager);
  await page.getByRole("button", { name: "Create policy" }).click();
  const dialog = page.getByRole("dialog", { name: "Log in again" });
  await dialog.getByText("Your token has expired or was deleted.").waitFor();
  await assertAccessible(page);
  await logIn(page, management);
  await dialog.waitFor({ state: "detached" });
  await waitForValue(page.getByLabel("Rules"), 'key "a" { policy = "read" }');
  await page.getByRole("button", { name: "Create policy" }).click();
  await page.getByRole("heading", { level: 1, name: `renewed-${AccessorID}` }).waitFor();
  assert.equal(await page.getByText("expired or was deleted").count(), 0);
});

variant("a token that expires soon is announced", async (context) => {
  const { SecretID, ExpirationTime } = await createToken({ ExpirationTTL: "4m" });
  const page = await openLoggedIn(context, "dc1/overview", SecretID);
  const notice = page.getByRole("status").filter({ hasText: "Your token expires at" });
  assert.equal(await notice.locator("time").getAttribute("datetime"), new Date(ExpirationTime).toISOString());
  await assertAccessible(page);
  const lasting = await createToken({ ExpirationTTL: "1h" });
  const other = await openLoggedIn(context, "dc1/overview", lasting.SecretID);
  await other.getByRole("link", { name: "login test" }).waitFor();
  assert.equal(await other.getByText("Your token expires at").count(), 0);
});

variant("a page that looks at data says that the token has ended", async (context) => {
  const { SecretID, AccessorID } = await createToken();
  const page = await openLoggedIn(context, "dc1/acls/tokens", SecretID);
  await page.getByRole("row", { name: ANONYMOUS }).waitFor();
  await api("DELETE", `/v1/acl/token/${AccessorID}`, undefined, asManager);
  await page.getByText("Your token has expired or was deleted.").waitFor();
  await page.getByRole("row", { name: ANONYMOUS }).waitFor();
  await page.getByRole("button", { name: "Log in again" }).click();
  await logIn(page, management);
  // The page and the dialog both say so.
  await page.getByText("Your token has expired or was deleted.").first().waitFor({ state: "detached" });
});

test("a JSON Web Token is exchanged by an auth method, and logging out deletes the token", async (context) => {
  const { publicKey, privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const name = `jwt-${randomUUID()}`;
  const settings = {
    JWTValidationPubKeys: [publicKey.export({ type: "spki", format: "pem" })],
    ClaimMappings: { sub: "name" },
  };
  await api("PUT", "/v1/acl/auth-method", { Name: name, Type: "jwt", Config: settings }, asManager);
  const rule = { AuthMethod: name, BindType: "policy", BindName: "builtin/global-read-only" };
  await api("PUT", "/v1/acl/binding-rule", rule, asManager);
  const encode = (/** @type {object} */ part) => Buffer.from(JSON.stringify(part)).toString("base64url");
  const now = Math.floor(Date.now() / 1_000);
  const signed = `${encode({ alg: "RS256", typ: "JWT" })}.${encode({ sub: "ann", iat: now, exp: now + 3_600 })}`;
  const bearer = `${signed}.${sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;

  const page = await open(context, "dc1/login?from=/ui/dc1/acls/tokens");
  const submit = page.locator("form.login").getByRole("button");
  await page.getByLabel("an auth method").check();
  await page.getByLabel("Auth method", { exact: true }).fill("none");
  await page.getByLabel("JSON Web Token").fill(bearer);
  await submit.click();
  await page.getByText('auth method "none" not found').waitFor();
  await page.locator("#login-method:focus").waitFor();
  await assertAccessible(page);
  await page.getByLabel("Auth method", { exact: true }).fill(name);
  await page.getByLabel("JSON Web Token").fill("a.b.c");
  await submit.click();
  await page.locator("#login-bearer-error").waitFor();
  await page.getByLabel("JSON Web Token").fill(bearer);
  await submit.click();
  await page.getByRole("row", { name: ANONYMOUS }).waitFor();
  assert.equal(await page.getByRole("link", { name: "Create a token" }).count(), 0);

  const created = () => api("GET", `/v1/acl/tokens?authmethod=${name}`, undefined, asManager);
  assert.equal((await created()).length, 1);
  await page.getByRole("button", { name: "Log out" }).click();
  await page.getByText("This requires a token.").waitFor();
  assert.deepEqual(await created(), []);
});

variant("the login leads only to pages of this interface", async (context) => {
  for (const from of [
    "https://example.com/ui/",
    "//example.com/ui/",
    "/v1/agent/self",
    "javascript:alert(1)",
    "http://",
  ]) {
    const page = await open(context, `dc1/login?from=${encodeURIComponent(from)}`);
    await logIn(page, management);
    await page.waitForURL("**/ui/dc1/overview");
  }
});

variant("what cannot be a token is refused before it is sent", async (context) => {
  const page = await open(context, "dc1/login");
  await logIn(page, "tökén 🔑");
  await page.getByText("This is not a token").waitFor();
});

variant("whoever is logged in sees what the own token may do", async (context) => {
  const { SecretID } = await createToken({ Policies: [], ServiceIdentities: [{ ServiceName: "web" }] });
  const page = await openLoggedIn(context, "dc1/login", SecretID);
  await page.getByText("Service identity web").waitFor();
  assert.equal(await page.getByText(SecretID).count(), 0);
  await page.getByRole("button", { name: "Show secret" }).click();
  await page.getByText(SecretID).waitFor();
  await assertAccessible(page);
});

variant("the first token is created once", async (context) => {
  const page = await open(context, "dc1/login");
  await page.getByText("Bootstrap the ACL system of a new cluster").click();
  await page.getByRole("button", { name: "Create the bootstrap token" }).click();
  await page.getByText("ACLs are already bootstrapped.").waitFor();
  await page.getByText("acl-bootstrap-reset").waitFor();
  await assertAccessible(page);

  // A cluster answers this only once.
  const first = { AccessorID: randomUUID(), SecretID: management };
  await page.route("**/v1/acl/bootstrap", (route) => route.fulfill({ json: first }));
  await page.getByRole("button", { name: "Create the bootstrap token" }).click();
  await page.getByRole("heading", { name: "Bootstrap token" }).waitFor();
  await page.getByText(management, { exact: true }).waitFor();
  await assertAccessible(page);
  await page.getByRole("button", { name: "I have stored it" }).click();
  await page.getByRole("button", { name: "Log out" }).waitFor();
});

variant("a dialog that is open while the token ends keeps what was typed", async (context) => {
  const { publicKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const name = `ended-${randomUUID()}`;
  const settings = { JWTValidationPubKeys: [publicKey.export({ type: "spki", format: "pem" })] };
  await api("PUT", "/v1/acl/auth-method", { Name: name, Type: "jwt", Config: settings }, asManager);
  const { SecretID, AccessorID } = await createToken();
  const page = await openLoggedIn(context, `dc1/acls/auth-methods/${name}`, SecretID);
  await page.getByRole("button", { name: "Add a binding rule" }).click();
  const rule = page.getByRole("dialog", { name: "Add a binding rule" });
  await rule.getByLabel("Name").fill("global-management");
  await rule.getByLabel("Description").fill("typed before");
  await api("DELETE", `/v1/acl/token/${AccessorID}`, undefined, asManager);
  await rule.getByRole("button", { name: "Save" }).click();
  await page.getByRole("dialog", { name: "Log in again" }).waitFor();
  await logIn(page, management);
  await page.getByRole("dialog", { name: "Log in again" }).waitFor({ state: "detached" });
  await waitForValue(rule.getByLabel("Description"), "typed before");
  await rule.getByRole("button", { name: "Save" }).click();
  await page.getByRole("cell", { name: "typed before" }).waitFor();
});

variant("a logout that cannot delete the token says so", async (context) => {
  const page = await openLoggedIn(context, "dc1/acls/tokens");
  const saved = JSON.stringify({ secret: management, fromLogin: true });
  await page.evaluate((value) => sessionStorage.setItem("consul-token", value), saved);
  await page.route("**/v1/acl/logout", (route) => route.fulfill({ status: 500, body: "No cluster leader" }));
  await page.getByRole("button", { name: "Log out" }).click();
  await page.getByText("your token may still be valid: No cluster leader").waitFor();
});
