/** Intentions: which service may connect to which. */

import { describeMatch } from "./http-match.js";

/**
 * As the API shows it.
 * @typedef {object} Intention
 * @property {string} [ID] Only if it was created with one.
 * @property {string} SourceName `*` stands for all services.
 * @property {string} DestinationName `*` stands for all services.
 * @property {string} [SourcePeer]
 * @property {"allow" | "deny"} [Action] Missing if permissions decide.
 * @property {Permission[]} [Permissions]
 * @property {string} [Description]
 * @property {Record<string, string>} [Meta]
 * @property {number} Precedence
 */

/**
 * @typedef {object} Permission
 * @property {"allow" | "deny"} Action
 * @property {import("./http-match.js").HttpMatch} [HTTP]
 * @property {Record<string, any>} [JWT]
 */

/**
 * What an intention is called in addresses. Consul's interface writes `default:default:SOURCE:default:default:DESTINATION`.
 * @param {Pick<Intention, "SourceName" | "DestinationName">} intention
 */
export function intentionId({ SourceName, DestinationName }) {
  return [SourceName, DestinationName].map(encodeURIComponent).join(":");
}

/**
 * @param {string} id
 * @returns {{source: string, destination: string} | undefined}
 */
export function parseIntentionId(id) {
  const parts = id.split(":").map(decodeURIComponent);
  const [source = "", destination = ""] = parts.length === 6 ? [parts[2], parts[5]] : parts;
  const isValid = [2, 6].includes(parts.length) && source !== "" && destination !== "";
  return isValid ? { source, destination } : undefined;
}

/** @param {string} name */
export function serviceName(name) {
  if (name !== name.trim()) {
    // A page shows no ordinary space at the edge of a text.
    return `"${name.replace(/\s/g, "␣")}"`;
  }
  return name === "*" ? "all services" : name;
}

/**
 * Whether a name of an intention has spaces around it, so that it misses the service that was meant.
 * @param {Pick<Intention, "SourceName" | "DestinationName">} intention
 */
export function hasStraySpaces({ SourceName, DestinationName }) {
  return [SourceName, DestinationName].some((name) => name !== name.trim());
}

/**
 * The intention that decides for two services, among those sorted by precedence.
 * @param {readonly Intention[]} intentions
 * @param {string} source
 * @param {string} destination
 */
export function deciding(intentions, source, destination) {
  return intentions.find(
    (one) =>
      !one.SourcePeer && [source, "*"].includes(one.SourceName) && [destination, "*"].includes(one.DestinationName),
  );
}

/**
 * Such as "allow if path starts with /public, method GET or HEAD".
 * @param {Permission} permission
 */
export function describePermission(permission) {
  return `${permission.Action} ${describeRequests(permission)}`;
}

/**
 * Which requests a permission is about, as the end of a sentence.
 * @param {Permission} permission
 */
export function describeRequests({ HTTP, JWT }) {
  const conditions = [describeMatch(HTTP), JWT ? "a JWT is valid" : ""].filter(Boolean);
  return conditions.length > 0 ? `if ${conditions.join(", ")}` : "for all requests";
}
