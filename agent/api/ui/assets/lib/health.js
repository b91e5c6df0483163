/** The state of checks, and of what they check. */

/** @typedef {import("../components/parts.js").Health} Health */

/**
 * A check as the API shows it.
 * @typedef {object} Check
 * @property {string} Node
 * @property {string} CheckID
 * @property {string} Name
 * @property {Exclude<Health, "unknown">} Status
 * @property {string} Notes
 * @property {string} Output
 * @property {string} ServiceID Empty for a check of the node.
 * @property {string} ServiceName
 * @property {string} Type Such as `http`; empty if the agent does not run the check.
 * @property {string} Interval
 */

/** What needs attention comes first. @type {Health[]} */
export const STATES = ["critical", "warning", "passing", "unknown"];

/**
 * How many checks are in each state.
 * @typedef {object} Counts
 * @property {number} critical
 * @property {number} warning
 * @property {number} passing
 */

/**
 * @param {readonly Check[]} checks
 * @returns {Counts}
 */
export function count(checks) {
  const counts = { critical: 0, warning: 0, passing: 0 };
  for (const { Status } of checks) {
    counts[Status] += 1;
  }
  return counts;
}

/**
 * The worst state of some checks; unknown if there are none.
 * @param {Counts} counts
 * @returns {Health}
 */
export function worst({ critical, warning, passing }) {
  if (critical > 0) {
    return "critical";
  }
  if (warning > 0) {
    return "warning";
  }
  return passing > 0 ? "passing" : "unknown";
}

/**
 * For sorting: what needs attention comes first.
 * @param {Health} state
 */
export function urgency(state) {
  return STATES.indexOf(state);
}

/**
 * Whether a node or an instance with these checks is in maintenance mode.
 * @param {readonly Check[]} checks
 */
export function isInMaintenance(checks) {
  return checks.some(({ CheckID }) => CheckID === "_node_maintenance" || CheckID.startsWith("_service_maintenance:"));
}
