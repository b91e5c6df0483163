import assert from "node:assert/strict";
import { test } from "node:test";
import { api, assertAccessible, open, variant } from "./browser.js";

const token = process.env.TOKEN;
const NODE = "catalog-acl-test";

test("lists say that there may be more than the token may see", async (context) => {
  const rules = `node "${NODE}" { policy = "read" } service "${NODE}" { policy = "read" }`;
  const policy = await api("PUT", "/v1/acl/policy", { Name: NODE, Rules: rules }, { token });
  const weak = await api("PUT", "/v1/acl/token", { Policies: [{ ID: policy.ID }] }, { token });
  await api(
    "PUT",
    "/v1/catalog/register",
    { Node: NODE, Address: "192.0.2.30", Service: { Service: NODE } },
    { token },
  );
  context.after(async () => {
    await api("PUT", "/v1/catalog/deregister", { Node: NODE }, { token });
    await api("DELETE", `/v1/acl/token/${weak.AccessorID}`, undefined, { token });
    await api("DELETE", `/v1/acl/policy/${policy.ID}`, undefined, { token });
  });

  const page = await open(context, "dc1/services");
  await page.getByText("You are not logged in, so services may be hidden.").waitFor();
  await assertAccessible(page);
  const text = JSON.stringify({ secret: weak.SecretID });
  await page.evaluate((text) => sessionStorage.setItem("consul-token", text), text);
  await page.reload();
  await page
    .getByText("Some services are hidden from your token. Viewing them requires service:read and node:read.")
    .waitFor();
  await page.getByRole("link", { name: NODE }).click();
  await page.getByRole("link", { name: NODE }).click();
  await page.getByRole("heading", { level: 1, name: NODE }).waitFor();
  await page.getByRole("link", { name: "Nodes" }).first().click();
  await page.getByText("Some nodes are hidden from your token. Viewing them requires node:read.").waitFor();
});

/**
 * The secret of a new token with these rules.
 * @param {import("node:test").TestContext} context
 * @param {string} Name
 * @param {string} Rules
 * @returns {Promise<string>}
 */
async function limited(context, Name, Rules) {
  const policy = await api("PUT", "/v1/acl/policy", { Name, Rules }, { token });
  const made = await api("PUT", "/v1/acl/token", { Policies: [{ ID: policy.ID }] }, { token });
  context.after(async () => {
    await api("DELETE", `/v1/acl/token/${made.AccessorID}`, undefined, { token });
    await api("DELETE", `/v1/acl/policy/${policy.ID}`, undefined, { token });
  });
  return made.SecretID;
}

variant("a limited token lands on the services, and is told which permission it lacks", async (context) => {
  const Node = `${NODE}-limited`;
  await api(
    "PUT",
    "/v1/catalog/register",
    { Node, Address: "192.0.2.31", Service: { Service: "payments" } },
    { token },
  );
  await api("PUT", "/v1/session/create", { Node, NodeChecks: [] }, { token });
  context.after(() => api("PUT", "/v1/catalog/deregister", { Node }, { token }));
  const page = await open(context, "", { token: await limited(context, Node, `node "${Node}" { policy = "read" }`) });
  await page.waitForURL("**/dc1/services");
  for (const [path, ...texts] of [
    ["overview", "The overview requires operator:read, which your token lacks."],
    ["services/payments", "No instances of payments are visible to you.", "requires service:read"],
    ["sessions", "No sessions are visible to you.", "requires session:read"],
    [`nodes/${Node}/service-instances`, "No services are visible to you.", "none visible without session:read"],
  ]) {
    await page.goto(new URL(`/ui/dc1/${path}`, page.url()).href);
    for (const text of texts) {
      await page.getByText(text).waitFor();
    }
    assert.equal(await page.getByRole("alert").count(), 0);
  }
});

variant("the topology tells the default policy from a wildcard intention that denies too", async (context) => {
  const Node = `${NODE}-mesh`;
  const proxy = { DestinationServiceName: "caller", Upstreams: [{ DestinationName: "callee", LocalBindPort: 1 }] };
  const sidecar = { Kind: "connect-proxy", Service: "caller-proxy", Port: 1, Proxy: proxy };
  for (const Service of [{ Service: "caller" }, { Service: "callee" }, sidecar]) {
    await api("PUT", "/v1/catalog/register", { Node, Address: "192.0.2.32", Service }, { token });
  }
  context.after(async () => {
    await api("DELETE", "/v1/config/service-intentions/callee", undefined, { token });
    await api("PUT", "/v1/catalog/deregister", { Node }, { token });
  });
  const rules = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }';
  const page = await open(context, "dc1/services/caller/topology", { token: await limited(context, Node, rules) });
  const row = page.getByRole("row").filter({ hasText: "callee" });
  await row.getByText("denied by default").waitFor();
  const entry = { Kind: "service-intentions", Name: "callee", Sources: [{ Name: "*", Action: "deny" }] };
  await api("PUT", "/v1/config", entry, { token });
  await page.reload();
  await row.getByText("denied by wildcard intention").waitFor();
  assert.equal(await row.getByRole("button").count(), 0);
});
