/** Services as the API shows them, and the words for them. */

/**
 * A service with what is known of all its instances.
 * @typedef {object} ServiceSummary
 * @property {string} Name
 * @property {string} [Kind] Empty for an ordinary service.
 * @property {string[] | null} Tags
 * @property {string[] | null} ExternalSources What registered it, such as `kubernetes`.
 * @property {number} InstanceCount
 * @property {number} ChecksPassing
 * @property {number} ChecksWarning
 * @property {number} ChecksCritical
 * @property {{Addresses?: string[]}} GatewayConfig
 * @property {boolean} ConnectNative
 * @property {boolean} [ConnectedWithProxy]
 */

/**
 * An instance with its node and the checks of both.
 * @typedef {object} Instance
 * @property {{Node: string, Address: string}} Node
 * @property {Service} Service
 * @property {import("./health.js").Check[]} Checks
 */

/**
 * @typedef {object} Service
 * @property {string} ID
 * @property {string} Service
 * @property {string} [Kind] Empty for an ordinary service.
 * @property {string[] | null} Tags
 * @property {string} Address Empty if it is that of the node.
 * @property {number} Port
 * @property {string} [SocketPath]
 * @property {Record<string, string> | null} Meta
 * @property {{Name: string, Port: number, Default: boolean}[]} [Ports]
 * @property {Record<string, {Address: string, Port: number}>} [TaggedAddresses]
 * @property {Proxy} [Proxy]
 */

/**
 * @typedef {object} Proxy
 * @property {string} [DestinationServiceName]
 * @property {string} [DestinationServiceID]
 * @property {Upstream[]} [Upstreams]
 */

/**
 * @typedef {object} Upstream
 * @property {string} DestinationName
 * @property {string} [Datacenter]
 * @property {string} [LocalBindAddress]
 * @property {number} [LocalBindPort]
 * @property {string} [LocalBindSocketPath]
 */

/**
 * A node with all that runs on it.
 * @typedef {object} NodeInfo
 * @property {string} ID Empty if no agent runs on it.
 * @property {string} Node
 * @property {string} Address
 * @property {Record<string, string> | null} Meta
 * @property {string} [Release] The version of its agent; missing if gossip does not know the node.
 * @property {Service[]} Services
 * @property {import("./health.js").Check[]} Checks Of the node and its services.
 */

export const SIDECAR = "connect-proxy";

/** @type {Record<string, string>} */
const KINDS = {
  [SIDECAR]: "sidecar proxy",
  "api-gateway": "API gateway",
  "ingress-gateway": "ingress gateway",
  "mesh-gateway": "mesh gateway",
  "terminating-gateway": "terminating gateway",
};

/** @param {string} [kind] */
export function kindName(kind = "") {
  return KINDS[kind] ?? (kind || "service");
}

/**
 * The checks of all instances and their proxies.
 * @param {ServiceSummary} service
 * @returns {import("./health.js").Counts}
 */
export function checksOf({ ChecksCritical, ChecksWarning, ChecksPassing }) {
  return { critical: ChecksCritical, warning: ChecksWarning, passing: ChecksPassing };
}

/**
 * Where something listens. An IPv6 address is in brackets.
 * @param {string} host
 * @param {number} [port] 0 if it has none.
 */
export function hostPort(host, port) {
  const shown = host.includes(":") ? `[${host}]` : host;
  return port ? `${shown}:${port}` : host;
}

/**
 * Where an instance is reached.
 * @param {Instance} instance
 */
export function addressOf({ Node, Service }) {
  return Service.SocketPath || hostPort(Service.Address || Node.Address, Service.Port);
}
