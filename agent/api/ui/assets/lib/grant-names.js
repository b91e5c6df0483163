/** The names that one can choose from when a token or a role gets something. */

import { get } from "./http.js";

/** @typedef {{dc: string, signal: AbortSignal}} Place Where is asked, and how long. */

const namesOf = (/** @type {{Name: string}[]} */ all) => all.map(({ Name }) => Name);

/**
 * Where they are, and how to find them in the answer.
 * @type {Record<import("./acls.js").GrantKind, [string, (data: any) => string[]]>}
 */
const SOURCES = {
  policy: ["/v1/acl/policies", namesOf],
  role: ["/v1/acl/roles", namesOf],
  service: ["/v1/catalog/services", Object.keys],
  node: ["/v1/catalog/nodes", (all) => all.map((/** @type {{Node: string}} */ { Node }) => Node)],
  // Most templates are for a service.
  template: ["/v1/catalog/services", Object.keys],
};

/**
 * @param {Place} place
 * @param {import("./acls.js").GrantKind} kind
 * @returns {Promise<string[]>}
 */
export async function grantNames(place, kind) {
  const [path, find] = SOURCES[kind];
  const data = await read(place, path);
  return data ? find(data) : [];
}

/**
 * The templated policies, and whether each takes a name.
 * @param {Place} place
 * @returns {Promise<Map<string, boolean>>}
 */
export async function templates(place) {
  /** @type {Record<string, {Schema: string}>} */
  const all = (await read(place, "/v1/acl/templated-policies")) ?? {};
  return new Map(Object.entries(all).map(([name, { Schema }]) => [name, Schema !== ""]));
}

/**
 * Nothing if it fails: names can be typed, too.
 * @param {Place} place
 * @param {string} path
 */
async function read({ dc, signal }, path) {
  try {
    return (await get(path, { query: { dc }, signal })).data;
  } catch {
    return undefined;
  }
}
