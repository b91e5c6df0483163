/** Takes the pictures of the documentation anew: `make screenshots`, which starts a cluster for it. */

import { join } from "node:path";
import { test } from "node:test";
import { api, open } from "./tests/browser.js";

const folder = "../../docs/images";
const viewport = { width: 1200, height: 680 };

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
  overview: ["dc1/overview", "main table"],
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

test("pictures", async (context) => {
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
  }
});
