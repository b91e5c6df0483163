import assert from "node:assert/strict";
import { test } from "node:test";
import { api, assertAccessible, open, variant, waitForCursor, waitForValue } from "./browser.js";

const HOSTILE = [
  "ct <b onclick=alert(1)>&amp;\"'",
  "ct ..%2F..?a=b#c",
  "ct/a/b",
  "ct größe 🙂",
  `ct ${"long-".repeat(39)}`,
];

/** @param {object} entry */
function put(entry) {
  return api("PUT", "/v1/config", entry);
}

/**
 * @param {string} kind
 * @param {string} name
 */
async function read(kind, name) {
  const { CreateIndex, ModifyIndex, ...entry } = await api("GET", `/v1/config/${kind}/${encodeURIComponent(name)}`);
  return entry;
}

/**
 * Deletes what an earlier run has left, from the last one that needs others to the first.
 * @param {...string} addresses
 */
async function clean(...addresses) {
  for (const address of addresses) {
    await api("DELETE", `/v1/config/${address}`);
  }
}

/**
 * Holds requests back until the returned function is called.
 * @param {import("playwright-core").Page} page
 * @param {RegExp} address
 */
async function hold(page, address) {
  /** @type {() => void} */
  let release = () => {};
  const released = new Promise((resolve) => {
    release = () => resolve(undefined);
  });
  await page.route(address, async (route) => {
    await released;
    await route.continue();
  });
  return release;
}

test("an entry is created in the form, changed as JSON, and deleted", async (context) => {
  await clean("service-defaults/ct-shop");
  const page = await open(context, "dc1/config");
  await page.getByRole("link", { name: "Create config entry" }).click();
  await page.getByRole("heading", { name: "New config entry" }).waitFor();
  await assertAccessible(page);
  await page.getByRole("link", { name: "service-defaults" }).click();
  await page.getByRole("combobox", { name: "Name" }).fill("ct-shop");
  await page.getByRole("combobox", { name: "Protocol" }).selectOption("HTTP/2");
  await page.getByRole("textbox", { name: "Maximum inbound connections" }).fill("25");
  await page.getByRole("textbox", { name: "Metadata" }).fill("owner = shop\nurl = https://example.com/?a=b");
  await assertAccessible(page);
  await page.getByRole("button", { name: "Create config entry" }).click();

  await page.getByRole("heading", { level: 1, name: "ct-shop" }).waitFor();
  assert.match(page.url(), /\/ui\/dc1\/config\/service-defaults\/ct-shop$/);
  const created = await read("service-defaults", "ct-shop");
  assert.equal(created.Protocol, "http2");
  assert.equal(created.MaxInboundConnections, 25);
  assert.deepEqual(created.Meta, { owner: "shop", url: "https://example.com/?a=b" });

  await page.getByRole("button", { name: "JSON", exact: true }).click();
  const json = page.getByRole("textbox", { name: "JSON" });
  const entry = JSON.parse(await json.inputValue());
  await json.fill(JSON.stringify({ ...entry, ExternalSNI: "shop.example.com" }));
  await assertAccessible(page);
  await page.getByRole("button", { name: "Form", exact: true }).click();
  await waitForValue(page.getByRole("textbox", { name: "External SNI" }), "shop.example.com");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the config entry.").waitFor();
  assert.equal((await read("service-defaults", "ct-shop")).ExternalSNI, "shop.example.com");

  await page.getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByRole("button", { name: "Delete config entry" }).click();
  await page.getByRole("heading", { level: 1, name: "Config entries" }).waitFor();
  const left = await api("GET", "/v1/config/service-defaults");
  assert.deepEqual(
    left.filter((/** @type {any} */ one) => one.Name === "ct-shop"),
    [],
  );
});

variant("the form keeps the fields that it does not show", async (context) => {
  await clean("service-resolver/ct-keeps");
  const entry = {
    Kind: "service-resolver",
    Name: "ct-keeps",
    Subsets: { v1: { Filter: "Service.Meta.version == v1" }, 10: {}, 9: { OnlyPassing: true } },
    Failover: { v1: { Datacenters: ["dc2"], Policy: { Mode: "order-by-locality" } } },
    PrioritizeByLocality: { Mode: "failover" },
    LoadBalancer: { Policy: "ring_hash", HashPolicies: [{ Field: "header", FieldValue: "x-user" }] },
  };
  await put(entry);
  const page = await open(context, "dc1/config/service-resolver/ct-keeps");
  const first = page.getByRole("group", { name: "subset 1" });
  await waitForValue(first.getByRole("textbox", { name: "Name" }), "9");
  // The name is a number first, which must not move the field while one types.
  await page.getByRole("button", { name: "Add subset" }).click();
  await page.getByRole("textbox", { name: "Name" }).and(page.locator(":focus")).waitFor();
  await page.keyboard.type("2nd");
  await page
    .getByRole("group", { name: "subset 4" })
    .getByRole("textbox", { name: "Filter" })
    .fill('"a" in Service.Tags');
  await page.getByRole("textbox", { name: "Connect timeout" }).fill("10s");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the config entry.").waitFor();
  assert.deepEqual(await read("service-resolver", "ct-keeps"), {
    ...entry,
    Subsets: { ...entry.Subsets, "2nd": { Filter: '"a" in Service.Tags' } },
    ConnectTimeout: "10s",
  });
});

variant("names that objects have from the start are names as any other", async (context) => {
  await clean("service-resolver/ct-proto");
  const page = await open(context, "dc1/config/create?kind=service-resolver&name=ct-proto");
  await page.getByRole("button", { name: "Add subset" }).click();
  await page.getByRole("textbox", { name: "Name" }).and(page.locator(":focus")).waitFor();
  await page.keyboard.type("__proto__");
  await page.getByRole("textbox", { name: "Filter" }).fill("Service.Port == 1");
  await page.getByRole("textbox", { name: "Metadata" }).fill("external-source = constructor\n__proto__ = a");
  await page.getByRole("button", { name: "Create config entry" }).click();
  await page.getByText("constructor manages this entry.").waitFor();
  const { Subsets, Meta } = await read("service-resolver", "ct-proto");
  assert.deepEqual(Object.entries(Subsets), [["__proto__", { Filter: "Service.Port == 1" }]]);
  assert.deepEqual(new Map(Object.entries(Meta)).get("__proto__"), "a");
  await page.goto(page.url().replace(/\/ui\/.*/, "/ui/dc1/config/create?kind=constructor"));
  await page.getByRole("heading", { name: "New config entry" }).waitFor();
});

variant("nobody overwrites what a colleague has saved meanwhile", async (context) => {
  const entry = { Kind: "service-defaults", Name: "ct-both", Protocol: "http" };
  await put({ ...entry, ExternalSNI: "first.example.com" });
  const page = await open(context, "dc1/config/service-defaults/ct-both");
  const name = page.getByRole("textbox", { name: "External SNI" });
  await waitForValue(name, "first.example.com");
  // From the next change on, the page does not learn of changes until the test lets it.
  const release = await hold(page, /\/v1\/config\/.*index=/);
  await put({ ...entry, ExternalSNI: "second.example.com" });
  await waitForValue(name, "second.example.com");
  await put({ ...entry, ExternalSNI: "theirs.example.com" });

  await name.fill("mine.example.com");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Not saved: someone else has changed this entry.").waitFor();
  assert.equal((await read("service-defaults", "ct-both")).ExternalSNI, "theirs.example.com");

  release();
  await page.getByText("Someone else has changed this while you were editing it.").waitFor();
  await page.getByText("Show differences").click();
  await page.getByText('"ExternalSNI": "theirs.example.com"').waitFor();
  await assertAccessible(page);
  await page.getByRole("button", { name: "Discard my version" }).click();
  await waitForValue(name, "theirs.example.com");
});

variant("the result of a save is not taken for that of the next one", async (context) => {
  await put({ Kind: "service-defaults", Name: "ct-twice", Protocol: "http" });
  const page = await open(context, "dc1/config/service-defaults/ct-twice");
  await page.getByRole("button", { name: "Save" }).click();
  const saved = page.getByText("Saved the config entry.");
  await saved.waitFor();
  // The next one has no answer until the test has looked.
  const release = await hold(page, /\/v1\/config/);
  await page.getByRole("button", { name: "Save" }).click();
  assert.equal(await saved.count(), 0);
  release();
  await saved.waitFor();
});

variant("an entry that is deleted while one edits it is not lost", async (context) => {
  await put({ Kind: "service-defaults", Name: "ct-deleted", Protocol: "http" });
  const page = await open(context, "dc1/config/service-defaults/ct-deleted");
  await page.getByRole("textbox", { name: "External SNI" }).fill("mine.example.com");
  await clean("service-defaults/ct-deleted");
  await page.getByText("Someone else has deleted this while you were editing it.").waitFor();
  await page.getByRole("button", { name: "Keep my version" }).click();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the config entry.").waitFor();
  assert.equal((await read("service-defaults", "ct-deleted")).ExternalSNI, "mine.example.com");
});

variant("JSON with an error is not sent, and the cursor goes to the error", async (context) => {
  await put({ Kind: "service-defaults", Name: "ct-json", Protocol: "http" });
  const page = await open(context, "dc1/config/service-defaults/ct-json");
  await page.getByRole("button", { name: "JSON", exact: true }).click();
  const json = page.getByRole("textbox", { name: "JSON" });
  const wrong = '{\n  "Kind": "service-defaults",\n  "Name": "ct-json",\n  "Protocol": tcp\n}';
  await json.fill(wrong);
  // The error appears above the button while it is pressed.
  await page.getByRole("button", { name: "Save" }).click({ delay: 100 });
  await page.getByText("Line 4, column 15: expected a value, found tcp").waitFor();
  await waitForCursor(json, wrong.indexOf("tcp"));
  await assertAccessible(page);
  // The text stays until it can be shown as a form.
  await page.getByRole("button", { name: "Form", exact: true }).click();
  await waitForValue(json, wrong);
  await json.fill('{"Kind":"service-defaults","Name":"ct-json","Protocol":"tcp"}');
  await page.getByRole("button", { name: "Format JSON" }).click();
  await waitForValue(json, '{\n  "Kind": "service-defaults",\n  "Name": "ct-json",\n  "Protocol": "tcp"\n}');
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the config entry.").waitFor();
  assert.equal((await read("service-defaults", "ct-json")).Protocol, "tcp");
});

variant("errors of the agent stand at their fields", async (context) => {
  await clean("service-splitter/ct-errors");
  await put({ Kind: "service-defaults", Name: "ct-errors", Protocol: "http" });
  await put({ Kind: "service-splitter", Name: "ct-errors", Splits: [{ Weight: 100 }] });
  const page = await open(context, "dc1/config/service-splitter/ct-errors", { expected: /status of (400|500)/ });
  await page.getByRole("textbox", { name: "Weight" }).fill("90");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("group", { name: "Splits" }).getByText("the sum of all split weights must be 100").waitFor();
  await page.getByRole("textbox", { name: "Weight" }).fill("many");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("'Splits[0].Weight' expected").waitFor();
  assert.equal(await page.getByRole("textbox", { name: "Weight" }).getAttribute("aria-invalid"), "true");
  await assertAccessible(page);
});

variant("an entry that others need is not deleted, and the page says why", async (context) => {
  await clean("service-splitter/ct-needed", "service-resolver/ct-needed");
  await put({ Kind: "service-defaults", Name: "ct-needed", Protocol: "http" });
  await put({ Kind: "service-resolver", Name: "ct-needed", Subsets: { v1: {} } });
  await put({ Kind: "service-splitter", Name: "ct-needed", Splits: [{ Weight: 100, ServiceSubset: "v1" }] });
  const page = await open(context, "dc1/config/service-resolver/ct-needed", { expected: /status of 500/ });
  await page.getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByRole("button", { name: "Delete config entry" }).click();
  await page.getByRole("dialog").getByText('service "ct-needed" does not have a subset named "v1"').waitFor();
  await assertAccessible(page);
  await page.getByRole("button", { name: "Cancel" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await page.locator(":focus", { hasText: /^Delete$/ }).waitFor();
  await read("service-resolver", "ct-needed");
});

variant("routes are made and ordered in a form", async (context) => {
  await clean("service-router/ct-routes");
  await put({ Kind: "service-defaults", Name: "ct-routes", Protocol: "http" });
  const page = await open(context, "dc1/config/create?kind=service-router&name=ct-routes");
  for (const [index, path] of ["/", "/admin"].entries()) {
    await page.getByRole("button", { name: "Add route" }).click();
    const route = page.getByRole("group", { name: `route ${index + 1}` });
    await route.getByRole("combobox", { name: "Path" }).selectOption("starts with");
    await route.getByRole("textbox", { name: "Compared with" }).fill(path);
  }
  await page.getByRole("button", { name: "Move up route 2" }).click();
  await page.getByRole("button", { name: "Create config entry" }).click();
  await page.getByRole("heading", { level: 1, name: "ct-routes" }).waitFor();
  assert.deepEqual((await read("service-router", "ct-routes")).Routes, [
    { Match: { HTTP: { PathPrefix: "/admin" } } },
    { Match: { HTTP: { PathPrefix: "/" } } },
  ]);
});

variant("a missing protocol is explained, with the way to set it", async (context) => {
  await clean("service-router/ct-tcp", "service-defaults/ct-tcp");
  const page = await open(context, "dc1/config/create?kind=service-router&name=ct-tcp", {
    expected: /status of (404|500)/,
  });
  await page.getByRole("button", { name: "Create config entry" }).click();
  await page.getByRole("link", { name: "service-defaults of ct-tcp" }).click();
  await page.getByRole("link", { name: "Create it" }).click();
  await waitForValue(page.getByRole("combobox", { name: "Name" }), "ct-tcp");
});

variant("the list follows the cluster, and its search and kind are in the address", async (context) => {
  await clean("service-defaults/ct-list-b");
  await put({ Kind: "service-defaults", Name: "ct-list-a", Protocol: "grpc" });
  await put({ Kind: "service-resolver", Name: "ct-list-a" });
  const page = await open(context, "dc1/config");
  await page.getByRole("searchbox").fill("ct-list");
  const rows = page.getByRole("row").filter({ hasText: "ct-list" });
  await rows.nth(1).waitFor();
  await page.getByRole("combobox", { name: "Kind" }).selectOption("service-defaults");
  await rows.nth(1).waitFor({ state: "detached" });
  await put({ Kind: "service-defaults", Name: "ct-list-b", Protocol: "tcp" });
  await rows.nth(1).waitFor();
  const shared = await open(context, page.url().split("/ui/")[1] ?? "");
  await shared.getByRole("row").filter({ hasText: "ct-list-b" }).filter({ hasText: "protocol tcp" }).waitFor();
  assert.equal(await shared.getByRole("row").filter({ hasText: "service-resolver" }).count(), 0);
  await assertAccessible(shared);
});

variant("the address of Consul's interface for the routing of a service leads to its entries", async (context) => {
  await put({ Kind: "service-resolver", Name: "ct-routing" });
  const page = await open(context, "dc1/routing-config/ct-routing");
  await page.getByRole("link", { name: "ct-routing" }).waitFor();
  assert.match(page.url(), /\/ui\/dc1\/config\?search=ct-routing$/);
});

variant("names are only ever names", async (context) => {
  const page = await open(context, "dc1/config");
  for (const name of HOSTILE) {
    await put({ Kind: "service-defaults", Name: name, Protocol: "http", Meta: { "<i>": "</textarea><b>" } });
    await page.getByRole("searchbox").fill(name);
    await page.getByRole("link", { name, exact: true }).click();
    await page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
    await waitForValue(page.getByRole("textbox", { name: "Metadata" }), "<i> = </textarea><b>");
    await page.getByRole("combobox", { name: "Protocol" }).selectOption("TCP");
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("Saved the config entry.").waitFor();
    assert.equal((await read("service-defaults", name)).Protocol, "tcp");
    await page.getByRole("link", { name: "Config entries" }).first().click();
    await page.getByRole("heading", { level: 1, name: "Config entries" }).waitFor();
  }
});

variant("a secondary datacenter links to the primary instead of offering changes", async (context) => {
  const name = "ui-config-replica";
  await api("PUT", "/v1/config", { Kind: "service-defaults", Name: name });
  context.after(() => api("DELETE", `/v1/config/service-defaults/${name}`));
  const page = await open(context, `dc1/config/service-defaults/${name}`, { config: { PrimaryDatacenter: "dc0" } });
  const link = page.getByRole("link", { name: "dc0" });
  assert.equal(await link.getAttribute("href"), `/ui/dc0/config/service-defaults/${name}`);
  assert.equal(await page.getByRole("button", { name: /^(Save|Delete)$/ }).count(), 0);
});
