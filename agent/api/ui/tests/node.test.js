import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { api, assertAccessible, open, variant } from "./browser.js";

const NODE = "node test/<b>ü 🚀</b>";
const NEAR = "node-test-near";
const FAR = "node-test-far";

/**
 * @param {string} Node
 * @param {object} [rest]
 */
function register(Node, rest = {}) {
  return api("PUT", "/v1/catalog/register", { Node, Address: "192.0.2.20", ...rest });
}

/**
 * @param {string} Node
 * @param {number[]} place
 */
function locate(Node, place) {
  const Vec = [...place, 0, 0, 0, 0, 0, 0].slice(0, 8);
  return api("PUT", "/v1/coordinate/update", { Node, Coord: { Vec, Error: 0.1, Adjustment: 0.0005, Height: 0.001 } });
}

before(async () => {
  await register(NODE, {
    NodeMeta: { "a rack": "<i>7</i>" },
    Service: { ID: "node-test-1", Service: "node-test-service", Port: 80, Tags: ["node-tag"] },
    Checks: [
      { CheckID: "ping", Name: "ping", Status: "passing", Output: "<b>64 bytes</b>" },
      { CheckID: "page", Name: "page", ServiceID: "node-test-1", Status: "critical", Output: "no answer" },
    ],
  });
  await register(NEAR);
  await register(FAR);
  await locate(NODE, [0, 0]);
  await locate(NEAR, [0.003, 0.004]);
  await locate(FAR, [0.03, 0.04]);
});
after(() => Promise.all([NODE, NEAR, FAR].map((Node) => api("PUT", "/v1/catalog/deregister", { Node }))));

const ADDRESS = `dc1/nodes/${encodeURIComponent(NODE)}`;

test("a node shows its checks, and its services with theirs", async (context) => {
  const page = await open(context, ADDRESS);
  await page.getByRole("heading", { level: 1, name: NODE, exact: true }).waitFor();
  const rows = page.locator("tbody tr");
  await rows.nth(0).filter({ hasText: "page" }).getByText("no answer").waitFor();
  await rows.nth(1).filter({ hasText: "node check" }).getByText("<b>64 bytes</b>").waitFor();
  await assertAccessible(page);
  await page.getByRole("link", { name: "Services 1" }).click();
  await rows.filter({ hasText: "node-tag" }).getByText("critical").waitFor();
  assert.match(page.url(), /service-instances$/);
  await assertAccessible(page);
  await rows.getByRole("link", { name: "node-test-service" }).click();
  await page.getByRole("heading", { level: 1, name: "node-test-service" }).waitFor();
});

variant("round-trip times follow from the coordinates, the nearest node first", async (context) => {
  const page = await open(context, `${ADDRESS}/round-trip-time`);
  // The distance, two heights of 1 ms and two adjustments of 0.5 ms.
  await page.getByRole("row").filter({ hasText: NEAR }).getByText("8.00 ms").waitFor();
  await page.getByRole("row").filter({ hasText: FAR }).getByText("53 ms").waitFor();
  const names = await page.locator("tbody th").allInnerTexts();
  assert.ok(names.indexOf(NEAR) < names.indexOf(FAR));
  await assertAccessible(page);
});

variant("metadata is text", async (context) => {
  const page = await open(context, `${ADDRESS}/metadata`);
  await page.getByRole("definition").filter({ hasText: "<i>7</i>" }).waitFor();
  await assertAccessible(page);
});

variant("a node links to the sessions that it holds", async (context) => {
  const page = await open(context, `dc1/nodes/${NEAR}`);
  await page.getByText("none").waitFor();
  await api("PUT", "/v1/session/create", { Node: NEAR, NodeChecks: [] });
  await page.getByRole("link", { name: "1", exact: true }).click();
  await page.waitForURL(/\/dc1\/sessions\?search=node-test-near$/);
});

variant("a failed node says how to remove it", async (context) => {
  // The leader removes nodes with this check that never were members, so it is only in the answer.
  const name = "gone; it's";
  await register(name);
  context.after(() => api("PUT", "/v1/catalog/deregister", { Node: name }));
  const node = await api("GET", `/v1/internal/ui/node/${encodeURIComponent(name)}`);
  const text = { Notes: "", Output: "", ServiceID: "", ServiceName: "", Type: "", Interval: "" };
  const check = { ...text, Node: name, CheckID: "serfHealth", Name: "Serf Health Status", Status: "critical" };
  const page = await open(context, "dc1/nodes");
  await page.route(/\/v1\/internal\/ui\/node\//, (route) => route.fulfill({ json: { ...node, Checks: [check] } }));
  await page.getByRole("link", { name }).click();
  await page.getByText("agent force-leave 'gone; it'\\''s'").waitFor();
  await assertAccessible(page);
});

variant("a node with dots in its name has a DNS name", async (context) => {
  const name = "node-test.example.com";
  await register(name);
  context.after(() => api("PUT", "/v1/catalog/deregister", { Node: name }));
  const page = await open(context, `dc1/nodes/${name}`);
  await page.getByRole("button", { name: `Copy ${name}.node.consul` }).waitFor();
});

variant("a node that leaves while it is shown is gone", async (context) => {
  const name = "node-test-leaves";
  await register(name);
  const page = await open(context, `dc1/nodes/${name}`);
  await page.getByText(`${name}.node.consul`).waitFor();
  await api("PUT", "/v1/catalog/deregister", { Node: name });
  await page.getByText(`There is no node ${name} in the catalog.`).waitFor();
});
