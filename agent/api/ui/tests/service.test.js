import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { api, assertAccessible, open, variant } from "./browser.js";

const NODE = "service-test";
const MARKUP = "<b>no markup</b><script>alert(1)</script>";

/**
 * @param {object} service
 * @param {object[]} [checks]
 */
function register(service, checks = []) {
  return api("PUT", "/v1/catalog/register", { Node: NODE, Address: "192.0.2.3", Service: service, Checks: checks });
}

/**
 * @param {string} name
 * @param {string} destination
 * @param {string[]} upstreams
 */
function registerProxy(name, destination, upstreams) {
  const Upstreams = upstreams.map((DestinationName, at) => ({ DestinationName, LocalBindPort: 9_000 + at }));
  const proxy = { DestinationServiceName: destination, DestinationServiceID: `${destination}-1`, Upstreams };
  return register({ Kind: "connect-proxy", Service: name, Port: 21_000, Proxy: proxy });
}

before(async () => {
  const Output = `${MARKUP} refused\n${"at a line of a stack trace\n".repeat(50)}the end`;
  await register({ ID: "shop-1", Service: "shop", Port: 80, Tags: ["v1"], Meta: { team: MARKUP } }, [
    { CheckID: "shop-1", ServiceID: "shop-1", Name: "health page", Status: "critical", Output },
  ]);
  await register({ ID: "shop-2", Service: "shop", Port: 81, Tags: ["v1", "no dns"], Address: "2001:db8::1" }, [
    { CheckID: "shop-2", ServiceID: "shop-2", Name: "health page", Status: "passing", Output: "200 OK" },
  ]);
  await register({ ID: "stock-1", Service: "stock", Port: 80 });
  await register({ ID: "prices-1", Service: "prices", Port: 80 });
  await registerProxy("shop-proxy", "shop", ["stock", "prices"]);
  await registerProxy("stock-proxy", "stock", []);
  const Sources = [{ Name: "shop", Action: "deny", Description: "stock is being moved" }];
  await api("PUT", "/v1/config", { Kind: "service-intentions", Name: "stock", Sources });
});
after(async () => {
  await api("DELETE", "/v1/config/service-intentions/stock");
  await api("PUT", "/v1/catalog/deregister", { Node: NODE });
});

test("a failing instance shows what its checks answered, as text", async (context) => {
  const page = await open(context, "dc1/services/shop");
  const failing = page.getByRole("button", { name: "shop-1", exact: true });
  await failing.waitFor();
  assert.equal(await failing.getAttribute("aria-expanded"), "true");
  await page.getByText("the end").waitFor({ state: "hidden" });
  await page.getByText(`${MARKUP} refused`).first().click();
  await page.getByText("the end").waitFor();
  await page.getByRole("definition").filter({ hasText: MARKUP }).waitFor();
  await assertAccessible(page);

  await page.getByRole("button", { name: "shop-2", exact: true }).click();
  await page.getByText("200 OK").waitFor();
  await page.getByText("[2001:db8::1]:81").waitFor();
  await failing.click();
  await page.getByText("the end").waitFor({ state: "hidden" });
  await page.getByRole("link", { name: NODE }).first().click();
  await page.getByRole("heading", { level: 1, name: NODE }).waitFor();
});

variant("each check of an instance has a row of its own", async (context) => {
  const check = (/** @type {string} */ Status) => ({ CheckID: `rows-${Status}`, ServiceID: "rows", Name: "a", Status });
  await register({ Service: "rows" }, [check("passing"), check("critical")]);
  const page = await open(context, "dc1/services/rows");
  const first = await page.locator(".checks li").nth(0).boundingBox();
  const second = await page.locator(".checks li").nth(1).boundingBox();
  assert.ok(first && second && second.y >= first.y + first.height && second.x === first.x);
});

variant("an instance includes the checks of its sidecar proxy", async (context) => {
  await register({ ID: "cart-1", Service: "cart" });
  await registerProxy("cart-proxy", "cart", []);
  const page = await open(context, "dc1/services/cart");
  const row = page.getByRole("row").filter({ hasText: "cart-1" }).first();
  await row.getByText("no checks").waitFor();
  const check = { Node: NODE, CheckID: "listener", Name: "listener", ServiceID: "cart-proxy", Status: "critical" };
  await api("PUT", "/v1/catalog/register", { Node: NODE, Address: "192.0.2.3", Check: check });
  await row.getByText("critical").waitFor();
  await page.getByRole("listitem").filter({ hasText: "listener" }).getByRole("link", { name: "cart-proxy" }).waitFor();
});

variant("each part has the address that it has in Consul's interface", async (context) => {
  const page = await open(context, "dc1/services/shop/topology");
  const parts = page.getByRole("navigation", { name: "Sections of shop" });
  const current = parts.locator("[aria-current]");
  await current.filter({ hasText: "Topology" }).waitFor();
  await page.evaluate(() => Reflect.set(window, "mark", 1));

  await parts.getByRole("link", { name: "Tags" }).press("Enter");
  await page.getByText("v1.shop.service.consul").waitFor();
  assert.match(page.url(), /\/services\/shop\/tags$/);
  assert.equal(await page.evaluate(() => document.activeElement?.textContent), "Tags");
  assert.equal(await page.evaluate(() => Reflect.get(window, "mark")), 1);
  await page.getByRole("row").filter({ hasText: "no dns" }).getByText("none").waitFor();
  await assertAccessible(page);
  await page.goBack();
  await current.filter({ hasText: "Topology" }).waitFor();
  await page.goForward();
  await current.filter({ hasText: "Tags" }).waitFor();

  for (const [address, part] of [
    ["instances", "Instances"],
    ["routing", "Topology"],
    ["intentions", "Intentions"],
  ]) {
    await page.goto(page.url().replace(/[^/]*$/, address ?? ""));
    await current.filter({ hasText: part }).waitFor();
  }
});

variant("the address of an instance shows only that one", async (context) => {
  const page = await open(context, `dc1/services/shop/instances/${NODE}/shop-2/health-checks`);
  await page.getByText("200 OK").waitFor();
  assert.equal(await page.getByRole("button", { name: "shop-1" }).count(), 0);
  await page.getByRole("link", { name: "Show all" }).click();
  await page.getByRole("button", { name: "shop-1" }).waitFor();
});

test("topology shows upstreams and downstreams, and whether they may connect", async (context) => {
  const page = await open(context, "dc1/services/shop/topology");
  const upstreams = page.getByRole("table", { name: "Upstreams" }).getByRole("row");
  await upstreams.filter({ hasText: "stock" }).getByText("denied").waitFor();
  await upstreams.filter({ hasText: "prices" }).getByText("allowed").waitFor();
  await assertAccessible(page);
  const diagram = page.locator(".diagram");
  await diagram.locator("path.denied").waitFor({ state: "attached" });
  await diagram.getByText("stock").click();
  const downstreams = page.getByRole("table", { name: "Downstreams" }).getByRole("row");
  await downstreams.filter({ hasText: "shop" }).getByText("denied").waitFor();
  await page.getByRole("link", { name: "Intentions" }).last().click();
  await page.getByRole("row").filter({ hasText: "stock is being moved" }).getByText("denied").waitFor();
  await assertAccessible(page);
});

variant("a denied connection names the wildcard intention, and can be allowed from the diagram", async (context) => {
  await register({ ID: "till-1", Service: "till" });
  await register({ ID: "vault-1", Service: "vault" });
  await registerProxy("till-proxy", "till", ["vault"]);
  const entry = { Kind: "service-intentions", Name: "vault" };
  context.after(() => api("DELETE", "/v1/config/service-intentions/vault"));
  const page = await open(context, "dc1/services/till/topology");
  const box = page.locator(".diagram .box").filter({ hasText: "vault" });
  await box.getByText("allowed by default").waitFor();
  await api("PUT", "/v1/config", { ...entry, Sources: [{ Name: "*", Action: "deny" }] });
  await box.getByText("denied by wildcard intention").waitFor();
  await box.getByText("Allow", { exact: true }).click();
  await page.getByRole("button", { name: "Allow connection" }).click();
  await box.getByText("allowed by intention").waitFor();
  const { Sources } = await api("GET", "/v1/config/service-intentions/vault");
  assert.deepEqual(
    Sources.map((/** @type {any} */ one) => `${one.Name} ${one.Action}`),
    ["till allow", "* deny"],
  );

  // With the keyboard, from the table. The intention keeps its description.
  await api("PUT", "/v1/config", { ...entry, Sources: [{ Name: "till", Action: "deny", Description: "kept" }] });
  await page.reload();
  await page.getByRole("button", { name: "Allow till to connect to vault" }).press("Enter");
  await page.getByRole("button", { name: "Allow connection" }).click();
  await box.getByText("allowed by intention").waitFor();
  assert.equal((await api("GET", "/v1/config/service-intentions/vault")).Sources[0].Description, "kept");
});

variant("a connection is not allowed over L7 permissions or another program's intentions", async (context) => {
  await register({ ID: "kiosk-1", Service: "kiosk" });
  await register({ ID: "ledger-1", Service: "ledger" });
  await register({ ID: "safe-1", Service: "safe" });
  await registerProxy("kiosk-proxy", "kiosk", ["ledger", "safe"]);
  await api("PUT", "/v1/config", { Kind: "service-defaults", Name: "ledger", Protocol: "http" });
  context.after(async () => {
    await api("DELETE", "/v1/config/service-intentions/ledger");
    await api("DELETE", "/v1/config/service-intentions/safe");
    await api("DELETE", "/v1/config/service-defaults/ledger");
  });
  const entry = { Kind: "service-intentions", Name: "ledger", Sources: [{ Name: "*", Action: "deny" }] };
  const Meta = { "external-source": "kubernetes" };
  await api("PUT", "/v1/config", { ...entry, Name: "safe", Meta });
  await api("PUT", "/v1/config", entry);
  const page = await open(context, "dc1/services/kiosk/topology");
  await page.getByRole("button", { name: "Allow kiosk to connect to ledger" }).press("Enter");
  assert.equal(await page.getByRole("button", { name: "Allow kiosk to connect to safe" }).count(), 0);

  const Permissions = [{ Action: "allow", HTTP: { PathPrefix: "/public" } }];
  for (const [change, error] of /** @type {const} */ ([
    [{ Meta }, "Kubernetes manages the intentions for ledger"],
    [{ Sources: [{ Name: "*", Permissions }] }, "L7 permissions now apply"],
    [{ Meta, Sources: [{ Name: "other", Action: "allow" }] }, "Kubernetes manages the intentions for ledger"],
  ])) {
    await api("PUT", "/v1/config", { ...entry, ...change });
    await page.getByRole("button", { name: "Allow connection" }).click();
    await page.getByText(error).or(page.getByText("may now connect")).waitFor();
    assert.equal((await api("GET", "/v1/config/service-intentions/ledger")).Sources.length, 1);
  }
});

variant("the tables can replace the diagram on a wide screen", async (context) => {
  const page = await open(context, "dc1/services/shop/topology");
  const width = async () => (await page.locator(".diagram-tables").boundingBox())?.width ?? 0;
  assert.equal(await width(), 1);
  await page.getByRole("checkbox", { name: "Show as table" }).check();
  await page.locator(".diagram").waitFor({ state: "hidden" });
  assert.ok((await width()) > 500);
  await assertAccessible(page);
});

variant("topology shows where requests are routed", async (context) => {
  const protocol = { Kind: "service-defaults", Name: "prices", Protocol: "http" };
  const splitter = { Kind: "service-splitter", Name: "prices" };
  const router = { Kind: "service-router", Name: "prices" };
  await api("PUT", "/v1/config", protocol);
  await api("PUT", "/v1/config", { Kind: "service-defaults", Name: "old-prices", Protocol: "http" });
  await api("PUT", "/v1/config", { ...splitter, Splits: [{ Weight: 75 }, { Weight: 25, Service: "old-prices" }] });
  const Match = { HTTP: { PathPrefix: "/old", Header: [{ Name: "x-test", Present: true }], Methods: ["GET"] } };
  await api("PUT", "/v1/config", { ...router, Routes: [{ Match, Destination: { Service: "old-prices" } }] });
  context.after(async () => {
    await api("DELETE", "/v1/config/service-router/prices");
    await api("DELETE", "/v1/config/service-splitter/prices");
    await api("DELETE", "/v1/config/service-defaults/prices");
    await api("DELETE", "/v1/config/service-defaults/old-prices");
  });
  const page = await open(context, "dc1/services/prices/routing");
  const routes = page.getByRole("table", { name: "Routes" }).getByRole("row");
  const first = routes.filter({ hasText: "path starts with /old, header x-test is present, method GET" });
  await first.getByRole("link", { name: "old-prices" }).waitFor();
  await routes
    .filter({ hasText: "all other requests" })
    .filter({ hasText: "75% prices" })
    .getByText("25% old-prices")
    .waitFor();
  const shares = page.locator(".diagram .column").filter({ hasText: "Splits" }).locator(".box");
  assert.deepEqual(await shares.allTextContents(), ["100%", "75%", "25%"]);
  await api("PUT", "/v1/config", { ...splitter, Splits: [{ Weight: 60 }, { Weight: 40, Service: "old-prices" }] });
  await shares.getByText("60%").waitFor();
});

variant("a gateway shows the services behind it", async (context) => {
  await register({ Kind: "terminating-gateway", Service: "shop-gateway", Port: 8_443 });
  const entry = { Kind: "terminating-gateway", Name: "shop-gateway", Services: [{ Name: "prices" }] };
  await api("PUT", "/v1/config", entry);
  context.after(() => api("DELETE", "/v1/config/terminating-gateway/shop-gateway"));
  const page = await open(context, "dc1/services/shop-gateway");
  await page.getByText("terminating gateway").waitFor();
  await page.getByRole("navigation", { name: "Sections of" }).getByRole("link", { name: "Services" }).click();
  await page.getByRole("table").getByRole("link", { name: "prices" }).waitFor();
});

variant("the DNS name can be copied", async (context) => {
  const page = await open(context, "dc1/services/shop", { permissions: ["clipboard-read", "clipboard-write"] });
  await page.getByRole("button", { name: "Copy shop.service.consul" }).click();
  await page.getByText("Copied.").waitFor();
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "shop.service.consul");
});

variant("the dashboard link contains the encoded name", async (context) => {
  const name = "shop & <more>";
  await register({ Service: name });
  const service = "https://dashboard.test/d?s={{Service.Name}}&n={{Service.Namespace}}&dc={{ Datacenter }}";
  const config = { UIConfig: { dashboard_url_templates: { service } } };
  const page = await open(context, `dc1/services/${encodeURIComponent(name)}`, { config });
  const link = page.getByRole("link", { name: "Dashboard" });
  assert.equal(await link.getAttribute("href"), "https://dashboard.test/d?s=shop%20%26%20%3Cmore%3E&n=&dc=dc1");
});

variant("a dashboard that is no web page is not offered", async (context) => {
  const config = { UIConfig: { dashboard_url_templates: { service: "javascript:alert('{{Service.Name}}')" } } };
  const page = await open(context, "dc1/services/shop", { config });
  await page.getByRole("button", { name: "shop-1" }).waitFor();
  assert.equal(await page.getByRole("link", { name: "Dashboard" }).count(), 0);
});

variant("a service that is deregistered while it is shown is gone", async (context) => {
  await register({ Service: "short-lived" });
  const page = await open(context, "dc1/services/short-lived");
  await page.getByRole("button", { name: "short-lived", exact: true }).waitFor();
  await api("PUT", "/v1/catalog/deregister", { Node: NODE, ServiceID: "short-lived" });
  await page.getByText("No instance of short-lived is registered.").waitFor();
});
