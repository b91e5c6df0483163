import assert from "node:assert/strict";
import { before, test } from "node:test";
import { api, assertAccessible, open, variant } from "./browser.js";

const token = process.env.TOKEN;

/** Tokens for the services `ca-own` and `ca-other`, with different rights. */
const secrets = { writer: "", reader: "" };

const READ = 'service_prefix "ca-" { policy = "read" } query_prefix "ca-" { policy = "read" }';
const WRITE = `service "ca-own" { policy = "write" intentions = "write" } query "ca-own" { policy = "write" } ${READ}`;

before(async () => {
  for (const name of ["ca-own", "ca-other"]) {
    const service = { Node: "ca-node", Address: "127.0.0.1", Service: { Service: name } };
    await api("PUT", "/v1/catalog/register", service, { token });
    await api("PUT", "/v1/config", { Kind: "service-defaults", Name: name, Protocol: "http" }, { token });
    const exact = `/v1/connect/intentions/exact?source=ca-web&destination=${name}`;
    await api("PUT", exact, { Action: "allow" }, { token });
  }
  secrets.reader = await newToken("reader", READ);
  secrets.writer = await newToken("writer", WRITE);
});

/**
 * @param {string} name
 * @param {string} Rules
 * @returns {Promise<string>}
 */
async function newToken(name, Rules) {
  const policy = { Name: `ca-${name}-${crypto.randomUUID()}`, Rules };
  await api("PUT", "/v1/acl/policy", policy, { token });
  return (await api("PUT", "/v1/acl/token", { Policies: [{ Name: policy.Name }] }, { token })).SecretID;
}

/**
 * @param {string} name
 * @returns {Promise<string>}
 */
async function queryId(name) {
  const known = await api("GET", "/v1/query", undefined, { token });
  const query = known.find((/** @type {{Name: string}} */ one) => one.Name === name);
  return query?.ID ?? (await api("POST", "/v1/query", { Name: name, Service: { Service: name } }, { token })).ID;
}

/**
 * Follows the requests of a page, to know when it has shown all that it will show.
 * @param {import("playwright-core").Page} page
 * @returns {() => Promise<void>} Waits until nothing is asked but blocking queries.
 */
function follow(page) {
  /** @type {Set<import("playwright-core").Request>} */
  const open = new Set();
  page.on("request", (request) => request.url().includes("index=") || open.add(request));
  page.on("requestfinished", (request) => open.delete(request));
  page.on("requestfailed", (request) => open.delete(request));
  return async () => {
    do {
      // An answer may lead to another request, or to a change in the next frame.
      await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
    } while (open.size > 0);
  };
}

test("a token for one service may change that one, and only read the others", async (context) => {
  const [own, other] = [await queryId("ca-own"), await queryId("ca-other")];
  for (const [mine, theirs] of [
    ["intentions/ca-web:ca-own", "intentions/ca-web:ca-other"],
    ["config/service-defaults/ca-own", "config/service-defaults/ca-other"],
    [`queries/${own}`, `queries/${other}`],
  ]) {
    const page = await open(context, `dc1/${mine}`, { token: secrets.writer });
    await page.getByRole("button", { name: "Save" }).waitFor();
    await page.getByRole("button", { name: "Delete", exact: true }).waitFor();

    const quiet = follow(page);
    await page.goto(page.url().replace(/\/ui\/.*/, `/ui/dc1/${theirs}`));
    await page.locator("pre, dd").first().waitFor();
    await quiet();
    assert.equal(await page.getByRole("button", { name: /Save|Delete/ }).count(), 0);
    await assertAccessible(page);
  }
});

variant("only kinds of config entries that the token may write are offered", async (context) => {
  const page = await open(context, "dc1/config", { token: secrets.writer });
  await page.getByRole("link", { name: "Create config entry" }).click();
  await page.getByRole("link", { name: "service-defaults" }).waitFor();
  await page.getByRole("link", { name: "service-intentions" }).waitFor();
  for (const kind of ["proxy-defaults", "ingress-gateway", "control-plane-request-limit"]) {
    assert.equal(await page.getByRole("link", { name: kind }).count(), 0, kind);
  }
});

variant("a token that may only read is offered nothing to create", async (context) => {
  const page = await open(context, "dc1/intentions", { token: secrets.reader });
  const quiet = follow(page);
  for (const [address, row] of [
    ["intentions", "ca-web"],
    ["config", "ca-own"],
    ["queries", "Name"],
  ]) {
    await page.goto(page.url().replace(/\/ui\/.*/, `/ui/dc1/${address}`));
    await page.getByRole("row").filter({ hasText: row }).first().waitFor();
    await quiet();
    assert.equal(await page.getByRole("link", { name: /^Create/ }).count(), 0, address);
  }
});

variant("a token that may not ask about a service is not told that it is closed", async (context) => {
  const secret = await newToken("blind", 'service "ca-web" { policy = "read" }');
  const page = await open(context, "dc1/intentions?source=ca-web&destination=ca-own", { token: secret });
  await page.getByText("Your token lacks a permission that this requires.").waitFor();
});
