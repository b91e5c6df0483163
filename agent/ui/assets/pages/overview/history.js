/** How the cluster was formed and how its servers changed, as a short timeline. */

import { exactTime } from "../../components/parts.js";
import { plural } from "../../lib/format.js";
import { h } from "../../lib/render.js";

/** @typedef {{At: string, Text: string, Evidence: string}} Step */

/** So many of the latest events are shown after the first one; the rest is folded. */
const LATEST = 2;

/** @param {Step[]} history The oldest first. */
export function timeline(history) {
  if (history.length === 0) {
    return h("p", { class: "empty" }, "No events are recorded.");
  }
  const brief = history.filter((_, at) => at === 0 || at >= history.length - LATEST);
  return h(
    "div",
    { class: "history" },
    list(brief.map((step) => ({ ...step, Evidence: "" }))),
    h("details", null, h("summary", null, `Details of ${plural(history.length, "event")}`), list(history)),
  );
}

/** @param {Step[]} steps */
function list(steps) {
  return h(
    "ol",
    { class: "timeline" },
    steps.map(({ At, Text, Evidence }) =>
      h("li", null, exactTime(At), h("p", null, Text), Evidence ? h("p", { class: "detail" }, Evidence) : null),
    ),
  );
}
