/** Takes the pictures of the documentation anew: `make screenshots`. It starts a cluster on the default ports. */

import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { api, open } from "./tests/browser.js";

const folder = "../../../docs/images";
const viewport = { width: 1200, height: 680 };
const OPERATOR = "../../../target/debug/operator";
/** The pause before and after the rollout, which sets it apart in the timeline. */
const SETTLE_MS = 8_000;

const SERVICES = [
  { name: "api", tags: ["v2"], instances: 3, failing: 1, upstreams: ["billing", "inventory", "search"] },
  { name: "admin", tags: [], instances: 1, upstreams: ["api"] },
  { name: "billing", tags: ["v1"], instances: 2, source: "nomad", upstreams: [] },
  { name: "inventory", tags: ["v4"], instances: 3, inMaintenance: 1, upstreams: [] },
  { name: "search", tags: [], instances: 2, source: "kubernetes", upstreams: [] },
  { name: "web", tags: ["v7", "canary"], instances: 4, source: "kubernetes", upstreams: ["api"] },
];

const subsets = { v1: { Filter: "v1 in Service.Tags" }, v2: { Filter: "v2 in Service.Tags" } };
const ENTRIES = [
  { Kind: "proxy-defaults", Name: "global", Config: { protocol: "http" } },
  { Kind: "service-intentions", Name: "billing", Sources: [{ Name: "*", Action: "deny" }] },
  { Kind: "service-intentions", Name: "api", Sources: [{ Name: "web", Action: "allow" }] },
  { Kind: "service-resolver", Name: "api", Subsets: subsets, Failover: { v2: { ServiceSubset: "v1" } } },
  {
    Kind: "service-splitter",
    Name: "api",
    Splits: [
      { Weight: 90, ServiceSubset: "v2" },
      { Weight: 10, ServiceSubset: "v1" },
    ],
  },
  {
    Kind: "service-router",
    Name: "api",
    Routes: [{ Match: { HTTP: { PathPrefix: "/search" } }, Destination: { Service: "search" } }],
  },
];

const SETTINGS = `currency: EUR
checkout:
  retries: 3
  timeout: 2s
features:
  - gift-cards
  - wish-lists
`;

/** The address of each picture, and what it must show. */
const PICTURES = {
  services: ["dc1/services", "main table"],
  topology: ["dc1/services/api/topology", "main:has(.narrow) .diagram button"],
  key: ["dc1/kv/shop/settings.yaml/edit", "main button[type=submit]"],
};

/**
 * @param {(typeof SERVICES)[0]} service
 * @param {number} at Which instance.
 */
async function register({ name, tags, failing = 0, inMaintenance = 0, source, upstreams }, at) {
  const node = { Node: `worker-${at}`, Address: `10.0.0.${at + 1}` };
  const isFailing = at < failing;
  const check = {
    CheckID: `service:${name}`,
    ServiceID: name,
    Name: "HTTP",
    Status: isFailing ? "critical" : "passing",
    Output: isFailing ? "GET /health: 503 Service Unavailable" : "GET /health: 200 OK",
  };
  const maintenance = {
    CheckID: `_service_maintenance:${name}`,
    ServiceID: name,
    Name: "Service Maintenance Mode",
    Status: "critical",
  };
  await api("PUT", "/v1/catalog/register", {
    ...node,
    Service: { Service: name, Tags: tags, Port: 8080, Meta: source ? { "external-source": source } : {} },
    Checks: at < inMaintenance ? [check, maintenance] : [check],
  });
  const Upstreams = upstreams.map((DestinationName, index) => ({ DestinationName, LocalBindPort: 9_000 + index }));
  const proxy = { DestinationServiceName: name, DestinationServiceID: name, Upstreams };
  const Service = { Kind: "connect-proxy", Service: `${name}-sidecar-proxy`, Port: 21_000, Proxy: proxy };
  await api("PUT", "/v1/catalog/register", { ...node, Service });
}

/**
 * Waits until a condition holds.
 * @param {AbortSignal} signal
 * @param {() => Promise<boolean>} condition
 */
async function until(signal, condition) {
  while (!(await condition().catch(() => false))) {
    await setTimeout(200, undefined, { signal });
  }
}

/**
 * Writes the manifest of the cluster. The operator restarts the servers when `settings` change.
 * @param {string} file
 * @param {object} settings
 */
function writeManifest(file, settings) {
  const spec = { servers: 3, clients: 2, config: { ui_config: { enabled: true }, ...settings } };
  const manifest = {
    apiVersion: "consulcluster.dev/v1alpha1",
    kind: "ConsulCluster",
    metadata: { name: "demo" },
    spec,
  };
  writeFileSync(file, JSON.stringify(manifest));
}

/** Writes keys at a changing rate, for the charts. */
async function writeKeys() {
  const count = Math.round(8 + 5 * Math.sin(Date.now() / 4_000));
  const write = () => api("PUT", `/v1/kv/orders/${crypto.randomUUID()}`, SETTINGS);
  await Promise.allSettled(Array.from({ length: count }, write));
}

test("pictures", { timeout: 300_000 }, async (context) => {
  const directory = mkdtempSync(join(tmpdir(), "screenshots-"));
  const manifest = join(directory, "demo.yaml");
  const place = ["--dir", join(directory, "demo")];
  writeManifest(manifest, {});
  const operator = spawn(OPERATOR, ["local", "up", manifest, ...place], { stdio: "ignore" });
  const exited = once(operator, "exit");
  context.after(async () => {
    operator.kill("SIGINT");
    await exited;
    spawnSync(OPERATOR, ["local", "destroy", "--yes", ...place]);
    rmSync(directory, { recursive: true });
  });
  /** @type {(event: string, count: number) => Promise<boolean>} */
  const isHealthyAfter = async (event, count) => {
    const { Timeline, Problems } = await api("GET", "/v1/internal/ui/cluster");
    const found = Timeline.filter((/** @type {{Event: string}} */ { Event }) => Event === event);
    return found.length >= count && Problems.length === 0;
  };
  await until(context.signal, () => isHealthyAfter("bootstrap-ended", 1));

  const overview = await open(context, "dc1/overview", { viewport, expected: /Failed to load resource/ });
  await setTimeout(SETTLE_MS);
  writeManifest(manifest, { raft_trailing_logs: 5_000 });
  await until(context.signal, async () => {
    await writeKeys();
    return isHealthyAfter("stopped", 3);
  });
  for (const end = Date.now() + SETTLE_MS; Date.now() < end; await setTimeout(200)) {
    await writeKeys();
  }

  // The clients restart after the servers.
  await overview.getByRole("link", { name: "5 nodes in total" }).waitFor();
  await overview.getByText("All servers are healthy").waitFor();
  const charts = await overview.locator(".chart").first().boundingBox();
  const clip = { x: 0, y: 0, width: viewport.width, height: (charts?.y ?? 0) + (charts?.height ?? 0) + 16 };
  await overview.screenshot({ path: join(folder, "overview.png"), fullPage: true, clip });
  await overview.close();

  for (const service of SERVICES) {
    for (let at = 0; at < service.instances; at += 1) {
      await register(service, at);
    }
  }
  for (const entry of ENTRIES) {
    await api("PUT", "/v1/config", entry);
  }
  await api("PUT", "/v1/kv/shop/settings.yaml", SETTINGS);

  for (const [name, [path = "", content = ""]] of Object.entries(PICTURES)) {
    const page = await open(context, path, { viewport });
    await page.locator(content).first().waitFor();
    await page.screenshot({ path: join(folder, `${name}.png`), fullPage: true });
    await page.close();
  }
});

test("pictures that need a history and ACLs", async (context) => {
  const host = "127.0.0.99";
  const server = `http://${host}:8500`;
  const token = crypto.randomUUID();
  const acl = `acl { enabled = true tokens { initial_management = "${token}" } } limits { state_quota = "1GiB" }`;
  const flags = ["-dev", "-bind", host, "-client", host, "-hcl", acl];
  const agent = spawn("../../../target/debug/agent", flags, { stdio: "ignore" });
  context.after(() => agent.kill());
  /** @type {(method: string, path: string, body?: string, secret?: string) => Promise<Response>} */
  const call = (method, path, body, secret = token) =>
    fetch(`${server}/v1/${path}`, { method, body, headers: { "X-Consul-Token": secret } });
  while (agent.exitCode === null && !(await call("GET", "history/kv/x").catch(() => undefined))?.ok) {
    await setTimeout(200);
  }
  const SecretID = crypto.randomUUID();
  await call("PUT", "acl/token", JSON.stringify({ SecretID, Description: "Deployment pipeline" }));
  for (const key of ["settings.yaml", "banner", "prices/eur", "prices/usd"]) {
    await call("PUT", `kv/shop/${key}`, SETTINGS);
  }
  await call("PUT", "kv/shop/settings.yaml", SETTINGS.replace("2s", "20s"), SecretID);
  await call("DELETE", "kv/shop/banner");
  await call("DELETE", "kv/shop/prices/?recurse");
  for (let job = 0; job < 200; job += 1) {
    await call("PUT", `kv/jobs/${job}`, SETTINGS, SecretID);
  }

  const traffic = await open(context, "dc1/traffic", { viewport, server, token });
  await traffic.getByText("Quota", { exact: true }).waitFor();
  await traffic.screenshot({ path: join(folder, "traffic.png") });
  const deleted = await open(context, "dc1/kv/shop/", { viewport, server, token });
  await deleted.getByRole("table", { name: "Deleted" }).waitFor();
  await deleted.screenshot({ path: join(folder, "deleted.png") });
  const key = await open(context, "dc1/kv/shop/settings.yaml/edit", { viewport, server, token });
  await key.getByRole("row", { name: "Deployment pipeline" }).getByRole("button", { name: "Differences" }).click();
  await key.locator("section:has(.diff)").screenshot({ path: join(folder, "history.png") });
  await Promise.all([traffic, deleted, key].map((page) => page.close()));
});
