import assert from "node:assert/strict";
import { after, test } from "node:test";
import { api, assertAccessible, open, variant } from "./browser.js";

after(() => api("DELETE", "/v1/kv/ui-warnings/?recurse"));

test("the warning of a save is shown on the next page, until the user goes on", async (context) => {
  const page = await open(context, "dc1/kv/ui-warnings/create");
  await page.getByLabel("Name in ui-warnings/").fill("a/../b");
  await page.getByRole("button", { name: "Create key" }).click();
  await page.getByRole("heading", { level: 1, name: "b", exact: true }).waitFor();
  const warning = page.getByText('it contains the path segment ".."');
  await warning.waitFor();
  await page.getByText("PUT /v1/kv/ui-warnings/a/../b").waitFor();
  await assertAccessible(page);
  await page.getByRole("link", { name: "Nodes", exact: true }).click();
  await warning.waitFor({ state: "detached" });
});

variant("any warning of a repeated read is shown once, and stays dismissed", async (context) => {
  const cluster = await api("GET", "/v1/internal/ui/cluster");
  const page = await open(context, "dc1/overview");
  const headers = { "X-Consul-Future-Warning": "<b>careful</b>" };
  await page.route("**/v1/internal/ui/cluster*", (route) => route.fulfill({ json: cluster, headers }));
  await page.getByText("<b>careful</b>").waitFor();
  await page.getByRole("button", { name: "Dismiss" }).click();
  await page.waitForResponse("**/v1/internal/ui/cluster*");
  await page.waitForResponse("**/v1/internal/ui/cluster*");
  assert.equal(await page.getByText("<b>careful</b>").count(), 0);
});
