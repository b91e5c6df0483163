import assert from "node:assert/strict";
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { test } from "node:test";
import { api, assertAccessible, management, openLoggedIn, variant } from "./browser.js";

const asManager = { token: management };

/** Settings that the agent accepts without asking another host. */
function settings() {
  const { publicKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  return { JWTValidationPubKeys: [publicKey.export({ type: "spki", format: "pem" })], ClaimMappings: { sub: "name" } };
}

test("an auth method for JWT is created, changed and deleted", async (context) => {
  const name = `jwt-${randomUUID()}`;
  const page = await openLoggedIn(context, "dc1/acls/auth-methods");
  await page.getByRole("link", { name: "Create an auth method" }).click();
  await page.getByLabel("JWT").check();
  await page.getByLabel("Name", { exact: true }).fill(name);
  const config = page.getByLabel("Settings");
  const create = page.getByRole("button", { name: "Create auth method" });
  await config.fill("{");
  await create.click();
  await page.getByText("Invalid JSON").waitFor();
  await config.fill('{"a": 1}');
  await create.click();
  await page.getByText("exactly one of 'JWTValidationPubKeys'").waitFor();
  await page.locator("#method-config:focus").waitFor();
  await assertAccessible(page);
  const given = settings();
  await config.fill(JSON.stringify(given));
  await page.getByLabel("Maximum token TTL").fill("10s");
  await create.click();
  await page.locator("#method-ttl-error").waitFor();
  await page.getByLabel("Maximum token TTL").fill("8h");
  await create.click();
  await page.getByRole("heading", { level: 1, name }).waitFor();

  await page.getByLabel("Description").fill("<i>people</i>");
  await page.getByLabel("all datacenters").check();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the").waitFor();
  const saved = await api("GET", `/v1/acl/auth-method/${name}`, undefined, asManager);
  assert.deepEqual(saved.Config, given);
  assert.equal(saved.Description, "<i>people</i>");
  assert.equal(saved.MaxTokenTTL, "8h0m0s");
  assert.equal(saved.TokenLocality, "global");

  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByText("all tokens that it created are deleted").waitFor();
  await page.getByRole("button", { name: "Delete auth method" }).click();
  await page.getByRole("heading", { level: 1, name: "Auth methods" }).waitFor();
  const left = await api("GET", "/v1/acl/auth-methods", undefined, asManager);
  assert.ok(!left.some((/** @type {{Name: string}} */ one) => one.Name === name));
});

variant("errors of the Kubernetes settings stand at their fields", async (context) => {
  const page = await openLoggedIn(context, "dc1/acls/auth-methods?create=1");
  await page.getByLabel("Name", { exact: true }).fill(`kubernetes-${randomUUID()}`);
  await page.getByLabel("Kubernetes API server").fill("https://127.0.0.1:6443");
  await page.getByLabel("CA certificate").fill("no certificate");
  await page.getByLabel("Service account token").fill("no token");
  await page.getByRole("button", { name: "Create auth method" }).click();
  await page.locator("#method-ServiceAccountJWT-error").waitFor();
  await assertAccessible(page);

  const taken = `taken-${randomUUID()}`;
  await api("PUT", "/v1/acl/auth-method", { Name: taken, Type: "jwt", Config: settings() }, asManager);
  await page.getByLabel("Name", { exact: true }).fill(taken);
  await page.getByRole("button", { name: "Create auth method" }).click();
  await page.locator("#method-name-error").getByText("already exists").waitFor();
});

variant("binding rules are added, changed and deleted", async (context) => {
  const name = `rules-${randomUUID()}`;
  await api("PUT", "/v1/acl/auth-method", { Name: name, Type: "jwt", Config: settings() }, asManager);
  const page = await openLoggedIn(context, `dc1/acls/auth-methods/${name}`);
  await page.getByRole("button", { name: "Add a binding rule" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Binds to").selectOption("Templated policy");
  await dialog.getByLabel("Name", { exact: true }).fill("builtin/service");
  await dialog.getByLabel("Template variable").fill(`\${value.name}`);
  await dialog.getByLabel("Selector").fill("value.name ===");
  await dialog.getByRole("button", { name: "Save" }).click();
  await page.locator("#rule-selector-error").waitFor();
  await assertAccessible(page);
  await dialog.getByLabel("Selector").fill('value.name != "bob"');
  await dialog.getByRole("button", { name: "Save" }).click();
  await dialog.waitFor({ state: "detached" });
  const rules = () => api("GET", `/v1/acl/binding-rules?authmethod=${name}`, undefined, asManager);
  const [{ BindType, BindName, BindVars, Selector }] = await rules();
  assert.deepEqual([BindType, BindName, Selector], ["templated-policy", "builtin/service", 'value.name != "bob"']);
  assert.deepEqual(BindVars, { name: `\${value.name}` });

  const row = page.getByRole("button", { name: "Templated policy builtin/service" });
  await row.click();
  await dialog.getByLabel("Description").fill("services");
  await dialog.getByRole("button", { name: "Save" }).click();
  await page.getByRole("cell", { name: "services", exact: true }).waitFor();
  await row.click();
  await dialog.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("button", { name: "Delete binding rule" }).click();
  await page.getByText("There are no rules.").waitFor();
  assert.deepEqual(await rules(), []);
});
