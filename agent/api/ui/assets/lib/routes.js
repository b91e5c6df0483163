/**
 * The addresses of the pages. They are those of Consul's interface, so that links from dashboards and runbooks go on working.
 */

import { config } from "./config.js";

/** @typedef {import("./page.js").PageModule} PageModule */

/**
 * @typedef {object} Route
 * @property {string[]} pattern Segments after the datacenter. `:name` is a parameter, and `*name` takes the rest. `*tab` is a
 *   part of the page, which stays open when only that changes.
 * @property {() => Promise<PageModule>} load
 */

/** @type {Route[]} */
const ROUTES = [
  { pattern: ["overview"], load: () => import("../pages/overview.js") },
  { pattern: ["overview", "*rest"], load: () => import("../pages/overview.js") },
  { pattern: ["services"], load: () => import("../pages/services.js") },
  { pattern: ["services", ":name", "*tab"], load: () => import("../pages/service.js") },
  { pattern: ["nodes"], load: () => import("../pages/nodes.js") },
  { pattern: ["nodes", ":name", "*tab"], load: () => import("../pages/node.js") },
  { pattern: ["kv", "*path"], load: () => import("../pages/keys.js") },
  { pattern: ["intentions", "*rest"], load: () => import("../pages/intentions.js") },
  { pattern: ["proxies"], load: () => import("../pages/proxies.js") },
  { pattern: ["config"], load: () => import("../pages/config-entries.js") },
  { pattern: ["routing-config", ":name"], load: () => import("../pages/config-entries.js") },
  { pattern: ["config", "create"], load: () => import("../pages/config-entry.js") },
  { pattern: ["config", ":kind", ":name"], load: () => import("../pages/config-entry.js") },
  { pattern: ["queries", "*id"], load: () => import("../pages/queries.js") },
  { pattern: ["traffic"], load: () => import("../pages/traffic.js") },
  { pattern: ["sessions"], load: () => import("../pages/sessions.js") },
  { pattern: ["acls"], load: () => import("../pages/tokens.js") },
  { pattern: ["acls", "tokens"], load: () => import("../pages/tokens.js") },
  { pattern: ["acls", "tokens", ":id"], load: () => import("../pages/token.js") },
  { pattern: ["acls", "policies"], load: () => import("../pages/policies.js") },
  { pattern: ["acls", "policies", ":id"], load: () => import("../pages/policy.js") },
  { pattern: ["acls", "roles"], load: () => import("../pages/roles.js") },
  { pattern: ["acls", "roles", ":id"], load: () => import("../pages/role.js") },
  { pattern: ["acls", "auth-methods"], load: () => import("../pages/auth-methods.js") },
  { pattern: ["acls", "auth-methods", ":name", "*tab"], load: () => import("../pages/auth-method.js") },
  { pattern: ["login"], load: () => import("../pages/login.js") },
];

/** Where identity providers send the browser back to. It is that of Consul's interface, and shows the login. */
export const callbackPath = `${config.ContentPath}oidc/callback`;

/**
 * @typedef {object} Place
 * @property {string} dc
 * @property {string[]} segments After the datacenter.
 * @property {Record<string, string>} params
 * @property {Route} [route] Undefined if there is no such page.
 */

/**
 * Finds the page of an address.
 * @param {string} pathname
 * @returns {Place}
 */
export function find(pathname) {
  if (pathname === callbackPath) {
    return find(address(config.LocalDatacenter, "login"));
  }
  const parts = pathname.slice(config.ContentPath.length).split("/").map(decode);
  const [dc = "", ...segments] = parts;
  for (const route of ROUTES) {
    const params = match(route.pattern, segments);
    if (params) {
      return { dc, segments, params, route };
    }
  }
  return { dc, segments, params: {} };
}

/**
 * Whether two places are parts of one page.
 * @param {Place} place
 * @param {Place} other
 */
export function isOtherPart(place, other) {
  const page = (/** @type {Place} */ { dc, params }) => JSON.stringify([dc, { ...params, tab: "" }]);
  return place.route === other.route && place.params.tab !== other.params.tab && page(place) === page(other);
}

/**
 * The address of a page: `address("dc1", "services", "web")`.
 * @param {string} dc
 * @param {...string} segments
 */
export function address(dc, ...segments) {
  return config.ContentPath + [dc, ...segments].map(encode).join("/");
}

/** The address of the login, which leads back to the page that is open. */
export function loginAddress() {
  const { dc, segments } = find(location.pathname);
  const login = address(dc || config.LocalDatacenter, "login");
  const here = location.pathname + location.search;
  return segments[0] === "login" ? location.href : `${login}?from=${encodeURIComponent(here)}`;
}

/** One or two dots, encoded any number of times. */
const DOTS = /^(?:\.|%(?:25)*2E){1,2}$/;

/**
 * Browsers resolve the segments `.` and `..` even when they are encoded, hence twice.
 * @param {string} segment
 */
function encode(segment) {
  return encodeURIComponent(DOTS.test(segment) ? segment.replaceAll("%", "%25").replaceAll(".", "%2E") : segment);
}

/**
 * @param {string[]} pattern
 * @param {string[]} segments
 * @returns {Record<string, string> | undefined}
 */
function match(pattern, segments) {
  /** @type {Record<string, string>} */
  const params = {};
  for (const [at, part] of pattern.entries()) {
    const segment = segments[at];
    if (part.startsWith("*")) {
      params[part.slice(1)] = segments.slice(at).join("/");
      return params;
    }
    if (segment === undefined || (!part.startsWith(":") && part !== segment)) {
      return undefined;
    }
    if (part.startsWith(":")) {
      params[part.slice(1)] = segment;
    }
  }
  return pattern.length === segments.length ? params : undefined;
}

/** @param {string} segment */
function decode(segment) {
  try {
    const text = decodeURIComponent(segment);
    return DOTS.test(text) ? decodeURIComponent(text) : text;
  } catch {
    return segment;
  }
}
