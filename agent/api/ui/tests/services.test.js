import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { api, assertAccessible, open, variant, waitForValue } from "./browser.js";

const NODE = "services-test";

/**
 * @param {string} name
 * @param {"passing" | "warning" | "critical"} status
 * @param {{ID?: string} & Record<string, unknown>} [service]
 */
function register(name, status, service = {}) {
  const id = service.ID ?? name;
  return api("PUT", "/v1/catalog/register", {
    Node: NODE,
    Address: "192.0.2.1",
    Service: { Service: name, ...service },
    Check: { CheckID: id, Name: "http", ServiceID: id, Status: status },
  });
}

before(async () => {
  await register("listed-a", "passing", { Tags: ["listed-blue"], Meta: { team: "listed" } });
  await register("listed-b", "warning", { Tags: ["listed-green"] });
  await register("listed-c", "critical", { Meta: { team: "listed" } });
});
after(() => api("PUT", "/v1/catalog/deregister", { Node: NODE }));

/** @param {import("playwright-core").Page} page */
function names(page) {
  return page.locator("tbody th").allInnerTexts();
}

/**
 * Waits until these services are listed, in this order.
 * @param {import("playwright-core").Page} page
 * @param {string[]} expected
 */
function listed(page, expected) {
  return page.waitForFunction((expected) => {
    const names = [...document.querySelectorAll("tbody th")].map((cell) => cell.textContent);
    return JSON.stringify(names) === expected;
  }, JSON.stringify(expected));
}

test("services that need attention come first, and any order can be shared", async (context) => {
  const page = await open(context, "dc1/services?filter=listed-");
  await listed(page, ["listed-c", "listed-b", "listed-a"]);
  await assertAccessible(page);
  await page.getByRole("button", { name: "Name" }).click();
  await listed(page, ["listed-a", "listed-b", "listed-c"]);
  await page.reload();
  await listed(page, ["listed-a", "listed-b", "listed-c"]);
  await page.getByRole("button", { name: "critical 1" }).click();
  await listed(page, ["listed-c"]);
  assert.match(page.url(), /status=critical/);
});

variant(
  "search takes names, tags and expressions, and shows what the agent answers to a wrong one",
  async (context) => {
    const page = await open(context, "dc1/services", { expected: /status of 500/ });
    const search = page.getByRole("searchbox");
    await search.fill("listed green");
    await listed(page, ["listed-b"]);
    await search.fill('Service.Meta.team == "listed"');
    await listed(page, ["listed-c", "listed-a"]);
    await search.fill('Service.Team == "listed"');
    await page.getByText('Selector "Service.Team" is not valid').waitFor();
    assert.equal(await search.getAttribute("aria-invalid"), "true");
    await assertAccessible(page);
    await search.fill('"listed-blue" in Service.Tags');
    await listed(page, ["listed-a"]);
    assert.equal(await search.getAttribute("aria-invalid"), null);
    await page.reload();
    await listed(page, ["listed-a"]);
  },
);

variant("a filter selects services, and never changes their health", async (context) => {
  await register("whole", "passing", { Tags: ["v2"] });
  await register("whole", "passing", { ID: "whole-2" });
  const proxy = { DestinationServiceName: "whole", DestinationServiceID: "whole" };
  await register("whole-proxy", "critical", { Kind: "connect-proxy", Port: 1, Proxy: proxy });
  const manual = readFileSync(process.env.MANUAL ?? "../../../docs/start/web-interface.md", "utf8");
  const example = /`([^`]* contains "v2")`/.exec(manual)?.[1];
  assert.ok(example);
  const page = await open(context, `dc1/services?search=${encodeURIComponent(example)}`);
  const row = page.getByRole("row").filter({ hasText: "whole" });
  await row.filter({ hasText: "critical" }).getByText("1 of 2").waitFor();
  assert.equal(await page.getByText("listed-a").count(), 0);
});

variant("services show healthy instances and maintenance, and are filtered by kind and source", async (context) => {
  const Meta = { "external-source": "nomad" };
  await register("sorted-a", "passing", { Meta });
  await register("sorted-b", "critical", { Kind: "mesh-gateway", Port: 1 });
  await register("sorted-a", "passing", { ID: "sorted-a2", Meta });
  const Check = { CheckID: "_service_maintenance:sorted-a2", Name: "m", ServiceID: "sorted-a2", Status: "critical" };
  await api("PUT", "/v1/catalog/register", { Node: NODE, Address: "192.0.2.1", Check });
  const page = await open(context, "dc1/services?search=sorted-");
  await listed(page, ["sorted-b", "sorted-a"]);
  await page.getByRole("cell", { name: "0 of 1", exact: true }).waitFor();
  await page.getByRole("cell", { name: "1 of 2 1 in maintenance" }).waitFor();
  await page.getByLabel("Kind").selectOption("mesh gateway");
  await listed(page, ["sorted-b"]);
  await page.getByLabel("Kind").selectOption("All kinds");
  await page.getByLabel("Source").selectOption("Nomad");
  await listed(page, ["sorted-a"]);
  await page.reload();
  await listed(page, ["sorted-a"]);
});

variant("a change appears while somebody types, and what is typed stays", async (context) => {
  await register("typed-service", "passing");
  const page = await open(context, "dc1/services");
  const search = page.getByRole("searchbox");
  await search.pressSequentially("typed-");
  const row = page.getByRole("row").filter({ hasText: "typed-service" });
  await row.getByText("passing").waitFor();
  await register("typed-service", "critical");
  await row.getByText("critical").waitFor();
  await search.pressSequentially("service");
  await waitForValue(search, "typed-service");
  await listed(page, ["typed-service"]);
});

variant("every name leads to its service", async (context) => {
  const odd = ["<img src=x onerror=alert(1)>", "a/b", "a%2Fb", "a b?c#d", "Grüße 🚀", "x".repeat(200)].map(
    (text) => `odd ${text}`,
  );
  for (const name of odd) {
    await register(name, "passing");
  }
  const page = await open(context, "dc1/services?search=odd&sort=Name:asc");
  await listed(page, odd.toSorted(new Intl.Collator("en", { numeric: true }).compare));
  await assertAccessible(page);
  for (const name of odd) {
    await page.getByRole("link", { name, exact: true }).click();
    await page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
    await page.getByRole("button", { name, exact: true }).waitFor();
    await page.goBack();
  }
});

variant("on a phone nothing is wider than the window, and any column sorts", async (context) => {
  await register(`phone ${"x".repeat(200)}`, "passing", { Tags: ["y".repeat(200)] });
  await register("phone a", "warning");
  const phone = { viewport: { width: 390, height: 800 }, colorScheme: /** @type {const} */ ("dark") };
  const page = await open(context, "dc1/services?search=phone&sort=Name:asc", phone);
  await page.getByText("yyy").waitFor();
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
  await assertAccessible(page);
  await page.getByRole("button", { name: "Status", exact: true }).click();
  await listed(page, ["phone a", `phone ${"x".repeat(200)}`]);
  await page.getByRole("link", { name: "xxx" }).click();
  await page.getByRole("button", { name: "xxx", expanded: false }).click();
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
  await assertAccessible(page);
});

variant("a name that browsers resolve is explained", async (context) => {
  await register("..", "passing");
  const page = await open(context, "dc1/services");
  await page.getByRole("link", { name: "..", exact: true }).click();
  await page.getByText('A browser cannot request the name "..".').waitFor();
});

variant("five thousand services fill only as much of the page as somebody looks at", async (context) => {
  const nodes = Array.from({ length: 50 }, (_, at) => `many-services-${at}`);
  const all = Array.from({ length: 5_000 }, (_, at) => `many-${at}`);
  context.after(() => Promise.all(nodes.map((Node) => api("PUT", "/v1/catalog/deregister", { Node }))));
  for (const [at, Node] of nodes.entries()) {
    await api("PUT", "/v1/catalog/register", { Node, Address: "192.0.2.2" });
    const own = all.slice(at * 100, (at + 1) * 100).map((Service) => {
      return { Service: { Verb: "set", Node, Service: { ID: Service, Service } } };
    });
    // A transaction has at most 64 operations.
    await api("PUT", "/v1/txn", own.slice(0, 50));
    await api("PUT", "/v1/txn", own.slice(50));
  }
  const page = await open(context, "dc1/services?search=many-");
  await page.getByRole("button", { name: "all 5,000" }).waitFor();
  assert.equal((await names(page)).length, 200);
  await page.getByRole("button", { name: "Show more" }).scrollIntoViewIfNeeded();
  await page.locator("tbody tr").nth(201).waitFor();
  assert.ok((await names(page)).length <= 1_000);
  await page.getByRole("searchbox").fill("many-4999");
  await listed(page, ["many-4999"]);
});
