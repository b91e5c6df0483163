import assert from "node:assert/strict";
import { test } from "node:test";
import { api, assertAccessible, open, variant } from "./browser.js";

test("overview shows the leader and every server", async (context) => {
  const page = await open(context, "");
  const peers = await api("GET", "/v1/operator/raft/configuration");
  const row = (/** @type {string} */ name) =>
    page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });
  for (const server of peers.Servers) {
    await row(server.Node).filter({ hasText: "healthy" }).waitFor();
  }
  const leader = peers.Servers.find((/** @type {{Leader: boolean}} */ server) => server.Leader);
  await row(leader.Node).filter({ hasText: "leader" }).waitFor();
  const voters = peers.Servers.length;
  await page.getByText(`${voters} of ${voters} voters alive, ${Math.floor(voters / 2) + 1} needed`).waitFor();
  assert.match(page.url(), /\/ui\/dc1\/overview$/);
  const { History } = await api("GET", "/v1/internal/ui/cluster");
  const formed = page.getByRole("listitem").filter({ hasText: History[0].Text }).locator("time").first();
  assert.match(await formed.innerText(), /\d:\d\d:\d\d/);
  const { Release } = await api("GET", "/v1/internal/ui/cluster");
  await row(leader.Node).getByRole("cell", { name: Release, exact: true }).waitFor();
  await assertAccessible(page);
  const events = page.locator(".timeline li:visible");
  assert.equal(await events.count(), 3);
  await page.getByText(/Details of \d+ events/).click();
  assert.ok((await events.count()) > 3);
});

variant("critical services and nodes are problems, and their counts lead to the lists", async (context) => {
  const Node = "overview-test";
  const Check = { CheckID: "disk", Name: "disk", Status: "critical" };
  await api("PUT", "/v1/catalog/register", { Node, Address: "192.0.2.40", Service: { Service: Node }, Check });
  context.after(() => api("PUT", "/v1/catalog/deregister", { Node }));
  const page = await open(context, "dc1/overview");
  for (const noun of ["services", "nodes"]) {
    await page.getByRole("link", { name: `Show these ${noun}` }).waitFor();
    assert.equal(await page.getByText("No service or node is critical").count(), 0);
    await assertAccessible(page);
    await page.getByRole("link", { name: new RegExp(`^\\d+ critical ${noun}`) }).click();
    await page.getByRole("row").filter({ hasText: Node }).getByText("critical").waitFor();
    assert.equal(await page.locator("tbody .health:not(.critical)").count(), 0);
    await page.goBack();
  }
});

variant("links open pages without loading them again", async (context) => {
  const page = await open(context, "dc1/overview");
  await page.evaluate(() => Reflect.set(window, "mark", 1));
  await page.getByRole("link", { name: "Services", exact: true }).click();
  await page.getByRole("heading", { level: 1, name: "Services" }).waitFor();
  assert.equal(await page.evaluate(() => Reflect.get(window, "mark")), 1);
  await page.goBack();
  await page.getByRole("heading", { level: 1, name: "Overview" }).waitFor();
});

variant("backticks in a remedy become code, and markup stays text", async (context) => {
  const cluster = await api("GET", "/v1/internal/ui/cluster");
  const Steps = [{ Text: "Remove `-bootstrap` on <b>a</b>.", Command: "" }];
  const Problems = [{ Kind: "bootstrap-flag", Severity: "critical", What: "It runs with `<i>`.", Steps }];
  const page = await open(context, "dc1/overview");
  await page.route("**/v1/internal/ui/cluster*", (route) => route.fulfill({ json: { ...cluster, Problems } }));
  await page.getByText("Remove -bootstrap on <b>a</b>.").waitFor();
  assert.deepEqual(await page.getByRole("alert").locator("code").allTextContents(), ["<i>", "-bootstrap"]);
});
