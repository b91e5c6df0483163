/** What a prepared query is. */

/**
 * As the API shows it.
 * @typedef {object} Query
 * @property {string} ID
 * @property {string} Name Empty if it belongs to a session and has none.
 * @property {string} Session
 * @property {string} Token
 * @property {{Type: string, Regexp: string, RemoveEmptyTags: boolean}} Template
 * @property {QueryService} Service
 * @property {{TTL: string}} DNS
 */

/**
 * @typedef {object} QueryService
 * @property {string} Service
 * @property {{NearestN: number, Datacenters: string[] | null}} Failover
 * @property {string[] | null} Tags
 */

/** @param {Query} query */
export function isTemplate({ Template }) {
  return Template.Type !== "";
}

/**
 * What to call a query.
 * @param {Query} query
 */
export function titleOf({ Name, ID, Template }) {
  return Name || (Template.Type ? "template for all names" : ID);
}

/**
 * What the user can change.
 * @param {Query & Record<string, unknown>} query
 */
export function editable({ ID, CreateIndex, ModifyIndex, ...query }) {
  return query;
}
