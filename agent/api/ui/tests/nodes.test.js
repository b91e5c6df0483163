import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { api, assertAccessible, open, variant } from "./browser.js";

const NODES = ["nodes-test-a", "nodes-test-b"];

before(async () => {
  for (const [at, Node] of NODES.entries()) {
    await api("PUT", "/v1/catalog/register", {
      Node,
      Address: `192.0.2.${10 + at}`,
      NodeMeta: { rack: `nodes-test-${at}` },
      Service: { Service: "nodes-test-service" },
      Checks: [
        { CheckID: "disk", Name: "disk", Status: at === 0 ? "passing" : "warning" },
        { CheckID: "service", Name: "service", ServiceID: "nodes-test-service", Status: "critical" },
      ],
    });
  }
});
after(() => Promise.all(NODES.map((Node) => api("PUT", "/v1/catalog/deregister", { Node }))));

test("nodes show the leader and the version of each server", async (context) => {
  const page = await open(context, "dc1/nodes");
  const { Servers } = await api("GET", "/v1/operator/raft/configuration");
  const { Node } = Servers.find((/** @type {{Leader: boolean}} */ server) => server.Leader);
  const { Member } = await api("GET", "/v1/agent/self");
  await page
    .getByRole("row")
    .filter({ hasText: "leader" })
    .filter({ hasText: Node })
    .getByRole("cell", { name: Member.Tags.release, exact: true })
    .waitFor();
  assert.equal(await page.getByRole("row").filter({ hasText: "leader" }).count(), 1);
  await page.getByRole("banner").filter({ hasText: "consulcluster" }).getByText(Member.Tags.release).waitFor();
  await assertAccessible(page);
});

variant("the status of a node is that of its own checks", async (context) => {
  const page = await open(context, "dc1/nodes?search=nodes-test-");
  const rows = page.locator("tbody tr");
  await rows.nth(0).filter({ hasText: "nodes-test-b" }).getByText("warning").waitFor();
  await rows.nth(1).filter({ hasText: "nodes-test-a" }).getByText("passing").waitFor();
  assert.equal(await rows.count(), 2);
});

variant("nodes are searched by address, metadata and expression", async (context) => {
  const page = await open(context, "dc1/nodes");
  const rows = page.locator("tbody tr");
  const search = page.getByRole("searchbox");
  for (const text of ["192.0.2.11", "nodes-test-1", 'Meta.rack == "nodes-test-1"']) {
    await search.fill(text);
    await page.getByRole("button", { name: "all 1", exact: true }).waitFor();
    assert.match(await rows.innerText(), /nodes-test-b/);
    await search.fill("");
    await rows.filter({ hasText: "nodes-test-a" }).waitFor();
  }
});
