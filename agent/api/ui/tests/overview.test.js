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
  await page.getByText(/Details of \d+ events/).click();
  const formed = page.getByRole("listitem").filter({ hasText: History[0].Text }).locator("time").first();
  assert.match(await formed.innerText(), /\d:\d\d:\d\d/);
  const { Release } = await api("GET", "/v1/internal/ui/cluster");
  await row(leader.Node).getByRole("cell", { name: Release, exact: true }).waitFor();
  await assertAccessible(page);
});

test("the timeline shows the manual bootstrap, also in words", async (context) => {
  const page = await open(context, "dc1/overview", { viewport: { width: 390, height: 800 } });
  const drawing = page.getByRole("img", { name: "Manual bootstrap" });
  await drawing.getByText("-bootstrap").waitFor();
  const { Release } = await api("GET", "/v1/internal/ui/cluster");
  const lanes = page.getByRole("list", { name: "States of each server" }).getByRole("listitem");
  await lanes.filter({ hasText: `A: started with -bootstrap, leader, release ${Release}` }).waitFor();
  await lanes.filter({ hasText: `B: joined, voter, release ${Release}` }).waitFor();
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
});

test("the charts follow requests, commits and the state", async (context) => {
  const page = await open(context, "dc1/overview");
  const chart = (/** @type {string} */ title) => page.locator(".chart").filter({ hasText: title });
  await chart("Size of the state")
    .getByText(/peak [\d.]+ \w*B/)
    .waitFor();
  await api("PUT", "/v1/kv/overview-chart", "x");
  context.after(() => api("DELETE", "/v1/kv/overview-chart"));
  await chart("Commit time")
    .getByText(/peak [\d.]+ ms/)
    .waitFor();
  await chart("Requests")
    .getByText(/peak (?!0\/s)/)
    .waitFor();
  assert.match(String(await chart("Size of the state").locator("path").getAttribute("d")), /^M.*L/);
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

test("the timeline keeps a past outage, and tells long names apart on a phone", async (context) => {
  const cluster = await api("GET", "/v1/internal/ui/cluster");
  /** @type {[number, string, number][]} */
  const script = [
    [0, "formed", 0],
    [0, "leader", 0],
    [0, "running", 0],
    [0, "running", 1],
    [0, "running", 2],
    [1, "outage", 0],
    [1, "running", 1],
    [1, "failed", 2],
    [2, "running", 2],
    [3, "running", 1],
  ];
  const Timeline = script.map(([minute, Event, server]) => ({
    UnixMilliseconds: Date.UTC(2026, 0, 1, 0, minute),
    Event,
    Node: `three-servers-server-${server}`,
    RaftID: String(server),
    Release: ["running", "failed"].includes(Event) ? "0.8.0" : null,
    Text: Event,
    Evidence: "",
  }));
  const page = await open(context, "dc1/overview", { viewport: { width: 390, height: 800 } });
  await page.route("**/v1/internal/ui/cluster*", (route) => route.fulfill({ json: { ...cluster, Timeline } }));
  const drawing = page.getByRole("img", { name: "No leader" });
  await drawing.getByText("crash").waitFor();
  await page.locator(".states-key").getByText("crash").waitFor();
  const lanes = page.getByRole("list", { name: "States of each server" }).getByRole("listitem");
  const isCut = (/** @type {Element} */ lane) => {
    const name = new Range();
    name.selectNode(/** @type {Node} */ (lane.firstChild));
    const [text, box] = [name.getBoundingClientRect(), lane.getBoundingClientRect()];
    return text.right > box.right + 1 || text.bottom > box.bottom + 1;
  };
  assert.equal(await lanes.first().evaluate(isCut), false);
  await lanes.filter({ hasText: "server-2: voter, release 0.8.0, down, voter." }).waitFor();
  await assertAccessible(page);
});
