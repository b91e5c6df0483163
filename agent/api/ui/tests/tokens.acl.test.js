import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { api, assertAccessible, management, openLoggedIn, variant } from "./browser.js";

const ANONYMOUS = "00000000-0000-0000-0000-000000000002";
const asManager = { token: management };

/** @param {object} body */
function createToken(body) {
  return api("PUT", "/v1/acl/token", body, asManager);
}

test("a token is created, changed, cloned and deleted", async (context) => {
  const name = `<img src=x onerror=alert(1)> ${randomUUID()} schlüssel 🔑 ../%2F`;
  const page = await openLoggedIn(context, "dc1/acls/tokens");
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.getByRole("link", { name: "Create a token" }).click();
  await page.getByLabel("Description").fill(name);
  const kind = page.getByLabel("Kind");
  const grant = page.getByLabel("Name");
  await grant.fill("no-such-policy");
  const create = page.getByRole("button", { name: "Create token" });
  await create.click();
  await page.getByText('No such ACL policy with name "no-such-policy"').waitFor();
  await page.getByRole("button", { name: "Remove policy no-such-policy" }).click();
  await page.getByLabel("Expires after").fill("30d");
  await grant.fill("builtin/global-read-only");
  await grant.press("Enter");
  await kind.selectOption("Service identity");
  await grant.fill("web");
  await page.getByLabel("Valid datacenters").fill("dc1");
  await page.getByRole("button", { name: "Add" }).click();
  await kind.selectOption("Node identity");
  await grant.fill("node-a");
  await page.getByRole("button", { name: "Add" }).click();
  await kind.selectOption("Templated policy");
  await page.getByLabel("Template", { exact: true }).selectOption("builtin/dns");
  await page.getByRole("button", { name: "Add" }).click();
  await page.getByLabel("Template", { exact: true }).selectOption("builtin/service");
  // Not added with the button, but wanted.
  await grant.fill("api");
  await assertAccessible(page);
  await create.click();
  await page.getByText('unknown unit "d"').waitFor();
  await page.locator("#token-ttl:focus").waitFor();
  await page.getByLabel("Expires after").fill("24h");
  await create.click();
  await page.getByRole("heading", { level: 1, name }).waitFor();

  const id = new URL(page.url()).pathname.split("/").pop();
  const created = await api("GET", `/v1/acl/token/${id}`, undefined, asManager);
  assert.equal(created.Description, name);
  assert.deepEqual(
    created.Policies.map((/** @type {{Name: string}} */ one) => one.Name),
    ["builtin/global-read-only"],
  );
  assert.deepEqual(created.ServiceIdentities, [{ ServiceName: "web", Datacenters: ["dc1"] }]);
  assert.deepEqual(created.NodeIdentities, [{ NodeName: "node-a", Datacenter: "dc1" }]);
  assert.deepEqual(created.TemplatedPolicies, [
    { TemplateName: "builtin/dns" },
    { TemplateName: "builtin/service", TemplateVariables: { name: "api" } },
  ]);
  assert.ok(created.ExpirationTime);

  assert.equal(await page.getByText(created.SecretID).count(), 0);
  await page.getByRole("button", { name: "Copy" }).click();
  await page.getByText("Copied.").waitFor();
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), created.SecretID);

  await page.getByRole("button", { name: "Remove service identity web" }).click();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the token.").waitFor();
  const saved = await api("GET", `/v1/acl/token/${id}`, undefined, asManager);
  assert.equal(saved.ServiceIdentities, undefined);
  assert.equal(saved.Description, name);

  await page.getByRole("button", { name: "Clone" }).click();
  await page.getByRole("heading", { level: 1, name: `${name} (copy)` }).waitFor();
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("dialog").getByText("Requests with this token will be denied").waitFor();
  await assertAccessible(page);
  await page.getByRole("dialog").getByRole("button", { name: "Delete token" }).click();
  await page.getByRole("heading", { level: 1, name: "Tokens" }).waitFor();
  await page.getByRole("row", { name }).waitFor();
  assert.equal(await page.getByRole("row", { name }).count(), 1);
});

variant("the list follows the cluster, and its address has the search", async (context) => {
  const name = `tokens-live-${randomUUID()}`;
  const page = await openLoggedIn(context, "dc1/acls/tokens");
  await page.getByRole("searchbox").fill(`${name} web`);
  await page.getByText("No token matches.").waitFor();
  const shared = await page.context().newPage();
  await shared.goto(page.url());
  assert.equal(new URL(page.url()).searchParams.get("search"), `${name} web`);
  const { AccessorID } = await createToken({ Description: name, ServiceIdentities: [{ ServiceName: "web" }] });
  await page.getByRole("row", { name }).getByText("web").waitFor();
  await assertAccessible(page);
  await page.getByRole("link", { name }).click();
  await page.getByRole("heading", { level: 1, name }).waitFor();
  await api("DELETE", `/v1/acl/token/${AccessorID}`, undefined, asManager);
  await page.getByText("This token does not exist").waitFor();
});

variant("another token can be used, and without acl:write everything is read-only", async (context) => {
  const name = `tokens-reader-${randomUUID()}`;
  const { AccessorID, SecretID } = await createToken({
    Description: name,
    Policies: [{ Name: "builtin/global-read-only" }],
  });
  const page = await openLoggedIn(context, `dc1/acls/tokens/${AccessorID}`);
  await page.getByRole("button", { name: "Use this token" }).click();
  await page.getByRole("button", { name: "Use it" }).click();
  await page.getByText("You are logged in with this token.").waitFor();
  await page.getByText("Hidden: requires acl:write.").waitFor();
  await page.getByText("Policy builtin/global-read-only").waitFor();
  assert.equal(await page.getByRole("button", { name: /Save|Delete|Clone|Use/ }).count(), 0);
  assert.ok(!page.url().includes(SecretID));
  await assertAccessible(page);
  for (const list of ["Tokens", "Policies", "Roles", "Auth methods"]) {
    await page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name: list, exact: true }).click();
    await page.getByRole("heading", { level: 1, name: list }).waitFor();
    await page.getByRole("main").locator("table, .empty").first().waitFor();
    assert.equal(await page.getByRole("link", { name: /^Create/ }).count(), 0);
  }
});

variant("the anonymous token and the own one cannot be deleted", async (context) => {
  const page = await openLoggedIn(context, `dc1/acls/tokens/${ANONYMOUS}`);
  await page.getByText("It cannot be deleted.").waitFor();
  await page.getByRole("button", { name: "Clone" }).waitFor();
  assert.equal(await page.getByRole("button", { name: "Delete" }).count(), 0);
  const own = await api("GET", "/v1/acl/token/self", undefined, asManager);
  await page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name: "Tokens" }).click();
  await page.getByRole("row", { name: own.AccessorID }).getByRole("link").first().click();
  await page.getByText("It cannot be deleted while you use it.").waitFor();
  await page.getByRole("button", { name: "Clone" }).waitFor();
  assert.equal(await page.getByRole("button", { name: "Delete" }).count(), 0);
});
