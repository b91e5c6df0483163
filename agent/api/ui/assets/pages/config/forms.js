/** The forms for the kinds of config entries that are edited often. All others are edited as JSON. */

import { choice, flag, identifier, lines, number, pairs, part, text } from "../../components/object-fields.js";
import { list, map } from "../../components/object-lists.js";
import { requestFields } from "../../components/request-fields.js";
import { SERVICE_NAMES } from "../../components/service-names.js";

/** @typedef {import("../../components/object-form.js").FormField} FormField */

const META = pairs("Meta", "Metadata");

/** @type {[string, string][]} */
const PROTOCOLS = [
  ["", "not set"],
  ["tcp", "TCP"],
  ["http", "HTTP/1.1"],
  ["http2", "HTTP/2"],
  ["grpc", "gRPC"],
];

const GATEWAY_MODE = choice("MeshGateway.Mode", "Mesh gateway mode", [
  ["", "not set"],
  ["none", "none: connect directly"],
  ["local", "local: through this datacenter's gateway"],
  ["remote", "remote: through the destination's gateway"],
]);

const PROXY_MODE = choice("Mode", "Proxy mode", [
  ["", "not set"],
  ["direct", "direct: applications connect to the proxy"],
  ["transparent", "transparent: traffic is redirected to the proxy"],
]);

const DURATION = "Such as 500ms, 15s or 1m.";

const SUBSET = identifier("ServiceSubset", "Subset", {
  hint: "Leave empty for all instances.",
});
const DATACENTER = identifier("Datacenter", "Datacenter", { hint: "Defaults to this datacenter." });

/** @param {string} [hint] */
function service(hint = "Defaults to this service.") {
  return identifier("Service", "Service", { hint, list: SERVICE_NAMES });
}

/** @type {Record<string, FormField[]>} */
const ALL = {
  "service-defaults": [
    choice("Protocol", "Protocol", PROTOCOLS, {
      hint: "Routers, splitters and L7 intentions require an HTTP-based protocol. Defaults to the protocol in proxy-defaults, or TCP.",
    }),
    GATEWAY_MODE,
    PROXY_MODE,
    number("MaxInboundConnections", "Maximum inbound connections", { hint: "Per instance. Leave empty for no limit." }),
    number("LocalConnectTimeoutMs", "Local connect timeout (ms)"),
    number("LocalRequestTimeoutMs", "Local request timeout (ms)"),
    identifier("ExternalSNI", "External SNI", { hint: "The TLS server name of a service outside the mesh." }),
    META,
  ],
  "proxy-defaults": [
    choice("Config.protocol", "Protocol", PROTOCOLS, { hint: "For all services that do not set their own." }),
    GATEWAY_MODE,
    PROXY_MODE,
    flag("AccessLogs.Enabled", "Enable access logs"),
    META,
  ],
  "service-resolver": [
    map("Subsets", "Subsets", {
      one: "subset",
      hint: "Named groups of instances, such as a version.",
      fields: [
        text("Filter", "Filter", {
          hint: "Such as Service.Meta.version == v2. Leave empty for all instances.",
          size: 60,
        }),
        flag("OnlyPassing", "Only passing instances"),
      ],
    }),
    identifier("DefaultSubset", "Default subset", {
      hint: "Used when a request names no subset. Leave empty for all instances.",
    }),
    part("Redirect", [
      identifier("Redirect.Service", "Service", {
        hint: "Receives the traffic instead of this service. Leave empty for no redirect.",
        list: SERVICE_NAMES,
      }),
      identifier("Redirect.ServiceSubset", "Subset"),
      identifier("Redirect.Datacenter", "Datacenter"),
    ]),
    map("Failover", "Failover", {
      one: "failover",
      hint: "Where traffic goes when no instance is healthy. Name a subset, or * for all subsets.",
      fields: [
        service(),
        SUBSET,
        lines("Datacenters", "Datacenters", { hint: "In this order, one per line." }),
        list("Targets", "Targets", {
          one: "target",
          isOrdered: true,
          hint: "An ordered list of failover targets. Replaces the fields above.",
          fields: [service(), SUBSET, DATACENTER],
        }),
      ],
    }),
    text("ConnectTimeout", "Connect timeout", { hint: DURATION }),
    text("RequestTimeout", "Request timeout", { hint: DURATION }),
    choice("LoadBalancer.Policy", "Load balancer policy", [
      ["", "not set"],
      ["random", "random"],
      ["round_robin", "round robin"],
      ["least_request", "least request"],
      ["ring_hash", "ring hash"],
      ["maglev", "Maglev"],
    ]),
    META,
  ],
  "service-splitter": [
    list("Splits", "Splits", {
      one: "split",
      hint: "Weights are percentages and must add up to 100.",
      fresh: { Weight: 0 },
      fields: [number("Weight", "Weight"), service(), SUBSET],
    }),
    META,
  ],
  "service-router": [
    list("Routes", "Routes", {
      one: "route",
      isOrdered: true,
      hint: "The first matching route applies. Other requests go to the service itself.",
      fields: [
        ...requestFields("Match.HTTP"),
        part("Destination", [
          identifier("Destination.Service", "Service", { hint: "Defaults to this service.", list: SERVICE_NAMES }),
          identifier("Destination.ServiceSubset", "Subset"),
          text("Destination.PrefixRewrite", "Prefix rewrite", { hint: "Replaces the matched path prefix." }),
          text("Destination.RequestTimeout", "Timeout", { hint: DURATION }),
          number("Destination.NumRetries", "Retries"),
          flag("Destination.RetryOnConnectFailure", "Retry on connect failure"),
        ]),
      ],
    }),
    META,
  ],
};

/** By kind. */
export const FORMS = new Map(Object.entries(ALL));
