/** The kinds of config entries. */

import { plural } from "../../lib/format.js";

/** @typedef {Record<string, any> & {Kind: string, Name?: string, ModifyIndex: number}} Entry As the API shows it. */

/**
 * @typedef {object} Kind
 * @property {string} about What it does, for somebody who looks for the right one.
 * @property {"service" | "intention" | "mesh" | "operator"} right What a token needs to write it.
 * @property {string} [only] The only name that it can have.
 * @property {Record<string, unknown>} example What a new one begins with.
 * @property {(entry: Entry) => string} [summary]
 */

const HTTP = "http";
const CERTIFICATE = { Certificate: "-----BEGIN CERTIFICATE-----\n", PrivateKey: "-----BEGIN PRIVATE KEY-----\n" };

/** @type {Record<string, Kind>} */
const ALL = {
  "service-defaults": {
    about: "Protocol, limits and timeouts of a service.",
    right: "service",
    example: { Protocol: HTTP },
    summary: ({ Protocol }) => (Protocol ? `protocol ${Protocol}` : ""),
  },
  "proxy-defaults": {
    about: "Defaults for all proxies. A service can override them.",
    right: "mesh",
    only: "global",
    example: { Config: { protocol: HTTP } },
    summary: ({ Config }) => (Config?.protocol ? `protocol ${Config.protocol}` : ""),
  },
  "service-resolver": {
    about: "Subsets, redirects and failover of a service.",
    right: "service",
    example: {},
    summary: ({ Subsets = {}, Redirect, Failover }) =>
      [
        Object.keys(Subsets).length > 0 ? `subsets ${Object.keys(Subsets).join(", ")}` : "",
        Redirect ? `redirect to ${target(Redirect)}` : "",
        Failover ? "failover" : "",
      ]
        .filter(Boolean)
        .join("; "),
  },
  "service-splitter": {
    about: "Splits the traffic of a service by weight, for example for a canary release.",
    right: "service",
    example: { Splits: [{ Weight: 100 }] },
    summary: ({ Splits = [], Name = "" }) =>
      Splits.map((/** @type {any} */ one) => `${one.Weight}% ${target({ Service: Name, ...one })}`).join(", "),
  },
  "service-router": {
    about: "Routes requests by path, method or header.",
    right: "service",
    example: { Routes: [] },
    summary: ({ Routes }) => plural(Routes?.length ?? 0, "route"),
  },
  "service-intentions": {
    about: "Which services may connect to a service. Intentions are easier to edit on their own page.",
    right: "intention",
    example: { Sources: [{ Name: "web", Action: "allow" }] },
    summary: ({ Sources }) => plural(Sources?.length ?? 0, "source"),
  },
  "ingress-gateway": {
    about: "Lets traffic into the mesh: the listeners of an ingress gateway.",
    right: "mesh",
    example: { Listeners: [{ Port: 8080, Protocol: HTTP, Services: [{ Name: "web" }] }] },
  },
  "terminating-gateway": {
    about: "Lets mesh services reach services outside the mesh.",
    right: "mesh",
    example: { Services: [{ Name: "billing" }] },
  },
  "api-gateway": {
    about: "The listeners of an API gateway. Routes attach to them.",
    right: "mesh",
    example: { Listeners: [{ Name: "main", Port: 8443, Protocol: HTTP }] },
  },
  "http-route": {
    about: "Routes HTTP requests from an API gateway to services.",
    right: "mesh",
    example: { Parents: [{ Kind: "api-gateway", Name: "main" }], Rules: [{ Services: [{ Name: "web" }] }] },
  },
  "tcp-route": {
    about: "Routes TCP connections from an API gateway to a service.",
    right: "mesh",
    example: { Parents: [{ Kind: "api-gateway", Name: "main" }], Services: [{ Name: "db" }] },
  },
  "inline-certificate": {
    about: "A certificate with its key, for an API gateway.",
    right: "mesh",
    example: CERTIFICATE,
  },
  "file-system-certificate": {
    about: "Files with a certificate and its key, for an API gateway.",
    right: "mesh",
    example: { Certificate: "/etc/gateway/tls.crt", PrivateKey: "/etc/gateway/tls.key" },
  },
  "jwt-provider": {
    about: "A JWT issuer and its verification keys. Intentions refer to it.",
    right: "mesh",
    example: {
      Issuer: "https://login.example.com",
      JSONWebKeySet: { Remote: { URI: "https://login.example.com/keys" } },
    },
    summary: ({ Issuer = "" }) => Issuer,
  },
  mesh: {
    about: "Mesh-wide settings, such as TLS versions.",
    right: "mesh",
    only: "mesh",
    example: { TransparentProxy: { MeshDestinationsOnly: false } },
  },
  "exported-services": {
    about: "Services that are exported to other clusters.",
    right: "mesh",
    only: "default",
    example: { Services: [{ Name: "web", Consumers: [{ Peer: "cluster-2" }] }] },
  },
  "rate-limit": {
    about: "Request rate limits for each server. They override the servers' configuration only if Priority is set.",
    right: "operator",
    only: "global",
    example: { config: { ReadRate: 1_000, WriteRate: 100, priority: true, excludeEndpoints: [] } },
    summary: ({ config = {} }) =>
      config.priority
        ? `${config.ReadRate ?? "unlimited"} reads and ${config.WriteRate ?? "unlimited"} writes per second`
        : "inactive",
  },
  "control-plane-request-limit": {
    about: "Request rate limits per client agent, by request category.",
    right: "operator",
    example: { Mode: "permissive", ReadRate: 1_000, WriteRate: 100 },
    summary: ({ Mode = "" }) => Mode,
  },
};

/** By name. Users can write any name into the address. */
export const KINDS = new Map(Object.entries(ALL));

/** @param {Record<string, string>} to */
function target({ Service = "", ServiceSubset, Datacenter }) {
  return [Service, ServiceSubset && `(${ServiceSubset})`, Datacenter && `in ${Datacenter}`].filter(Boolean).join(" ");
}

/**
 * What an entry says, in a few words.
 * @param {Entry} entry
 */
export function summary(entry) {
  return KINDS.get(entry.Kind)?.summary?.(entry) ?? "";
}

/**
 * The name in the entry's address. There is only one `mesh`, and its JSON has no name.
 * @param {Pick<Entry, "Kind" | "Name">} entry
 */
export function nameOf({ Kind, Name }) {
  return Name ?? KINDS.get(Kind)?.only ?? "";
}

/**
 * Which kinds the token may write for at least one name.
 * @param {import("../../lib/page.js").Context} context
 * @param {Promise<string[]>} services
 * @returns {() => string[]}
 */
export function writableKinds(context, services) {
  const rights = {
    service: context.rightToAny("service", "write", services),
    intention: context.rightToAny("intention", "write", services),
    mesh: context.right("mesh", "write"),
    operator: context.right("operator", "write"),
  };
  return () => [...KINDS].filter(([, { right }]) => rights[right].allowed).map(([kind]) => kind);
}
