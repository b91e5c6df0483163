import assert from "node:assert/strict";
import { test } from "node:test";
import { api, assertAccessible, open, variant, waitForValue } from "./browser.js";

/** Names that a page could take for markup, for parts of an address, or for more than one name. */
const HOSTILE = [
  "it <img src=x onerror=alert(1)> & \"'",
  "it ..%2F..?a=b#c",
  "it:a:b",
  "it größe 🙂",
  `it ${"long-".repeat(39)}`,
  "..",
];

const EXACT = "/v1/connect/intentions/exact";

/**
 * @param {string} source
 * @param {string} destination
 */
function exact(source, destination) {
  return `${EXACT}?${new URLSearchParams({ source, destination })}`;
}

/**
 * @param {string} source
 * @param {string} destination
 * @param {object} body
 */
function put(source, destination, body) {
  return api("PUT", exact(source, destination), body);
}

test("an intention is created, changed and deleted", async (context) => {
  const page = await open(context, "dc1/intentions");
  await page.getByRole("link", { name: "Create intention" }).click();
  await page
    .getByRole("textbox", { name: "Source" })
    .or(page.getByRole("combobox", { name: "Source" }))
    .fill("it-shop");
  await page.getByRole("combobox", { name: "Destination" }).fill("it-prices");
  await page.getByRole("radio", { name: "Deny" }).check();
  await assertAccessible(page);
  await page.getByRole("button", { name: "Create intention" }).click();

  await page.getByRole("heading", { level: 1, name: "it-shop → it-prices" }).waitFor();
  assert.match(page.url(), /\/ui\/dc1\/intentions\/it-shop%3Ait-prices$/);
  assert.equal((await api("GET", exact("it-shop", "it-prices"))).Action, "deny");

  await page.getByRole("radio", { name: "Allow" }).check();
  await page.getByRole("textbox", { name: "Description" }).fill("The shop shows prices");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the intention.").waitFor();
  const saved = await api("GET", exact("it-shop", "it-prices"));
  assert.deepEqual([saved.Action, saved.Description], ["allow", "The shop shows prices"]);

  await page.getByRole("button", { name: "Delete", exact: true }).click();
  await assertAccessible(page);
  await page.getByRole("button", { name: "Delete intention" }).click();
  await page.getByRole("heading", { level: 1, name: "Intentions" }).waitFor();
  const left = await api("GET", "/v1/connect/intentions");
  assert.deepEqual(
    left.filter((/** @type {any} */ one) => one.DestinationName === "it-prices"),
    [],
  );
  // The new page is not in the way back.
  assert.match(page.url(), /\/ui\/dc1\/intentions$/);
});

variant("permissions are made in a form", async (context) => {
  await api("PUT", "/v1/config", { Kind: "service-defaults", Name: "it-api", Protocol: "http" });
  await api("PUT", "/v1/config", {
    Kind: "jwt-provider",
    Name: "it-okta",
    JSONWebKeySet: { Local: { Filename: "/keys.json" } },
  });
  await put("it-web", "it-api", {
    Permissions: [{ Action: "allow", HTTP: { PathExact: "/first" }, JWT: { Providers: [{ Name: "it-okta" }] } }],
  });
  const page = await open(context, "dc1/intentions/it-web%3Ait-api");
  await page.getByRole("button", { name: "Add permission" }).click();
  const added = page.getByRole("group", { name: "permission 2" });
  await added.getByRole("radio", { name: "Deny" }).check();
  await added.getByRole("combobox", { name: "Path" }).selectOption("starts with");
  await added.getByRole("textbox", { name: "Compared with" }).fill("/admin");
  await added.getByRole("checkbox", { name: "POST" }).check();
  await added.getByRole("button", { name: "Add header" }).click();
  const header = added.getByRole("group", { name: "header 1" });
  await header.getByRole("textbox", { name: "Name" }).fill("x-team");
  await header.getByRole("combobox", { name: "Condition" }).selectOption("is");
  await header.getByRole("textbox", { name: "Compared with" }).fill("shop");
  await assertAccessible(page);
  await added.getByRole("button", { name: "Move up permission 2" }).click();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the intention.").waitFor();
  assert.deepEqual((await api("GET", exact("it-web", "it-api"))).Permissions, [
    {
      Action: "deny",
      HTTP: { PathPrefix: "/admin", Header: [{ Name: "x-team", Exact: "shop" }], Methods: ["POST"] },
    },
    { Action: "allow", HTTP: { PathExact: "/first" }, JWT: { Providers: [{ Name: "it-okta" }] } },
  ]);
});

variant("an error of the agent stands at its field, and has the focus", async (context) => {
  await api("PUT", "/v1/config", { Kind: "service-defaults", Name: "it-errors", Protocol: "http" });
  await put("it-web", "it-errors", {
    Permissions: [
      { Action: "allow", HTTP: { PathExact: "/a" } },
      { Action: "allow", HTTP: { PathExact: "/b" } },
    ],
  });
  const page = await open(context, "dc1/intentions/it-web%3Ait-errors", { expected: /status of 500/ });
  const path = page.getByRole("group", { name: "permission 2" }).getByRole("textbox", { name: "Compared with" });
  await path.fill("no slash");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("doesn't start with '/'").waitFor();
  await page.waitForFunction(() => document.activeElement?.getAttribute("aria-invalid") === "true");
  assert.equal(await path.evaluate((element) => element === document.activeElement), true);
  await assertAccessible(page);
});

variant("an intention that exists is not replaced by a new one", async (context) => {
  await put("it-old", "it-there", { Action: "deny" });
  const page = await open(context, "dc1/intentions/create?source=it-old&destination=it-there");
  await page.getByRole("button", { name: "Create intention" }).click();
  await page.getByText("An intention for these two services already exists.").waitFor();
  assert.equal((await api("GET", exact("it-old", "it-there"))).Action, "deny");
});

variant("the search is in the address, and finds words and expressions", async (context) => {
  await put("it-search-a", "it-search-b", { Action: "allow" });
  await put("it-search-b", "it-search-a", { Action: "deny" });
  const page = await open(context, "dc1/intentions");
  const rows = page.getByRole("row").filter({ hasText: "it-search" });
  await rows.nth(1).waitFor();
  await page.getByRole("searchbox").fill("IT-SEARCH deny");
  await rows.nth(1).waitFor({ state: "detached" });
  const shared = await open(context, page.url().split("/ui/")[1] ?? "");
  await shared.getByRole("row").filter({ hasText: "it-search" }).filter({ hasText: "deny" }).waitFor();
  assert.equal(await shared.getByRole("row").filter({ hasText: "it-search" }).count(), 1);

  await shared.getByRole("searchbox").fill('SourceName == "it-search-a"');
  await shared.getByRole("row").filter({ hasText: "it-search" }).filter({ hasText: "allow" }).waitFor();
  await shared.getByRole("row").filter({ hasText: "deny" }).first().waitFor({ state: "detached" });
});

variant("changes by others appear, and do not take away what is typed", async (context) => {
  await put("it-live", "it-typing", { Action: "allow", Description: "first" });
  const page = await open(context, "dc1/intentions/it-live%3Ait-typing");
  const description = page.getByRole("textbox", { name: "Description" });
  await waitForValue(description, "first");
  await put("it-live", "it-typing", { Action: "allow", Description: "second" });
  await waitForValue(description, "second");

  await description.fill("mine");
  await put("it-live", "it-typing", { Action: "deny", Description: "third" });
  await page.getByText("Someone else has changed this while you were editing it.").waitFor();
  await waitForValue(description, "mine");
  await assertAccessible(page);
  await page.getByRole("button", { name: "Save" }).click();
  await page.waitForFunction(() => document.activeElement?.textContent?.startsWith("Someone else has changed this"));
  assert.equal((await api("GET", exact("it-live", "it-typing"))).Description, "third");
  await page.getByRole("button", { name: "Keep my version" }).click();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the intention.").waitFor();
  const saved = await api("GET", exact("it-live", "it-typing"));
  assert.deepEqual([saved.Action, saved.Description], ["allow", "mine"]);
});

variant("the page says which intention decides for two services, and follows changes", async (context) => {
  await api("DELETE", exact("it-asks", "it-decides"));
  await put("*", "it-decides", { Action: "deny" });
  const page = await open(context, "dc1/intentions");
  await page.getByRole("combobox", { name: "May" }).fill("it-asks");
  await page.getByRole("combobox", { name: "connect to" }).fill("it-decides");
  await page.getByRole("button", { name: "Check" }).click();
  const answer = page.getByRole("form", { name: "Check a connection" }).getByRole("status");
  await answer.getByText("denied").waitFor();
  await answer.getByRole("link", { name: "all services → it-decides" }).waitFor();
  await put("it-asks", "it-decides", { Action: "allow" });
  await answer.getByText("allowed").waitFor();
  await answer.getByRole("link", { name: "it-asks → it-decides" }).waitFor();
  await assertAccessible(page);
  const shared = await open(context, page.url().split("/ui/")[1] ?? "");
  await shared.getByRole("link", { name: "it-asks → it-decides" }).waitFor();
});

variant("intentions that Kubernetes manages cannot be changed here", async (context) => {
  await api("PUT", "/v1/config", {
    Kind: "service-intentions",
    Name: "it-managed",
    Meta: { "external-source": "kubernetes" },
    Sources: [{ Name: "it-web", Action: "allow" }],
  });
  const page = await open(context, "dc1/intentions/it-web%3Ait-managed");
  await page.getByText("Kubernetes manages this intention.").waitFor();
  assert.equal(await page.getByRole("button").count(), 0);
  await assertAccessible(page);
});

variant("addresses of Consul's interface lead to the same intention", async (context) => {
  await put("it-a", "it-b", { Action: "allow" });
  const page = await open(context, "dc1/intentions/default:default:it-a:default:default:it-b");
  await page.getByRole("heading", { level: 1, name: "it-a → it-b" }).waitFor();
  await page.getByRole("radio", { name: "Allow" }).waitFor();
});

variant("names are only ever names", async (context) => {
  const page = await open(context, "dc1/intentions");
  for (const name of HOSTILE) {
    await put(name, "it-hostile", { Action: "allow" });
    await page.getByRole("searchbox").fill(`${name} it-hostile`);
    await page.getByRole("link", { name: `${name} to it-hostile`, exact: true }).click();
    await page.getByRole("heading", { level: 1, name: `${name} → it-hostile`, exact: true }).waitFor();
    await page.getByRole("radio", { name: "Deny" }).check();
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("Saved the intention.").waitFor();
    assert.equal((await api("GET", exact(name, "it-hostile"))).Action, "deny");
    await page.reload();
    await page.getByRole("heading", { level: 1, name: `${name} → it-hostile`, exact: true }).waitFor();
    await page.getByRole("link", { name: "Intentions" }).first().click();
    await page.getByRole("heading", { level: 1, name: "Intentions", exact: true }).waitFor();
  }
});

test("spaces around a typed name are dropped, so that a denial denies", async (context) => {
  const page = await open(context, "dc1/intentions/create");
  await page.getByLabel("Source").fill(" spaced-web ");
  await page.getByLabel("Destination").fill("spaced-db ");
  await page.getByLabel("Deny").check();
  await page.getByRole("button", { name: "Create intention" }).click();
  await page.getByText("Created the intention.").waitFor();
  context.after(() => api("DELETE", "/v1/config/service-intentions/spaced-db"));
  const { Allowed } = await api("GET", "/v1/connect/intentions/check?source=spaced-web&destination=spaced-db");
  assert.equal(Allowed, false);
});

test("a stored intention with spaces around a name is not shown as a denial, and can be deleted", async (context) => {
  // The agent refuses to store a new one, so the responses are made up.
  const stored = { SourceName: "web ", DestinationName: "db", Action: "deny", Precedence: 9 };
  const page = await open(context, "dc1/nodes");
  await page.route(/\/v1\/connect\/intentions\?/, (route) => route.fulfill({ json: [stored] }));
  await page.route(/\/v1\/connect\/intentions\/exact/, (route) =>
    route.fulfill({ json: route.request().method() === "GET" ? stored : true }),
  );
  await page.getByRole("link", { name: "Intentions", exact: true }).click();
  const row = page.getByRole("row").filter({ hasText: "no effect spaces around a name" });
  await row.waitFor();
  assert.doesNotMatch(await row.innerText(), /deny/);
  await row.getByRole("link").click();
  await page.getByText("This intention does not deny web → db").waitFor();
  await assertAccessible(page);
  await page.getByRole("button", { name: "Delete" }).click();
  const [deletion] = await Promise.all([
    page.waitForRequest((request) => request.method() === "DELETE"),
    page.getByRole("button", { name: "Delete intention" }).click(),
  ]);
  assert.equal(new URL(deletion.url()).searchParams.get("source"), "web ");
});
