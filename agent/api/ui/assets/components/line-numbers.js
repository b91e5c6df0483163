/** Line numbers beside a text area. */

import { memo } from "../lib/memo.js";
import { h } from "../lib/render.js";

const numbers = memo((/** @type {number} */ count) => Array.from({ length: count }, (_, at) => at + 1).join("\n"));

/**
 * @param {import("../lib/render.js").VNode} area Its `value` must follow what is typed. Its lines are not wrapped.
 */
export function withLineNumbers(area) {
  const count = String(area.props.value ?? "").split("\n").length;
  return h(
    "div",
    { class: "numbered" },
    h("div", { class: "gutter", "aria-hidden": "true" }, h("span", null, count), h("div", null, numbers(count))),
    h("textarea", { ...area.props, wrap: "off", onscroll: followScroll }),
  );
}

/** @param {Event} event */
function followScroll({ currentTarget }) {
  if (currentTarget instanceof HTMLTextAreaElement) {
    currentTarget.parentElement?.querySelector(".gutter div")?.scrollTo(0, currentTarget.scrollTop);
  }
}
