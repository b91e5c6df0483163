/** What the pages about a config entry ask the agent to do. */

import { notice } from "../../components/parts.js";
import { request } from "../../lib/http.js";
import { h } from "../../lib/render.js";

/** @typedef {import("./kinds.js").Entry} Entry */
/** @typedef {import("../../lib/page.js").Context} Context */

/** @param {Entry} entry What the user may change. */
export function editable({ CreateIndex, ModifyIndex, ...entry }) {
  return entry;
}

/**
 * Writes an entry, unless somebody else has changed it.
 * @param {Context} context
 * @param {Record<string, unknown>} entry
 * @param {number} index The index of the version that the user saw; 0 if there was none.
 * @returns {Promise<boolean>} False if there is another version.
 */
export async function save({ dc }, entry, index) {
  return (await request("PUT", "/v1/config", { query: { dc, cas: index }, body: entry })).data;
}

/**
 * Deletes an entry, unless somebody else has changed it.
 * @param {Context} context
 * @param {string} url
 * @param {number} index The index of the version that the user saw.
 */
export async function remove({ dc }, url, index) {
  const { data } = await request("DELETE", url, { query: { dc, cas: index } });
  if (!data) {
    throw new Error("Not deleted: someone else has changed this entry. Review it and try again.");
  }
}

/**
 * What to do about an error that one can do something about elsewhere.
 * @param {Context} context
 * @param {string} message
 */
export function remedy(context, message) {
  const service = /^discovery chain "(.+)" uses a protocol/.exec(message)?.[1];
  if (!service) {
    return null;
  }
  const link = h("a", { href: context.link("config", "service-defaults", service) }, `service-defaults of ${service}`);
  return notice("info", "Routers and splitters require an HTTP-based protocol. Set it in the ", link, ".");
}
