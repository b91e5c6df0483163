import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { before, test } from "node:test";
import { api, assertAccessible, hold, open, variant, waitForCursor, waitForValue } from "./browser.js";

const ROOT = "ui-key/";

/** @param {string} name */
const kv = (name) => `/v1/kv/${encodeURIComponent(ROOT + name)}`;

before(() => api("DELETE", `${kv("")}?recurse`));

/** @param {string} name */
async function read(name) {
  const [entry] = await api("GET", kv(name));
  return Buffer.from(entry.Value ?? "", "base64");
}

/**
 * @param {import("node:test").TestContext} context
 * @param {string} name
 */
async function openKey(context, name) {
  const page = await open(context, `dc1/kv/${ROOT}${name}/edit`, { expected: /status of 4(04|13)/ });
  await page.getByRole("button", { name: "Save" }).waitFor();
  return page;
}

/** @param {import("playwright-core").Page} page */
async function save(page) {
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved.").waitFor();
}

test("a key follows what others store until the user changes it", async (context) => {
  await api("PUT", kv("live"), "first");
  const page = await openKey(context, "live");
  const value = page.getByLabel("Value");
  await api("PUT", kv("live"), "second");
  await page.waitForFunction(() => document.querySelector("textarea")?.value === "second");

  await value.fill("mine\nsame\nend");
  await api("PUT", kv("live"), "theirs\nsame\nextra\nend");
  await page.getByText("Someone else has changed this key").waitFor();
  await waitForValue(value, "mine\nsame\nend");
  await page.getByRole("button", { name: "Compare" }).click();
  const theirs = page.getByRole("region", { name: "Differences" });
  await theirs.getByText("same").waitFor();
  assert.deepEqual(await theirs.locator("del").allTextContents(), ["theirs", "extra"]);
  assert.deepEqual(await theirs.locator("ins").allTextContents(), ["mine"]);
  await assertAccessible(page);

  await value.fill("both");
  await page.getByRole("button", { name: "Overwrite with my version" }).click();
  await page.getByText("Saved.").waitFor();
  assert.equal(String(await read("live")), "both");

  await value.fill("kept");
  await api("DELETE", kv("live"));
  await page.getByText("Someone else has deleted this key").waitFor();
  await page.getByRole("button", { name: "Compare" }).click();
  await page.getByRole("button", { name: "Create the key again" }).click();
  await page.getByRole("button", { name: "Save" }).waitFor();
  assert.equal(String(await read("live")), "kept");

  await api("DELETE", kv("live"));
  await page.getByText("There is no key with this name.").waitFor();
});

variant("a change that the page has not heard of is not overwritten", async (context) => {
  await api("PUT", kv("race"), "first");
  const page = await openKey(context, "race");
  await page.route(/index=/, () => undefined);
  await page.reload();
  await page.getByLabel("Value").fill("mine");
  await api("PUT", kv("race"), "theirs");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("region", { name: "Differences" }).getByText("theirs").waitFor();
  assert.equal(String(await read("race")), "theirs");
  await page.getByRole("button", { name: "Discard my changes" }).click();
  await waitForValue(page.getByLabel("Value"), "theirs");
});

variant("a lock is shown, and does not prevent saving", async (context) => {
  await api("PUT", kv("lock"), "free");
  const page = await openKey(context, "lock");
  await page.getByText("no session").waitFor();
  await page.getByLabel("Value").fill("mine");
  const { ID } = await api("PUT", "/v1/session/create", { Name: "ui-key <b>holder</b>", LockDelay: "0s" });
  context.after(() => api("PUT", `/v1/session/destroy/${ID}`));
  await api("PUT", `${kv("lock")}?acquire=${ID}`, "free");
  await page.getByRole("link", { name: "ui-key <b>holder</b>" }).waitFor();
  await save(page);
  const [entry] = await api("GET", kv("lock"));
  assert.equal(entry.Session, ID);
  await page.getByRole("link", { name: "ui-key <b>holder</b>" }).click();
  await page.getByRole("row", { name: ID }).waitFor();
  assert.equal(await page.getByRole("row").count(), 2);
});

test("saving changes no byte and no flag that the user did not change", async (context) => {
  const flags = "3304740253564472344";
  const binary = Buffer.from([0, 255, 254, 13, 10, 65]);
  await api("PUT", `${kv("bytes")}?flags=${flags}`, new Blob([binary]));
  const page = await openKey(context, "bytes");
  const value = page.getByLabel("Value");
  await waitForValue(value, binary.toString("base64"));
  assert.equal(await page.getByRole("radio", { name: "Text" }).isDisabled(), true);
  await waitForValue(page.getByLabel("Flags"), flags);
  const [download] = await Promise.all([
    page.waitForEvent("download"),
    page.getByRole("button", { name: "Download" }).click(),
  ]);
  assert.equal(download.suggestedFilename(), "bytes");
  assert.deepEqual(await readFile(await download.path()), binary);
  await page.getByLabel("Flags").fill("18446744073709551615");
  await save(page);
  assert.deepEqual(await read("bytes"), binary);
  assert.match(await (await fetch(`${new URL(page.url()).origin}${kv("bytes")}`)).text(), /18446744073709551615/);

  await value.fill("no base64!");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Invalid base64").waitFor();

  // Text fields know one kind of line ends only.
  const [chooser] = await Promise.all([
    page.waitForEvent("filechooser"),
    page.getByRole("button", { name: "Upload a file" }).click(),
  ]);
  const text = "\uFEFFGröße\r\n🗝️\r\n";
  await chooser.setFiles({ name: "a.txt", mimeType: "text/plain", buffer: Buffer.from(text) });
  await page.getByText("CRLF line endings").waitFor();
  await value.press("End");
  await value.press("Control+End");
  await value.pressSequentially("x\n");
  await save(page);
  assert.equal(String(await read("bytes")), `${text}x\r\n`);
  await api("PUT", kv("bytes"), "mixed\r\nline\nends");
  await page.waitForFunction(
    (wanted) => document.querySelector("textarea")?.value === wanted,
    btoa("mixed\r\nline\nends"),
  );
});

variant("JSON is checked before it is saved, and formatted without a change of its values", async (context) => {
  await api("PUT", kv("json"), '{"id":12345678901234567890,"list":[1.0,{}]}');
  const page = await openKey(context, "json");
  const value = page.getByLabel("Value");
  assert.equal(await page.getByRole("radio", { name: "JSON" }).isChecked(), true);
  await page.getByRole("button", { name: "Format" }).click();
  const formatted = '{\n  "id": 12345678901234567890,\n  "list": [\n    1.0,\n    {}\n  ]\n}';
  await page.waitForFunction((wanted) => document.querySelector("textarea")?.value === wanted, formatted);
  await value.fill('{\n  "a": 1,\n}');
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Line 3, column 1: expected a name in double quotes, found }").waitFor();
  await assertAccessible(page);
  assert.equal(await value.evaluate((element) => Reflect.get(element, "selectionStart")), 12);
  await page.getByRole("radio", { name: "Text" }).check();
  await save(page);
  assert.equal(String(await read("json")), '{\n  "a": 1,\n}');
});

variant("YAML and HCL are checked before they are saved, and lines have numbers", async (context) => {
  for (const { name, form, wrong, error, at, right } of [
    {
      name: "a.yaml",
      form: "YAML",
      wrong: "a: 🚀\nb: 2\na: 3",
      error: "Line 3, column 1: duplicate key",
      at: 11,
      right: "a: 1",
    },
    {
      name: "a.hcl",
      form: "HCL",
      wrong: "a {\n  b = c\n}",
      error: "Line 2, column 7: expected a value",
      at: 10,
      right: "a = 1",
    },
  ]) {
    await api("PUT", kv(name), "");
    const page = await openKey(context, name);
    const value = page.getByLabel("Value");
    assert.equal(await page.getByRole("radio", { name: form }).isChecked(), true);
    await value.fill(wrong);
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText(error).waitFor();
    await waitForCursor(value, at);
    assert.equal(await page.locator(".gutter div").textContent(), "1\n2\n3");
    assert.equal(String(await read(name)), "");

    const long = "#\n".repeat(200) + right;
    await value.fill(long);
    await page.getByRole("button", { name: "Validate" }).click();
    await page.getByText(`Valid ${form}.`).waitFor();
    await value.evaluate((area) => area.scrollTo(0, 500));
    await page.waitForFunction(() => document.querySelector(".gutter div")?.scrollTop === 500);
    await save(page);
    assert.equal(String(await read(name)), long);
  }
});

variant("a version that is stored during the syntax check is not overwritten", async (context) => {
  await api("PUT", kv("again.yaml"), "a: first");
  const page = await openKey(context, "again.yaml");
  await page.getByLabel("Value").fill("a: mine");
  await api("PUT", kv("again.yaml"), "a: seen");
  await page.getByRole("button", { name: "Compare" }).click();
  const check = await hold(page, /ui\/syntax/);
  await page.getByRole("button", { name: "Overwrite with my version" }).click();
  await api("PUT", kv("again.yaml"), "a: unseen");
  await page.getByRole("region", { name: "Differences" }).getByText("unseen").waitFor();
  check.release();
  await page.getByText(/Saved\.|changed this key again/).waitFor();
  assert.equal(String(await read("again.yaml")), "a: unseen");
});

variant("discarding during the syntax check stops the save", async (context) => {
  await api("PUT", kv("discard.yaml"), "a: first");
  const page = await openKey(context, "discard.yaml");
  /** @type {(string | null)[]} */
  const written = [];
  page.on("request", (request) => request.method() === "PUT" && written.push(request.url()));
  await page.getByLabel("Value").fill("a: discarded");
  const check = await hold(page, /ui\/syntax/);
  await page.getByRole("button", { name: "Save" }).click();
  await check.arrived;
  await page.getByRole("button", { name: "Discard changes" }).click();
  await waitForValue(page.getByLabel("Value"), "a: first");
  check.release();
  await page.getByLabel("Value").fill("a: kept");
  await save(page);
  assert.equal(String(await read("discard.yaml")), "a: kept");
  assert.equal(written.length, 1);
});

variant("a value is saved unchecked if the syntax check is unavailable", async (context) => {
  await api("PUT", kv("blocked.hcl"), "a = 1");
  const page = await open(context, `dc1/kv/${ROOT}blocked.hcl/edit`);
  await page.route(/ui\/syntax/, (route) => route.fulfill({ status: 403, body: "Endpoint is blocked" }));
  await page.getByLabel("Value").fill("a = 2");
  await page.getByRole("button", { name: "Validate" }).click();
  await page.getByText("The syntax was not checked: Endpoint is blocked").waitFor();
  await save(page);
  assert.equal(String(await read("blocked.hcl")), "a = 2");
});

variant("a value above the agent's limit is refused with the limit", async (context) => {
  await api("PUT", kv("large"), "small");
  const page = await openKey(context, "large");
  await page.getByLabel("Value").fill("x".repeat(524_289));
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText(/the agent accepts at most 512 KiB/).waitFor();
  assert.equal(String(await read("large")), "small");
  await page.getByLabel("Value").fill("x".repeat(524_288));
  await save(page);
  assert.equal((await read("large")).length, 524_288);
});

variant("leaving with unsaved changes asks first", async (context) => {
  await api("PUT", kv("leave"), "first");
  const page = await open(context, `dc1/kv/${ROOT}`);
  await page.getByRole("link", { name: "leave" }).click();
  const value = page.getByLabel("Value");
  await value.fill("typed");
  /** @type {string[]} */
  const asked = [];
  let leaves = false;
  page.on("dialog", (dialog) => {
    asked.push(dialog.type());
    return leaves ? dialog.accept() : dialog.dismiss();
  });
  await page.getByRole("link", { name: "Overview" }).click();
  await page.evaluate(() => history.back());
  await page.waitForFunction(() => location.pathname.endsWith("/leave/edit"));
  await page.getByRole("link", { name: "Skip to content" }).press("Enter");
  await waitForValue(value, "typed");
  assert.deepEqual(asked, ["confirm", "confirm"]);
  leaves = true;
  await page.getByRole("link", { name: "Overview" }).click();
  await page.getByRole("heading", { level: 1, name: "Overview" }).waitFor();
  await page.goBack();
  await waitForValue(value, "first");
});

variant("the cursor stays where the user types while the cluster has no leader", async (context) => {
  await api("PUT", kv("typing"), "");
  const page = await openKey(context, "typing");
  const value = page.getByLabel("Value");
  await value.pressSequentially("one ");
  await page.route("**/v1/status/leader*", (route) => route.fulfill({ json: "" }));
  const notice = page.getByText("the cluster has no leader");
  await notice.waitFor();
  await page.keyboard.type("two ");
  await page.unroute("**/v1/status/leader*");
  await notice.waitFor({ state: "detached" });
  await page.keyboard.type("three");
  await waitForValue(value, "one two three");
});
