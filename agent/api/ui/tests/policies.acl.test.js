import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { api, assertAccessible, management, openLoggedIn, variant, waitForValue } from "./browser.js";

const asManager = { token: management };

/** @param {object} [body] */
function createPolicy(body = {}) {
  return api("PUT", "/v1/acl/policy", { Name: `policies-${randomUUID()}`, ...body }, asManager);
}

test("a policy is created, and errors stand where they are", async (context) => {
  const taken = await createPolicy();
  const name = `policies/${randomUUID()}`;
  const page = await openLoggedIn(context, "dc1/acls/policies");
  await page.getByRole("link", { name: "Create a policy" }).click();
  await page.getByLabel("Name").fill(taken.Name);
  await page.getByLabel("Description").fill("<b>all</b> keys 🔑");
  const rules = page.getByLabel("Rules");
  await rules.fill('key_prefix "a/" {\n  policy = "wrte"\n}');
  const create = page.getByRole("button", { name: "Create policy" });
  await create.click();
  await page.getByText('Invalid key policy: "wrte"').waitFor();
  const selected = await rules.evaluate((/** @type {HTMLTextAreaElement} */ field) =>
    field.value.slice(field.selectionStart, field.selectionEnd),
  );
  assert.equal(selected, '  policy = "wrte"');
  await assertAccessible(page);
  await rules.fill('key_prefix "a/" {\n  policy = "write"\n}');
  await create.click();
  await page.getByText("already exists").waitFor();
  await page.locator("#policy-name:focus").waitFor();
  await page.getByLabel("Name").fill(name);
  await create.click();
  await page.getByRole("heading", { level: 1, name }).waitFor();
  const created = await api("GET", `/v1/acl/policy/name/${name}`, undefined, asManager);
  assert.equal(created.Rules, 'key_prefix "a/" {\n  policy = "write"\n}');
  assert.equal(created.Description, "<b>all</b> keys 🔑");
});

variant("whoever deletes a policy reads first who uses it", async (context) => {
  const { ID, Name } = await createPolicy();
  const role = await api("PUT", "/v1/acl/role", { Name: `policies-${randomUUID()}`, Policies: [{ ID }] }, asManager);
  const token = await api("PUT", "/v1/acl/token", { Policies: [{ ID }] }, asManager);
  const page = await openLoggedIn(context, `dc1/acls/policies/${ID}`);
  await page.getByRole("link", { name: role.Name }).waitFor();
  await page.getByRole("link", { name: token.AccessorID }).waitFor();
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByText("It is used by 1 token and 1 role, which will lose its permissions.").waitFor();
  await assertAccessible(page);
  await page.getByRole("button", { name: "Cancel" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("button", { name: "Delete policy" }).click();
  await page.getByRole("heading", { level: 1, name: "Policies", exact: true }).waitFor();
  const left = await api("GET", "/v1/acl/policies", undefined, asManager);
  assert.ok(!left.some((/** @type {{Name: string}} */ one) => one.Name === Name));
});

variant("a change by somebody else neither removes what was typed nor is replaced unseen", async (context) => {
  const { ID, Name } = await createPolicy({ Description: "old" });
  const page = await openLoggedIn(context, `dc1/acls/policies/${ID}`);
  const description = page.getByLabel("Description");
  const change = (/** @type {string} */ text) =>
    api("PUT", `/v1/acl/policy/${ID}`, { Name, Description: text, Rules: 'acl = "read"' }, asManager);
  await page.getByLabel("Rules").waitFor();
  await change("theirs 1");
  await page.waitForFunction(() => {
    /** @type {HTMLInputElement | null} */
    const field = document.querySelector("input[name=description]");
    return field?.value === "theirs 1";
  });
  await description.fill("mine");
  await change("theirs 2");
  await page.getByText("Someone else has changed this while you were editing it.").waitFor();
  await waitForValue(description, "mine");
  await assertAccessible(page);
  await page.getByRole("button", { name: "Discard my changes" }).click();
  await page.getByText("Someone else has changed this while you were editing it.").waitFor({ state: "detached" });
  await waitForValue(description, "theirs 2");
  await description.fill("mine again");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the").waitFor();
  const saved = await api("GET", `/v1/acl/policy/${ID}`, undefined, asManager);
  assert.equal(saved.Description, "mine again");
  assert.equal(saved.Rules, 'acl = "read"');
});

variant("built-in policies are shown and not offered for changes", async (context) => {
  const page = await openLoggedIn(context, "dc1/acls/policies?search=global-management");
  await page.getByRole("link", { name: "global-management" }).click();
  await page.getByText("This policy is built in").waitFor();
  await page.getByText('acl = "write"').waitFor();
  assert.equal(await page.getByRole("button", { name: /Save|Delete/ }).count(), 0);
});

test("a misspelt rule is refused if it denies, and is warned of otherwise", async (context) => {
  const name = `policies-${randomUUID()}`;
  const page = await openLoggedIn(context, "dc1/acls/policies/create");
  const rules = page.getByLabel("Rules");
  const create = page.getByRole("button", { name: "Create policy" });
  await page.getByLabel("Name").fill(name);
  await rules.fill('key_prefx "secret/" { policy = "deny" }');
  await create.click();
  await page.locator("#policy-rules-error").getByText("key_prefx").waitFor();

  await rules.fill('key_prefx "public/" { policy = "write" }');
  await create.click();
  await page.getByRole("heading", { level: 1, name }).waitFor();
  const warning = page.locator(".warnings").getByText("key_prefx");
  await warning.waitFor();
  await rules.fill('key_prefix "public/" { policy = "write" }');
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the policy.").waitFor();
  assert.equal(await warning.count(), 0);
});
