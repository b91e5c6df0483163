import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, test } from "node:test";
import { api, assertAccessible, hold, open, servers, variant } from "./browser.js";

const ROOT = "ui-transfer/";
const FLAGS = "18446744073709551615";

after(() => api("DELETE", `/v1/kv/${ROOT}?recurse`));

/**
 * @param {import("playwright-core").Page} page
 * @param {string} text
 */
async function choose(page, text) {
  const button = page.getByRole("button", { name: "Import", exact: true });
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), button.click()]);
  await chooser.setFiles({ name: "keys.json", mimeType: "application/json", buffer: Buffer.from(text) });
  return page.getByRole("dialog");
}

/** @param {string} key */
async function raw(key) {
  return (await fetch(`${servers[0]}/v1/kv/${ROOT}${key}?raw`)).text();
}

test("an exported folder is imported again, and nothing is overwritten unasked", async (context) => {
  await api("PUT", `/v1/kv/${ROOT}a/deep/binary?flags=${FLAGS}`, new Blob([Buffer.from([0, 255])]));
  await api("PUT", `/v1/kv/${ROOT}a/changed`, "old");
  await api("PUT", `/v1/kv/${ROOT}a/same`, "");
  const page = await open(context, `dc1/kv/${ROOT}a/`);
  const [download] = await Promise.all([
    page.waitForEvent("download"),
    page.getByRole("button", { name: "Export" }).click(),
  ]);
  const text = await readFile(await download.path(), "utf8");
  assert.deepEqual(JSON.parse(text)[0], { key: `${ROOT}a/changed`, flags: 0, value: btoa("old") });
  assert.ok(text.includes(`"flags": ${FLAGS},`));

  await api("DELETE", `/v1/kv/${ROOT}a/deep/binary`);
  await api("PUT", `/v1/kv/${ROOT}a/changed`, "new");
  const dialog = await choose(page, text);
  await dialog.getByText("1 unchanged key").waitFor();
  await assertAccessible(page);
  await dialog.getByRole("button", { name: "Import keys" }).click();
  await dialog.waitFor({ state: "detached" });
  assert.equal(await raw("a/changed"), "new");
  const stored = await (await fetch(`${servers[0]}/v1/kv/${ROOT}a/deep/binary`)).text();
  assert.match(stored, new RegExp(`"Flags": ?${FLAGS},\\s*"Value": ?"AP8="`));

  // A write after the preview wins.
  await choose(page, text);
  await dialog.getByLabel("Overwrite existing keys").check();
  await api("PUT", `/v1/kv/${ROOT}a/changed`, "newer");
  await dialog.getByRole("button", { name: "Import keys" }).click();
  await dialog.getByText("has changed since the preview").waitFor();
  assert.equal(await raw("a/changed"), "newer");
  await dialog.getByRole("button", { name: "Cancel" }).click();
  await dialog.waitFor({ state: "detached" });
  await choose(page, text);
  await dialog.getByLabel("Overwrite existing keys").check();
  await dialog.getByRole("button", { name: "Import keys" }).click();
  await dialog.waitFor({ state: "detached" });
  assert.equal(await raw("a/changed"), "old");
});

variant("an import stays inside the folder, and a wrong file is refused with the place", async (context) => {
  const page = await open(context, `dc1/kv/${ROOT}b/`);
  for (const [text, error] of /** @type {const} */ ([
    ["[\n{", "The file is not valid JSON. Line 2"],
    ["{}", "must contain a list"],
    ['[{"key": "a"}, null]', "Entry 2 has no key."],
    ['[{"key": "a", "value": "!"}]', "Entry 1 (a): the value must be base64."],
    ['[{"key": "a", "flags": -1}]', "Entry 1 (a): flags must be"],
  ])) {
    const dialog = await choose(page, text);
    await dialog.getByText(error).waitFor();
    assert.equal(await dialog.getByRole("button", { name: "Import keys" }).isDisabled(), true);
    await page.keyboard.press("Escape");
    await dialog.waitFor({ state: "detached" });
  }
  const dialog = await choose(page, JSON.stringify([{ key: "elsewhere/key", value: btoa("1") }]));
  await dialog.getByText(`${ROOT}b/elsewhere/key`).waitFor();
  await dialog.getByRole("button", { name: "Import keys" }).click();
  await page.getByText("Imported 1 key.").waitFor();
  assert.equal(await raw("b/elsewhere/key"), "1");
});

variant("closing the dialog or leaving the page stops an import", async (context) => {
  const page = await open(context, "dc1/kv/");
  const text = JSON.stringify(["1", "2", "3"].map((key) => ({ key, value: btoa(key) })));
  for (const way of ["cancel", "escape", "leave"]) {
    await api("PUT", `/v1/kv/${ROOT}${way}/in/`, "");
    await page.goto(`${servers[0]}/ui/dc1/kv/${ROOT}${way}/`);
    await page.getByRole("link", { name: "in/" }).click();
    await page.getByRole("heading", { level: 1, name: /^in/ }).waitFor();
    const write = await hold(page, new RegExp(`${way}.*cas=`));
    const dialog = await choose(page, text);
    await dialog.getByRole("button", { name: "Import keys" }).click();
    await write.arrived;
    if (way === "cancel") {
      await dialog.getByRole("button", { name: "Cancel" }).click();
    } else if (way === "escape") {
      await page.keyboard.press("Escape");
    } else {
      await page.goBack();
    }
    await page.locator("dialog").waitFor({ state: "detached" });
    write.release();
    assert.match(await page.getByText(/Stopped after|Imported 3 keys/).innerText(), /Stopped after 1 of 3 keys/);
    const folder = `${ROOT}${way}/in/`;
    assert.deepEqual(await api("GET", `/v1/kv/${folder}?keys`), [folder, `${folder}1`]);
  }
});
