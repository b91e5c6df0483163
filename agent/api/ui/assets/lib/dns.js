/** The names under which services and nodes are found in DNS. */

import { config } from "./config.js";

/** What resolvers pass on unchanged. */
const LABEL = /^[\w-]{1,63}$/;
const NAME_LENGTH_MAX = 253;

/** Stands in place of a DNS name that does not exist. */
export const NO_DNS_NAME = "none (the name is not valid in DNS)";

/**
 * Such as `web.service.consul`; empty if there is no such name. Nodes and tags may contain dots, services may not.
 * @param {string} dc
 * @param {"service" | "node"} type
 * @param {string} name
 * @param {string} [tag]
 */
export function dnsName(dc, type, name, tag) {
  const own = [...(tag?.split(".") ?? []), ...(type === "node" ? name.split(".") : [name])];
  if (!own.every((label) => LABEL.test(label))) {
    return "";
  }
  // Without the datacenter, the name is looked up in that of the agent that is asked.
  const place = dc === config.LocalDatacenter ? [] : [dc];
  const whole = [...own, type, ...place, config.DNSDomain ?? "consul"].join(".");
  return whole.length <= NAME_LENGTH_MAX ? whole : "";
}
