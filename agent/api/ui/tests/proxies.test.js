import assert from "node:assert/strict";
import { after, test } from "node:test";
import { api, assertAccessible, open } from "./browser.js";

const Node = "proxies-test";

after(() => api("PUT", "/v1/catalog/deregister", { Node }));

test("a proxy that never connected is listed, and its ID stays text", async (context) => {
  const ID = "<b>proxies-test</b>";
  await api("PUT", "/v1/catalog/register", {
    Node,
    Address: "192.0.2.30",
    Service: { ID, Kind: "mesh-gateway", Service: "proxies-test-gateway", Port: 8443 },
  });
  const page = await open(context, "dc1/proxies?search=proxies-test");
  const rows = page.locator("tbody tr");
  await rows.filter({ hasText: ID }).getByText("never connected").waitFor();
  assert.equal(await rows.count(), 1);
  await assertAccessible(page);
  await page.getByRole("searchbox").fill("no such proxy");
  await page.getByText("No proxy matches.").waitFor();
});
