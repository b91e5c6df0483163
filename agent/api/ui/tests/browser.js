/**
 * A browser for the tests, and the API of the cluster that they look at.
 *
 * `SERVERS` names the servers' HTTP addresses, such as `http://127.0.0.1:8500 http://127.0.0.2:8500`. With ACLs, `TOKEN` is
 * a management token.
 */

import assert from "node:assert/strict";
import { accessSync, constants, readFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { after, before, test as nodeTest } from "node:test";
import { chromium } from "playwright-core";

/** The minified build, which a page loads faster. */
const AXE_SOURCE = readFileSync(new URL(import.meta.resolve("axe-core/axe.min.js")), "utf8");

/** Only these rules can be broken by the page; the others are about sites with several pages. */
const AXE = {
  runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"],
  // Describing what is right takes as long as finding what is wrong.
  resultTypes: ["violations"],
};

/** Chromium asks other hosts for updates and the like without these. */
const QUIET = [
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-quic",
  "--disable-sync",
  "--no-first-run",
];

/** Only ends a hang. */
const HANG_MS = 120_000;

export const servers = (process.env.SERVERS ?? "").split(" ").filter(Boolean);
assert.ok(servers[0], "SERVERS names no address");

/** The secret of a token that may do everything. */
export const management = process.env.TOKEN ?? "";

/**
 * A test that is not the main path through its page. `make test-e2e` leaves these out, by setting `MAIN_PATHS`.
 * @param {string} name
 * @param {(test: import("node:test").TestContext) => Promise<void> | void} body
 */
export function variant(name, body) {
  return nodeTest(name, { skip: process.env.MAIN_PATHS ? "make test-all" : false }, body);
}

/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  browser = await chromium.launch({ executablePath: executable(), args: QUIET });
});
after(() => browser.close());

/**
 * The browser that is installed: playwright-core brings none. The shell is preferred: without windows to draw, it needs half
 * the time.
 */
function executable() {
  const names = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];
  const folders = (process.env.PATH ?? "").split(delimiter);
  const candidates = folders.flatMap((folder) => names.map((name) => join(folder, name)));
  const found = [process.env.CHROMIUM, ...candidates].find((file) => file && isExecutable(file));
  assert.ok(found, "Chromium is missing: install it, or set CHROMIUM to its path");
  return found;
}

/** @param {string} file */
function isExecutable(file) {
  try {
    accessSync(file, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

/**
 * Opens a page of the interface in a browser profile of its own, and fails the test if the page logs an error, such as a
 * violation of its security policy.
 * @param {import("node:test").TestContext} test
 * @param {string} path Below the content path, such as `dc1/services`.
 * @param {import("playwright-core").BrowserContextOptions & {server?: string, expected?: RegExp, config?: object, token?: string}} [options]
 *   `expected` are messages on the console that are part of the test; `config` replaces settings that the agent writes
 *   into the page. With a `token`, the page is logged in.
 */
export async function open(
  test,
  path,
  { server = servers[0], expected = /status of 40[34]/, config, token, ...options } = {},
) {
  const context = await browser.newContext({ reducedMotion: "reduce", ...options });
  context.setDefaultTimeout(HANG_MS);
  if (token) {
    const saved = JSON.stringify({ secret: token });
    await context.addInitScript((value) => sessionStorage.setItem("consul-token", value), saved);
  }
  const page = await context.newPage();
  /** @type {string[]} */
  const errors = [];
  page.on("pageerror", (error) => errors.push(error.message));
  page.on("console", (message) => {
    if (message.type() === "error" && !expected.test(message.text())) {
      errors.push(message.text());
    }
  });
  page.on("response", (response) => {
    // The interface must send nothing that the agent ignores.
    const ignored = response.headers()["x-consul-query-warning"];
    if (ignored && !expected.test(ignored)) {
      errors.push(`${response.request().method()} ${response.url()}: ${ignored}`);
    }
  });
  test.after(async () => {
    await context.close();
    assert.deepEqual(errors, []);
  });
  if (config) {
    await configure(page, config);
  }
  await page.goto(`${server}/ui/${path}`);
  return page;
}

/** On the console: the API refuses values with 500 too, as Consul does. */
const REFUSED = /status of (4\d\d|500)/;

/**
 * Opens a page and logs in, as a user does. The page is open when this returns.
 * @param {import("node:test").TestContext} test
 * @param {string} path
 * @param {string} [secret]
 * @param {Parameters<typeof open>[2]} [options]
 */
export async function openLoggedIn(test, path, secret = management, options = {}) {
  const page = await open(test, `dc1/login?from=${encodeURIComponent(`/ui/${path}`)}`, {
    expected: REFUSED,
    ...options,
  });
  await logIn(page, secret);
  await page.waitForURL(
    (url) => url.pathname + url.search === new URL(`/ui/${path}`, url).href.slice(url.origin.length),
  );
  return page;
}

/**
 * Fills in the login form that is open.
 * @param {import("playwright-core").Page} page
 * @param {string} secret
 */
export async function logIn(page, secret) {
  await page.getByLabel("Token", { exact: true }).fill(secret);
  await page.locator("form.login").getByRole("button", { name: "Log in" }).click();
}

/**
 * @param {import("playwright-core").Page} page
 * @param {object} config
 */
async function configure(page, config) {
  await page.route(/\/ui\//, async (route) => {
    if (route.request().resourceType() !== "document") {
      return route.fallback();
    }
    const response = await route.fetch();
    const whole = await response.text();
    const body = whole.replace(/(?<=data-consul-ui-config>).*?(?=<\/script>)/s, (json) =>
      JSON.stringify({ ...JSON.parse(json), ...config }).replaceAll("<", "\\u003c"),
    );
    assert.notEqual(body, whole);
    return route.fulfill({ response, body });
  });
}

/**
 * Fails if the page as it is now is hard to use with a keyboard or a screen reader.
 * @param {import("playwright-core").Page} page
 */
export async function assertAccessible(page) {
  if (!(await page.evaluate(() => "axe" in window))) {
    await page.evaluate(AXE_SOURCE);
  }
  const violations = await page.evaluate(
    async (options) => (await Reflect.get(window, "axe").run(document, options)).violations,
    AXE,
  );
  const found = violations.map((/** @type {import("axe-core").Result} */ { id, help, nodes }) => ({
    id,
    help,
    places: nodes.map((node) => node.html),
  }));
  assert.deepEqual(found, []);
}

/**
 * Waits until an input has this value.
 * @param {import("playwright-core").Locator} input
 * @param {string} value
 */
export function waitForValue(input, value) {
  return waitForProperty(input, "value", value);
}

/**
 * Waits until the cursor is at this position of a text. It moves after the error is shown.
 * @param {import("playwright-core").Locator} input
 * @param {number} position
 */
export function waitForCursor(input, position) {
  return waitForProperty(input, "selectionStart", position);
}

/**
 * @param {import("playwright-core").Locator} locator
 * @param {string} name
 * @param {string | number} value
 */
async function waitForProperty(locator, name, value) {
  const element = await locator.elementHandle();
  await locator
    .page()
    .waitForFunction((one) => Reflect.get(one.element ?? {}, one.name) === one.value, { element, name, value });
}

/**
 * Holds back the page's requests to some URLs until `release` is called.
 * @param {import("playwright-core").Page} page
 * @param {RegExp} url
 */
export async function hold(page, url) {
  let release = () => {};
  let arrive = () => {};
  const released = new Promise((resolve) => {
    release = () => resolve(undefined);
  });
  const arrived = new Promise((resolve) => {
    arrive = () => resolve(undefined);
  });
  await page.route(url, async (route) => {
    arrive();
    await released;
    await route.continue();
  });
  return { arrived, release };
}

/**
 * A request to the API, for what a test needs before it looks.
 * @param {"GET" | "PUT" | "POST" | "DELETE"} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {{token?: string, server?: string}} [options]
 */
export async function api(method, path, body, { token, server = servers[0] } = {}) {
  const response = await fetch(server + path, {
    method,
    headers: token ? { "X-Consul-Token": token } : {},
    body: body === undefined || typeof body === "string" || body instanceof Blob ? body : JSON.stringify(body),
  });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${path}: ${response.status} ${text}`);
  return response.headers.get("Content-Type")?.startsWith("application/json") ? JSON.parse(text) : text;
}
