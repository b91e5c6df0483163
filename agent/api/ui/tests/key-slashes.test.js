import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, test } from "node:test";
import { api, open, variant, waitForValue } from "./browser.js";

const ROOT = "ui-slashes/";

/** @param {string} key */
const exact = (key) => `/v1/kv/${encodeURIComponent(key)}?exact`;

/** @param {string} prefix */
const keys = (prefix) => api("GET", `${exact(prefix)}&keys`);

after(() => api("DELETE", `${exact(ROOT)}&recurse`));

/**
 * @param {import("playwright-core").Page} page
 * @param {string} name
 */
async function deleteFolder(page, name) {
  await page.getByRole("button", { name: "Delete folder" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("will be deleted: 1 key.").waitFor();
  assert.equal(await dialog.getByRole("button", { name: "Delete folder" }).isDisabled(), true);
  await dialog.getByLabel(/^To confirm/).fill(name);
  await dialog.getByRole("button", { name: "Delete folder" }).click();
  await page.getByText("with 1 key.").waitFor();
}

test("a typed name loses its leading slash, and a double slash that would hide keys is refused", async (context) => {
  const page = await open(context, "dc1/kv/create");
  await page.getByLabel("Name", { exact: true }).fill(`/${ROOT}typed/a`);
  await page.getByText(`the name will be ${ROOT}typed/a.`).waitFor();
  await page.getByRole("button", { name: "Create key" }).click();
  await page.getByText(`Created ${ROOT}typed/a.`).waitFor();

  const second = await open(context, "dc1/kv/create", { expected: /status of 40[04]/ });
  await second.getByLabel("Name", { exact: true }).fill(`${ROOT}typed//b`);
  await second.getByRole("button", { name: "Create key" }).click();
  await second.getByText("has a double slash, but the stored keys have none there").waitFor();
  assert.deepEqual(await keys(`${ROOT}typed`), [`${ROOT}typed/a`]);
});

test("a stored name with extra slashes is edited, exported, deleted and restored without touching its twin", async (context) => {
  const [stored, twin] = [`${ROOT}a//b`, `${ROOT}a/b`];
  await api("PUT", exact(stored), "stored");
  await api("PUT", exact(twin), "twin");
  const page = await open(context, `dc1/kv/${ROOT}a/`);
  await page.getByRole("row").getByRole("link", { name: "/", exact: true }).click();
  await page.getByRole("heading", { level: 1, name: "/", exact: true }).waitFor();
  await page.getByRole("row").getByRole("link", { name: "b", exact: true }).click();
  await waitForValue(page.getByLabel("Value"), "stored");
  await page.getByLabel("Value").fill("edited");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved.").waitFor();

  await page.goBack();
  const [download] = await Promise.all([
    page.waitForEvent("download"),
    page.getByRole("button", { name: "Export" }).click(),
  ]);
  const exported = JSON.parse(await readFile(await download.path(), "utf8"));
  assert.deepEqual(exported, [{ key: stored, flags: 0, value: btoa("edited") }]);
  await deleteFolder(page, "/");
  assert.deepEqual(await keys(`${ROOT}a/`), [twin]);

  await page.getByRole("button", { name: "Restore" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Restore" }).click();
  await page.getByText("Restored 1 key.").waitFor();
  assert.equal(await api("GET", `${exact(stored)}&raw`), "edited");
  assert.equal(await api("GET", `${exact(twin)}&raw`), "twin");
});

test("the folder / holds only the keys that start with a slash", async (context) => {
  await api("PUT", exact(`/${ROOT}top`), "stored");
  await api("PUT", exact(`${ROOT}top`), "twin");
  const page = await open(context, "dc1/kv//");
  await deleteFolder(page, "/");
  assert.equal(await api("GET", `${exact(`${ROOT}top`)}&raw`), "twin");

  // Once it is empty, the folder must not stand for the top level.
  await page.goBack();
  await page.getByText("There are no keys here.").waitFor();
  assert.equal(await page.getByRole("button", { name: "Delete folder" }).count(), 0);
});

variant("an import drops leading slashes, unless two names would become one", async (context) => {
  const page = await open(context, `dc1/kv/${ROOT}import/`);
  const dialog = page.getByRole("dialog");
  const choose = async (/** @type {string[]} */ names) => {
    const button = page.getByRole("button", { name: "Import", exact: true });
    const [chooser] = await Promise.all([page.waitForEvent("filechooser"), button.click()]);
    const buffer = Buffer.from(JSON.stringify(names.map((key) => ({ key }))));
    await chooser.setFiles({ name: "keys.json", mimeType: "application/json", buffer });
  };
  await choose(["a/b", "/a/b"]);
  await dialog.getByText(`The keys a/b and /a/b would both become ${ROOT}import/a/b.`).waitFor();
  assert.equal(await dialog.getByRole("button", { name: "Import keys" }).isDisabled(), true);
  await dialog.getByRole("button", { name: "Cancel" }).click();
  await dialog.waitFor({ state: "detached" });
  await choose(["a/b", "/a//b"]);
  await dialog.getByText(`/a//b → ${ROOT}import/a//b`).waitFor();
  await dialog.getByRole("button", { name: "Import keys" }).click();
  await page.getByText("Imported 2 keys.").waitFor();
  assert.deepEqual(await keys(`${ROOT}import/`), [`${ROOT}import/a//b`, `${ROOT}import/a/b`]);
});
