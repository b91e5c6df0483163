import assert from "node:assert/strict";
import { after, test } from "node:test";
import { api, assertAccessible, open, variant } from "./browser.js";

after(async () => {
  await api("DELETE", "/v1/config/rate-limit/global");
  await api("DELETE", "/v1/kv/accidents/?recurse");
});

test("a deleted folder is listed, and comes back with the history of its keys", async (context) => {
  await api("PUT", "/v1/kv/accidents/gone/a", 1);
  await api("PUT", "/v1/kv/accidents/gone/a", 2);
  await api("DELETE", "/v1/kv/accidents/gone/?recurse");
  const page = await open(context, "dc1/kv/accidents/");
  await page.getByRole("button", { name: "Restore" }).click();
  await page.getByText("This restores 1 key").waitFor();
  await assertAccessible(page);
  await page.getByRole("dialog").getByRole("button", { name: "Restore" }).click();
  await page.getByRole("table", { name: "Deleted" }).waitFor({ state: "detached" });
  await page.getByRole("table").getByRole("link", { name: "gone" }).click();
  await page.getByRole("table").getByRole("link", { name: "a", exact: true }).click();
  await page.getByRole("row").filter({ hasText: "Changed" }).getByRole("button", { name: "Differences" }).click();
  assert.deepEqual(await page.locator(".diff del, .diff ins").allTextContents(), ["1", "2"]);
  await assertAccessible(page);
});

variant("a change of a config entry is undone, and so is its creation", async (context) => {
  const url = "/v1/config/service-defaults/accident";
  for (const Protocol of ["http", "grpc"]) {
    await api("PUT", "/v1/config", { Kind: "service-defaults", Name: "accident", Protocol });
  }
  const page = await open(context, "dc1/config/service-defaults/accident");
  const undo = async (/** @type {string} */ name) => {
    await page.getByRole("row", { name }).getByRole("button", { name: "Undo" }).click();
    await page.getByRole("button", { name: "Restore" }).click();
    await page.getByRole("dialog").waitFor({ state: "detached" });
  };
  await undo("Changed");
  assert.equal((await api("GET", url)).Protocol, "http");
  await undo("Created");
  await page.getByRole("row", { name: "Deleted" }).waitFor();
});

test("the page of the traffic shows the addresses and the state, and removes a limit", async (context) => {
  const config = { Clients: [{ Address: "192.0.2.7", Rate: 3 }] };
  await api("PUT", "/v1/config", { Kind: "rate-limit", Name: "global", config });
  const page = await open(context, "dc1/traffic");
  await page.getByText("Largest parts").first().waitFor();
  await page.getByRole("button", { name: "Limit", exact: true }).first().click();
  await page.getByLabel("Requests per second").fill("1000000");
  await page.getByRole("dialog").getByRole("button", { name: "Limit" }).click();
  const limits = page.getByRole("table", { name: "Limits" });
  await limits.getByText("1,000,000").waitFor();
  await assertAccessible(page);
  await limits.getByRole("row", { name: "192.0.2.7" }).getByRole("button").click();
  await page.getByRole("button", { name: "Remove limit" }).click();
  await limits.getByText("192.0.2.7").waitFor({ state: "detached" });
});
