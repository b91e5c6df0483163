import assert from "node:assert/strict";
import { test } from "node:test";
import { api, open, variant } from "./browser.js";

test("Back and reload restore the scroll position", async (context) => {
  const keys = Array.from({ length: 60 }, (_, at) => ({ KV: { Verb: "set", Key: `ui-scroll/key-${at + 10}` } }));
  await api("PUT", "/v1/txn", keys);
  context.after(() => api("DELETE", "/v1/kv/ui-scroll/?recurse"));
  const page = await open(context, "dc1/kv/ui-scroll/");
  const link = page.getByRole("link", { name: "key-60" });
  await link.scrollIntoViewIfNeeded();
  const offset = await page.evaluate(() => scrollY);
  assert.ok(offset > 500);
  await link.click();
  await page.getByLabel("Value").waitFor();
  assert.equal(await page.evaluate(() => scrollY), 0);
  await page.goBack();
  await page.waitForFunction((offset) => scrollY === offset, offset);
  await page.reload();
  await page.waitForFunction((offset) => scrollY === offset, offset);
});

variant("a page that is first opened while the agent is down recovers", async (context) => {
  const page = await open(context, "dc1/overview", { expected: /Failed to load resource/ });
  await page.getByRole("table", { name: "Servers" }).waitFor();
  await page.route("**", (route) => route.abort("connectionrefused"));
  await page.getByRole("link", { name: "Nodes", exact: true }).click();
  await page.getByRole("heading", { name: "Not loaded" }).waitFor();
  await page.unroute("**");
  await page.getByRole("table", { name: "Nodes" }).waitFor();
});

variant("a script that is missing for good causes one reload only", async (context) => {
  const page = await open(context, "dc1/overview");
  await page.route("**/pages/nodes.js", (route) => route.fulfill({ status: 404 }));
  await Promise.all([page.waitForEvent("load"), page.getByRole("link", { name: "Nodes", exact: true }).click()]);
  await page.getByRole("heading", { name: "Not loaded" }).waitFor();
  await page.evaluate(() => Reflect.set(window, "mark", 1));
  // The next poll comes after the decision not to reload.
  await page.waitForRequest("**/v1/status/leader");
  assert.equal(await page.evaluate(() => Reflect.get(window, "mark")), 1);
});

variant("requests carry the browser's credentials, for a reverse proxy that requires a login", async (context) => {
  const page = await open(context, "dc1/overview");
  await page.context().addCookies([{ name: "session", value: "1", url: new URL(page.url()).origin }]);
  const answered = page.waitForResponse(/\/v1\/internal\/ui\/nodes/);
  await page.getByRole("link", { name: "Nodes", exact: true }).click();
  assert.equal(await (await answered).request().headerValue("Cookie"), "session=1");
});
