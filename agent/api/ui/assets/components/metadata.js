/** Names and values that users gave. */

import { h } from "../lib/render.js";

/** @param {Record<string, string> | null} pairs */
export function metadata(pairs) {
  const sorted = Object.entries(pairs ?? {}).toSorted(([a], [b]) => a.localeCompare(b));
  return sorted.length === 0
    ? null
    : h(
        "dl",
        { class: "facts", "aria-label": "Metadata" },
        sorted.map(([name, value]) => h("div", { key: name }, h("dt", null, name), h("dd", null, value))),
      );
}
