/** Checks with what they answered. */

import { plural } from "../lib/format.js";
import { count, isInMaintenance, urgency, worst } from "../lib/health.js";
import { h } from "../lib/render.js";
import { health } from "./parts.js";

/** @typedef {import("../lib/health.js").Check} Check */
/** @typedef {import("../lib/health.js").Counts} Counts */

/** More than that is a long output. */
const LINES_MAX = 3;
const LENGTH_MAX = 240;

/**
 * The worst state, and how many of the checks are in it.
 * @param {Counts} counts
 */
export function checkSummary(counts) {
  const state = worst(counts);
  if (state === "unknown") {
    return health(state, "no checks");
  }
  const all = counts.critical + counts.warning + counts.passing;
  const share = counts[state] === all ? plural(all, "check") : `${counts[state]} of ${plural(all, "check")}`;
  return h("span", { class: "summary" }, health(state), " ", h("span", { class: "detail" }, share));
}

/**
 * The status of a node or an instance, with a mark if it is in maintenance mode.
 * @param {readonly Check[]} checks
 */
export function checkStatus(checks) {
  return [
    checkSummary(count(checks)),
    isInMaintenance(checks) ? [" ", h("span", { class: "tag" }, "maintenance")] : null,
  ];
}

/**
 * What needs attention comes first.
 * @param {import("../lib/page.js").Context} context
 * @param {readonly Check[]} checks
 * @param {string} [service] The service that the page is about; checks of others name theirs.
 */
export function checkList(context, checks, service = "") {
  const sorted = checks.toSorted((a, b) => urgency(a.Status) - urgency(b.Status) || a.Name.localeCompare(b.Name));
  return h(
    "ul",
    { class: "checks" },
    sorted.map((check) =>
      h(
        "li",
        { key: `${check.Node} ${check.CheckID}` },
        health(check.Status),
        h(
          "div",
          null,
          h("p", null, h("strong", null, check.Name || check.CheckID), " ", origin(context, check, service)),
          check.Notes ? h("p", { class: "detail" }, check.Notes) : null,
          checkOutput(check.Output),
        ),
      ),
    ),
  );
}

/**
 * What is checked, and how.
 * @param {import("../lib/page.js").Context} context
 * @param {Check} check
 * @param {string} service
 */
function origin(context, { ServiceID, ServiceName, Type, Interval }, service) {
  const how = [Type, Interval && `every ${Interval}`].filter(Boolean).join(" ");
  const isOther = ServiceID !== "" && ServiceName !== service;
  return h(
    "span",
    { class: "detail" },
    ServiceID === "" ? "node" : null,
    isOther ? h("a", { href: context.link("services", ServiceName) }, ServiceName) : null,
    how ? ` ${how}` : null,
  );
}

/**
 * A long output is folded to its first line.
 * @param {string} text
 */
export function checkOutput(text) {
  const lines = text.trim().split("\n");
  if (text.trim() === "") {
    return null;
  }
  if (lines.length <= LINES_MAX && text.length <= LENGTH_MAX) {
    return h("pre", { class: "output" }, text.trim());
  }
  return h(
    "details",
    { class: "output" },
    h("summary", null, (lines[0] ?? "").slice(0, LENGTH_MAX)),
    h("pre", null, text),
  );
}
