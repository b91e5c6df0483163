import assert from "node:assert/strict";
import { before, test } from "node:test";
import { api, assertAccessible, open, variant, waitForValue } from "./browser.js";

/** @typedef {import("../assets/pages/queries/query.js").Query} Query */

const HOSTILE = ["qt <s onclick=alert(1)>&amp;\"'", "qt ..%2F..?a=b#c", "qt größe 🙂", `qt ${"long-".repeat(39)}`];

before(async () => {
  await api("PUT", "/v1/catalog/register", {
    Node: "qt-node",
    Address: "127.0.0.1",
    Service: { Service: "qt-web", Port: 8080, Tags: ["qt-blue", "<i>"] },
  });
  await clean();
});

/** Deletes what an earlier run has left. */
async function clean() {
  for (const query of await api("GET", "/v1/query")) {
    if (query.Name.startsWith("qt")) {
      await api("DELETE", `/v1/query/${query.ID}`);
    }
  }
}

/**
 * @param {string} name
 * @returns {Promise<Query>}
 */
async function find(name) {
  const all = await api("GET", "/v1/query");
  return all.find((/** @type {Query} */ query) => query.Name === name);
}

test("a query is created, run, changed and deleted", async (context) => {
  const page = await open(context, "dc1/queries");
  await page.getByRole("link", { name: "Create query" }).click();
  await page.getByRole("textbox", { name: "Name" }).fill("qt-shop");
  await page.getByRole("combobox", { name: "Service" }).fill("qt-web");
  await page.getByRole("textbox", { name: "Tags" }).fill("qt-blue\n!qt-red\n");
  await assertAccessible(page);
  await page.getByRole("button", { name: "Create query" }).click();
  await page.getByRole("heading", { level: 1, name: "qt-shop" }).waitFor();
  const created = await find("qt-shop");
  assert.deepEqual(created.Service.Tags, ["qt-blue", "!qt-red"]);
  assert.ok(page.url().endsWith(`/ui/dc1/queries/${created.ID}`));

  await page.getByRole("button", { name: "Run" }).click();
  const instance = page.getByRole("row").filter({ hasText: "qt-node" });
  await instance.getByText("127.0.0.1:8080").waitFor();
  await instance.getByText("passing").waitFor();
  await assertAccessible(page);

  await page.getByRole("textbox", { name: "Tags" }).fill("qt-red");
  await page.getByRole("textbox", { name: "TTL" }).fill("10s");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the query.").waitFor();
  await page.getByRole("button", { name: "Run" }).click();
  await page.getByText("No instance matches.").waitFor();
  const changed = await find("qt-shop");
  assert.deepEqual([changed.ID, changed.DNS.TTL, changed.Service.Tags], [created.ID, "10s", ["qt-red"]]);

  await page.getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByRole("button", { name: "Delete query" }).click();
  await page.getByRole("heading", { level: 1, name: "Prepared queries" }).waitFor();
  assert.equal(await find("qt-shop"), undefined);
});

variant("a template is explained for a name, and run", async (context) => {
  const page = await open(context, "dc1/queries/create?service=qt-near-");
  await page.getByRole("combobox", { name: "Match" }).selectOption("name prefix (template)");
  await page.getByRole("combobox", { name: "Service" }).fill("qt-$" + "{name.suffix}");
  await page.getByRole("button", { name: "Create query" }).click();
  await page.getByRole("heading", { level: 1, name: "qt-near-" }).waitFor();
  const run = page.getByRole("form", { name: "Run" });
  await run.getByRole("textbox", { name: "Name" }).fill("qt-near-web");
  await run.getByRole("button", { name: "Run" }).click();
  await page.getByRole("row").filter({ hasText: "qt-node" }).waitFor();
  await page.getByText("Rendered template").click();
  await page.getByText('"Service": "qt-web"').waitFor();
  await assertAccessible(page);
});

variant("errors of the agent stand at their fields", async (context) => {
  const page = await open(context, "dc1/queries/create", { expected: /status of 500/ });
  await page.getByRole("textbox", { name: "Name" }).fill("qt-errors");
  await page.getByRole("combobox", { name: "Service" }).fill("qt-web");
  await page.getByRole("textbox", { name: "TTL" }).fill("soon");
  await page.getByRole("button", { name: "Create query" }).click();
  await page.getByText("Bad DNS TTL 'soon'").waitFor();
  assert.equal(await page.getByRole("textbox", { name: "TTL" }).getAttribute("aria-invalid"), "true");
  assert.equal(await find("qt-errors"), undefined);
});

variant("changes by others appear, and do not take away what is typed", async (context) => {
  const query = { Name: "qt-live", Service: { Service: "qt-web" }, DNS: { TTL: "1s" } };
  const { ID } = await api("POST", "/v1/query", query);
  const page = await open(context, `dc1/queries/${ID}`);
  const ttl = page.getByRole("textbox", { name: "TTL" });
  await waitForValue(ttl, "1s");
  await api("PUT", `/v1/query/${ID}`, { ...query, DNS: { TTL: "2s" } });
  await waitForValue(ttl, "2s");
  await ttl.fill("3s");
  await api("PUT", `/v1/query/${ID}`, { ...query, DNS: { TTL: "4s" } });
  await page.getByText("Someone else has changed this while you were editing it.").waitFor();
  await waitForValue(ttl, "3s");
  await page.getByRole("button", { name: "Discard my version" }).click();
  await waitForValue(ttl, "4s");
});

variant("names are only ever names, and the search for them is in the address", async (context) => {
  const page = await open(context, "dc1/queries");
  for (const Name of HOSTILE) {
    await api("POST", "/v1/query", { Name, Service: { Service: "qt-web", NodeMeta: { "a=b": "c" } } });
    await page.getByRole("searchbox").fill(Name);
    await page.reload();
    await page.getByRole("link", { name: Name, exact: true }).click();
    await page.getByRole("heading", { level: 1, name: Name, exact: true }).waitFor();
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("Saved the query.").waitFor();
    assert.deepEqual(Reflect.get((await find(Name)).Service, "NodeMeta"), { "a=b": "c" });
    await page.getByRole("link", { name: "Prepared queries" }).first().click();
    await page.getByRole("heading", { level: 1, name: "Prepared queries" }).waitFor();
  }
});
