import assert from "node:assert/strict";
import { before, test } from "node:test";
import { api, assertAccessible, open, variant, waitForValue } from "./browser.js";

const ROOT = "ui-keys/";
const MARKUP = "<img src=x onerror=alert(1)>";

/** @param {string} key */
const kv = (key) => `/v1/kv/${encodeURIComponent(key)}`;

before(() => api("DELETE", `${kv(ROOT)}?recurse`));

test("a folder is browsed by links, and shows what others create and delete", async (context) => {
  await api("PUT", kv(`${ROOT}browse/web/port`), "80");
  await api("PUT", kv(`${ROOT}browse/name`), "x");
  const page = await open(context, `dc1/kv/${ROOT}`);
  await page.getByRole("link", { name: "browse/" }).click();
  await page.getByRole("heading", { level: 1, name: "browse/" }).waitFor();
  await page.getByRole("row", { name: "web/" }).waitFor();
  await assertAccessible(page);
  await api("PUT", kv(`${ROOT}browse/later`), "x");
  await page.getByRole("row", { name: "later" }).waitFor();
  await api("DELETE", kv(`${ROOT}browse/name`));
  await page.getByRole("row", { name: "name", exact: true }).waitFor({ state: "detached" });
  await page.getByRole("link", { name: "web/" }).click();
  await page.getByRole("link", { name: "port" }).click();
  assert.match(page.url(), /\/dc1\/kv\/ui-keys\/browse\/web\/port\/edit$/);
  await page.getByRole("heading", { level: 1, name: "port", exact: true }).waitFor();
  const trail = page.getByRole("navigation", { name: "Breadcrumb" });
  assert.equal(await trail.innerText(), "Key/Value › ui-keys/browse/web/");
  await trail.getByRole("link", { name: "browse/" }).click();
  await page.getByRole("heading", { level: 1, name: "browse/" }).waitFor();
});

variant("what is searched for is in the address", async (context) => {
  for (const name of ["Alpha one", "alpha two", "beta"]) {
    await api("PUT", kv(`${ROOT}search/${name}`), "x");
  }
  const page = await open(context, `dc1/kv/${ROOT}search/`);
  await page.getByRole("searchbox").fill("one ALPHA");
  await page.getByRole("row", { name: "beta" }).waitFor({ state: "detached" });
  const shared = await open(context, page.url().split("/ui/")[1] ?? "");
  await shared.getByText("1 name of 3").waitFor();
  await shared.getByRole("row", { name: "Alpha one" }).waitFor();
  await shared.getByRole("searchbox").fill("nothing");
  await shared.getByText("No name matches.").waitFor();
});

variant("the folders below are searched too if somebody wants that", async (context) => {
  await api("PUT", kv(`${ROOT}deep/a/b/port`), "80");
  await api("PUT", kv(`${ROOT}deep/name`), "x");
  const page = await open(context, `dc1/kv/${ROOT}deep/`);
  await page.getByRole("searchbox").fill("port");
  await page.getByText("No name matches.").waitFor();
  await page.getByLabel("Include subfolders").check();
  await page.getByRole("link", { name: "a/b/port" }).waitFor();
  await assertAccessible(page);
  await api("PUT", kv(`${ROOT}deep/a/port 2`), "81");
  await page.getByRole("link", { name: "a/port 2" }).click();
  await page.getByRole("heading", { level: 1, name: "port 2" }).waitFor();
  await page.goBack();
  await page.getByText("2 names of 3").waitFor();
});

test("a folder and a key are created, and the folder is deleted after its name was typed", async (context) => {
  const page = await open(context, `dc1/kv/${ROOT}`);
  await page.getByRole("link", { name: "Create", exact: true }).click();
  assert.match(page.url(), /\/kv\/ui-keys\/create$/);
  await assertAccessible(page);
  await page.getByRole("button", { name: "Create key" }).click();
  await page.getByText("Enter a name.").waitFor();
  await page.getByLabel("Name in ui-keys/").fill("made/");
  await page.getByRole("button", { name: "Create folder" }).click();
  await page.getByRole("heading", { level: 1, name: "made/" }).waitFor();
  await page.getByText("There are no keys here.").waitFor();

  await page.getByRole("link", { name: "Create", exact: true }).click();
  await page.getByLabel("Name in ui-keys/made/").fill("deep/key");
  await page.getByLabel("Value").fill(MARKUP);
  await page.getByRole("button", { name: "Create key" }).click();
  await page.getByRole("heading", { level: 1, name: "key", exact: true }).waitFor();
  assert.equal(await api("GET", `${kv(`${ROOT}made/deep/key`)}?raw`), MARKUP);

  await page.getByRole("link", { name: "made/" }).click();
  await page.getByRole("button", { name: "Delete folder" }).click();
  const question = page.getByRole("dialog", { name: "Delete this folder?" });
  await question.getByText("2 keys").waitFor();
  await assertAccessible(page);
  const confirm = question.getByRole("button", { name: "Delete folder" });
  assert.equal(await confirm.isDisabled(), true);
  const name = question.getByLabel("To confirm, type the name of the folder: made/");
  await name.fill("other/");
  await name.press("Enter");
  assert.equal(await confirm.isDisabled(), true);
  await name.fill("made/");
  await confirm.and(page.locator(":enabled")).waitFor();
  await name.press("Enter");
  await page.getByRole("heading", { level: 1, name: "ui-keys/" }).waitFor();
  assert.equal(
    (await api("GET", `${kv(ROOT)}?keys`)).filter((/** @type {string} */ key) => key.includes("made/")).length,
    0,
  );
});

variant("a key that exists is not created again", async (context) => {
  await api("PUT", kv(`${ROOT}taken`), "first");
  const page = await open(context, `dc1/kv/${ROOT}create`);
  await page.getByLabel("Name in ui-keys/").fill("taken");
  await page.getByLabel("Value").fill("second");
  await page.getByRole("button", { name: "Create key" }).click();
  await page.getByText("A key with this name already exists.").waitFor();
  assert.equal(await api("GET", `${kv(`${ROOT}taken`)}?raw`), "first");
});

const NAMES = [
  MARKUP,
  "100%",
  "%2F",
  "%2E",
  "what?x=1&y=2",
  "#part",
  " two words ",
  "Größe",
  "🗝️",
  "x".repeat(200),
  "back\\slash",
  'quote","Flags": 7',
  "edit",
  "create",
  "..",
];

variant("every name that a key can have works", async (context) => {
  const folder = `${ROOT}names/`;
  await api("PUT", kv(folder), "");
  const page = await open(context, `dc1/kv/${folder}`);
  const trail = page.getByRole("navigation", { name: "Breadcrumb" });
  for (const name of NAMES) {
    await page.getByRole("link", { name: "Create", exact: true }).click();
    await page.getByLabel(`Name in ${folder}`).fill(name);
    await page.getByLabel("Value").fill(`of ${name}`);
    await page.getByRole("button", { name: "Create key" }).click();
    await page.getByRole("button", { name: "Delete" }).waitFor();
    const [entry] = await api("GET", kv(folder + name));
    assert.equal(Buffer.from(entry.Value, "base64").toString(), `of ${name}`);

    // The way through the folders leads to the same key.
    await trail.getByRole("link", { name: "names/" }).click();
    await page.getByRole("row").getByRole("link", { name: name.trim(), exact: true }).click();
    await page.getByRole("button", { name: "Delete" }).click();
    await waitForValue(page.getByLabel("Value"), `of ${name}`);
    await page.getByRole("button", { name: "Delete key" }).click();
    await page.getByRole("link", { name: "Create", exact: true }).waitFor();
    assert.deepEqual(await api("GET", `${kv(folder)}?keys`), [folder]);
  }
});

variant("names that a browser cannot ask for are explained", async (context) => {
  const page = await open(context, "dc1/kv/create");
  for (const name of [".", ".."]) {
    await page.getByLabel("Name", { exact: true }).fill(name);
    await page.getByRole("button", { name: "Create key" }).click();
    await page.getByText(`A browser cannot request the name "${name}".`).waitFor();
  }
  await page.getByLabel("Name", { exact: true }).fill("");
  await page.goto(`${page.url().split("/ui/")[0]}/ui/dc1/kv/%252E%252E/edit`);
  await page.getByText(`A browser cannot request the name "..".`).waitFor();
});

variant("a folder with 50,000 keys shows the first ones and searches all", async (context) => {
  const folder = `${ROOT}many/`;
  const names = Array.from({ length: 50_000 }, (_, at) => `${folder}key-${at}`);
  // As many as the agent allows in one transaction.
  const store = async () => {
    while (names.length > 0) {
      const body = names.splice(0, 128).map((Key) => ({ KV: { Verb: "set", Key, Value: "" } }));
      await api("PUT", "/v1/txn", body);
    }
  };
  await Promise.all([store(), store(), store(), store()]);
  const page = await open(context, `dc1/kv/${folder}`);
  await page.getByText("50,000 names").waitFor();
  assert.ok((await page.getByRole("row").count()) < 1_000, "only rows near the window are in the page");
  await page.getByRole("searchbox").fill("key-49999");
  await page.getByText("1 name of 50,000").waitFor();
  await api("PUT", kv(`${folder}key-499990`), "");
  await page.getByRole("row", { name: "key-499990" }).waitFor();

  await page.getByRole("button", { name: "Delete folder" }).click();
  await page.getByText("50,001 keys").waitFor();
  await page.getByLabel(/^To confirm/).fill(folder);
  await page.getByRole("dialog").getByRole("button", { name: "Delete folder" }).click();
  await page.getByText(`Deleted ${folder} with 50,001 keys.`).waitFor();
  assert.ok(!(await api("GET", `${kv(ROOT)}?keys&separator=/`)).includes(folder));
});
