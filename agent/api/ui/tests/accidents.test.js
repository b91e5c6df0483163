import assert from "node:assert/strict";
import { after, test } from "node:test";
import { api, assertAccessible, hold, open, variant } from "./browser.js";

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

test("undoing the creation of a key says that it deletes the key", async (context) => {
  await api("PUT", "/v1/kv/accidents/created/a", 1);
  await api("PUT", "/v1/kv/accidents/created/a", 2);
  const page = await open(context, "dc1/kv/accidents/created/a/edit");
  await page.getByRole("row", { name: "Created" }).getByRole("button", { name: "Undo" }).click();
  const dialog = page.getByRole("dialog", { name: "Delete accidents/created/a?" });
  await dialog.getByText("and so deletes it. It also undoes 1 later change.").waitFor();
  await dialog.getByRole("button", { name: "Delete key" }).click();
  await page.getByText("Deleted accidents/created/a.").waitFor();
  await page.getByText("There is no key with this name.").waitFor();
});

test("a deleted folder is restored after a write into it, and keeps that write", async (context) => {
  const folder = "/v1/kv/accidents/written/";
  for (const name of ["a", "b", "deep/c"]) {
    await api("PUT", folder + name, "old");
  }
  await api("DELETE", `${folder}?recurse`);
  await api("PUT", `${folder}b`, "new");
  const page = await open(context, "dc1/kv/accidents/written/");
  await page.getByRole("button", { name: "Restore all" }).click();
  await page.getByText("This restores 2 keys. Existing keys stay as they are.").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Restore" }).click();
  await page.getByText("Restored 2 keys.").waitFor();
  const values = (await api("GET", `${folder}?recurse`)).map((/** @type {{Value: string}} */ { Value }) => atob(Value));
  assert.deepEqual(values, ["old", "new", "old"]);
});

variant("Restore never reverts a write that has arrived since the list was read", async (context) => {
  await api("PUT", "/v1/kv/accidents/late/gone/a", "old");
  await api("DELETE", "/v1/kv/accidents/late/gone/?recurse");
  const page = await open(context, "dc1/kv/accidents/late/");
  const preview = await hold(page, /\/v1\/undo\//);
  await page.getByRole("button", { name: "Restore" }).click();
  await api("PUT", "/v1/kv/accidents/late/gone/b", "new");
  preview.release();
  await page.getByText("has been written since it was deleted").waitFor();
  assert.equal(await page.getByRole("dialog").getByRole("button", { name: "Restore" }).isDisabled(), true);
});

variant("a change of a config entry is undone, and so is its creation", async (context) => {
  const url = "/v1/config/service-defaults/accident";
  for (const Protocol of ["http", "grpc"]) {
    await api("PUT", "/v1/config", { Kind: "service-defaults", Name: "accident", Protocol });
  }
  const page = await open(context, "dc1/config/service-defaults/accident");
  const undo = async (/** @type {string} */ name, /** @type {string} */ action) => {
    await page.getByRole("row", { name }).getByRole("button", { name: "Undo" }).click();
    await page.getByRole("button", { name: action }).click();
    await page.getByRole("dialog").waitFor({ state: "detached" });
  };
  await undo("Changed", "Restore");
  assert.equal((await api("GET", url)).Protocol, "http");
  await undo("Created", "Delete config entry");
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
