import assert from "node:assert/strict";
import { before, test } from "node:test";
import { api, assertAccessible, open, variant, waitForValue } from "./browser.js";

const ROOT = "ui-sessions/";
const NODE = "ui-sessions Größe & <b>";

/** @param {string} key */
const kv = (key) => `/v1/kv/${encodeURIComponent(ROOT + key)}`;

before(() => api("DELETE", `${kv("")}?recurse`));

/**
 * @param {import("node:test").TestContext} context
 * @param {object} session
 * @returns {Promise<string>} Its ID.
 */
async function create(context, session) {
  const { ID } = await api("PUT", "/v1/session/create", session);
  context.after(() => api("PUT", `/v1/session/destroy/${ID}`));
  return ID;
}

test("sessions are listed with what they mean, and ended after a question", async (context) => {
  const releasing = await create(context, { Name: "ui-sessions <i>worker</i>", TTL: "1h", LockDelay: "1m30s" });
  const deleting = await create(context, { Name: "ui-sessions lease", Behavior: "delete", LockDelay: "0s" });
  await api("PUT", `${kv("released #1")}?acquire=${releasing}`, "x");
  await api("PUT", `${kv("deleted")}?acquire=${deleting}`, "x");

  const page = await open(context, "dc1/sessions");
  const worker = page.getByRole("row", { name: releasing });
  await worker.getByText("ui-sessions <i>worker</i>").waitFor();
  await worker.getByText("release locks").waitFor();
  await worker.getByText("1h").waitFor();
  await worker.getByText("1m30s").waitFor();
  await assertAccessible(page);

  await page.getByRole("button", { name: "Find locked keys" }).click();
  await worker.getByRole("link", { name: `${ROOT}released #1` }).waitFor();
  const lease = page.getByRole("row", { name: deleting });
  await lease.getByRole("link", { name: `${ROOT}deleted` }).waitFor();

  await lease.getByRole("button", { name: "Invalidate ui-sessions lease" }).click();
  const question = page.getByRole("dialog", { name: "Invalidate this session?" });
  await question.getByText("The keys that it has locked will be deleted.").waitFor();
  await question.getByText(`${ROOT}deleted`).waitFor();
  await assertAccessible(page);
  await question.getByRole("button", { name: "Cancel" }).click();
  await question.waitFor({ state: "detached" });
  assert.equal((await api("GET", `/v1/session/info/${deleting}`)).length, 1);

  await lease.getByRole("button", { name: "Invalidate ui-sessions lease" }).click();
  await question.getByRole("button", { name: "Invalidate session" }).click();
  await lease.waitFor({ state: "detached" });
  await worker.getByRole("button").click();
  await question.getByText("The keys cannot be locked again for 1m30s.").waitFor();
  await question.getByRole("button", { name: "Invalidate session" }).click();
  await worker.waitFor({ state: "detached" });
  assert.deepEqual(await api("GET", `${kv("")}?keys`), [`${ROOT}released #1`]);
});

variant("an address shows the sessions of one node", async (context) => {
  await api("PUT", "/v1/catalog/register", { Node: NODE, Address: "127.0.0.1" });
  context.after(() => api("PUT", "/v1/catalog/deregister", { Node: NODE }));
  const there = await create(context, { Name: "ui-sessions there", Node: NODE, NodeChecks: [] });
  const here = await create(context, { Name: "ui-sessions here" });
  const page = await open(context, `dc1/sessions?node=${encodeURIComponent(NODE)}`);
  await page.getByRole("row", { name: there }).waitFor();
  assert.equal(await page.getByRole("row").count(), 2);
  const node = page.getByLabel("Node", { exact: true });
  await waitForValue(node, NODE);
  await node.selectOption("All nodes");
  await page.getByRole("row", { name: here }).waitFor();
  await page.getByRole("searchbox").fill("ui-sessions THERE");
  await page.getByRole("row", { name: here }).waitFor({ state: "detached" });
  assert.match(page.url(), /sessions\?search=ui-sessions\+THERE$/);
});
