import assert from "node:assert/strict";
import { test } from "node:test";
import { api, assertAccessible, logIn, open, variant, waitForValue } from "./browser.js";

const ROOT = "ui-keys-acl/";
const management = { token: process.env.TOKEN ?? "" };

/** @param {string} key */
const kv = (key) => `/v1/kv/${encodeURIComponent(ROOT + key)}`;

/**
 * The secret of a new token with these rules.
 * @param {import("node:test").TestContext} context
 * @param {string} name
 * @param {string} Rules
 * @returns {Promise<string>}
 */
async function token(context, name, Rules) {
  const { ID } = await api("PUT", "/v1/acl/policy", { Name: `ui-keys-${name}`, Rules }, management);
  const made = await api("PUT", "/v1/acl/token", { Policies: [{ ID }] }, management);
  context.after(async () => {
    await api("DELETE", `/v1/acl/token/${made.AccessorID}`, undefined, management);
    await api("DELETE", `/v1/acl/policy/${ID}`, undefined, management);
  });
  return made.SecretID;
}

variant("a page of another datacenter offers what the token may do there", async (context) => {
  await api("PUT", kv("there"), "value", management);
  const page = await open(context, "dc1/services", management);
  // dc2 has the data of dc1, and allows only reads.
  await page.route(/[?&]dc=dc2/, async (route) => {
    const request = route.request();
    if (!request.url().includes("/acl/authorize")) {
      return route.continue({ url: request.url().replace("dc=dc2", "dc=dc1") });
    }
    /** @type {{Access: string}[]} */
    const asked = request.postDataJSON();
    return route.fulfill({ json: asked.map(({ Access }) => ({ Allow: Access === "read" })) });
  });
  await page.goto(new URL(`/ui/dc2/kv/${ROOT}`, page.url()).href);
  await page.getByRole("link", { name: "there" }).click();
  await page.getByText("Read-only: your token lacks key:write for this key.").waitFor();
});

test("a token that may read is offered no change", async (context) => {
  await api("PUT", kv("read/name"), "value", management);
  const secret = await token(context, "read", `key_prefix "${ROOT}read/" { policy = "read" }`);
  const page = await open(context, `dc1/kv/${ROOT}read/`, { token: secret });
  await page.getByRole("link", { name: "name" }).click();
  await page.getByText("Read-only: your token lacks key:write for this key.").waitFor();
  const value = page.getByLabel("Value");
  await waitForValue(value, "value");
  assert.equal(await value.isEditable(), false);
  await assertAccessible(page);
  const names = await page.getByRole("main").getByRole("button").allInnerTexts();
  assert.deepEqual(names, ["Download"]);
  await page.getByRole("link", { name: "read/" }).click();
  await page.getByRole("link", { name: "name" }).waitFor();
  assert.equal(
    await page
      .getByRole("main")
      .getByRole("button", { name: /Import|Delete/ })
      .count(),
    0,
  );
  assert.equal(await page.getByRole("link", { name: "Create" }).count(), 0);

  const form = await open(context, `dc1/kv/${ROOT}read/create`, { token: secret });
  await form.getByLabel(/^Name/).fill("other");
  await form.getByRole("button", { name: "Create key" }).click();
  await form.getByText("Your token lacks key:write for this name.").waitFor();
});

test("a draft stays visible when the token ends", async (context) => {
  await api("PUT", kv("draft"), "stored", management);
  const made = await api("PUT", "/v1/acl/token", { Policies: [{ Name: "global-management" }] }, management);
  const page = await open(context, `dc1/kv/${ROOT}draft/edit`, { token: made.SecretID });
  await page.getByLabel("Value").fill("typed");
  const refused = page.waitForResponse((response) => response.url().includes("/v1/kv/") && response.status() === 403);
  await api("DELETE", `/v1/acl/token/${made.AccessorID}`, undefined, management);
  // A write ends the page's blocking query.
  await api("PUT", kv("draft"), "changed", management);
  await refused;
  await page.getByRole("button", { name: "Log in again" }).click();
  await page.getByRole("dialog").waitFor();
  assert.equal(await page.locator("#value").isVisible(), true);
  await logIn(page, management.token);
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await waitForValue(page.getByLabel("Value"), "typed");
});

variant("a folder with keys that the token may not read says so", async (context) => {
  await api("PUT", kv("part/open"), "value", management);
  await api("PUT", kv("part/secret"), "hidden", management);
  const rules = `key_prefix "${ROOT}part/" { policy = "write" } key "${ROOT}part/secret" { policy = "deny" }`;
  const secret = await token(context, "part", rules);
  const page = await open(context, `dc1/kv/${ROOT}part/`, { token: secret });
  await page.getByRole("link", { name: "open" }).waitFor();
  await page.getByText("Only keys for which your token has key:read are shown.").waitFor();
  assert.equal(await page.getByText("secret").count(), 0);
  await assertAccessible(page);

  assert.equal(await page.getByRole("button", { name: "Delete folder" }).count(), 0);

  const key = await open(context, `dc1/kv/${ROOT}part/secret/edit`, { token: secret });
  await key.getByText("Your token lacks a permission that this requires.").waitFor();
  assert.equal(await key.getByRole("main").getByRole("button").count(), 0);
});

variant("a folder is not deleted with a key that the token may only read", async (context) => {
  await api("PUT", kv("mixed/fixed"), "value", management);
  await api("PUT", kv("mixed/free"), "value", management);
  const rules = `key_prefix "${ROOT}mixed/" { policy = "write" } key "${ROOT}mixed/fixed" { policy = "read" }`;
  const page = await open(context, `dc1/kv/${ROOT}mixed/`, { token: await token(context, "mixed", rules) });
  await page.getByRole("button", { name: "Delete folder" }).click();
  const question = page.getByRole("dialog");
  await question.getByText(`Your token lacks key:write for ${ROOT}mixed/fixed`).waitFor();
  await question.getByLabel(/^To confirm/).fill(`${ROOT}mixed/`);
  assert.equal(await question.getByRole("button", { name: "Delete folder" }).isDisabled(), true);
});

variant("a token without rights for keys is told so", async (context) => {
  const page = await open(context, `dc1/kv/${ROOT}`, { token: await token(context, "none", "") });
  await page.getByText("Only keys for which your token has key:read are shown.").waitFor();
  await page.getByText("No keys are visible to you.").waitFor();
  assert.equal(await page.getByRole("main").getByRole("button").count(), 0);
});

variant("an anonymous export says that keys may be missing", async (context) => {
  await api("PUT", kv("anonymous/open"), "value", management);
  await api("PUT", kv("anonymous/secret"), "hidden", management);
  const rules = `key_prefix "${ROOT}anonymous/" { policy = "read" } key "${ROOT}anonymous/secret" { policy = "deny" }`;
  const secret = await token(context, "anonymous", rules);
  const page = await open(context, "dc1/login");
  // Other test files rely on the anonymous token, so another one stands in for it. Like the agent, this omits the header.
  await page.route(/\/v1\/(kv|internal\/acl)\/(?!.*index=)/, async (route) => {
    const response = await route.fetch({ headers: { ...route.request().headers(), "x-consul-token": secret } });
    const { "x-consul-results-filtered-by-acls": _, ...headers } = response.headers();
    await route.fulfill({ response, headers });
  });
  await page.route(/\/v1\/kv\/.*index=/, () => undefined);
  await page.goto(new URL(`/ui/dc1/kv/${ROOT}anonymous/`, page.url()).href);
  await page.getByRole("button", { name: "Export" }).click();
  assert.match(await page.getByText("Exported 1 key.").innerText(), /not logged in, so keys may be missing/);
  await page.getByText("Only keys for which your token has key:read are shown.").waitFor();
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
