/** The parts of a page, of which one is open. Each has its own address. */

import { number } from "../lib/format.js";
import { h } from "../lib/render.js";

/**
 * @typedef {object} Tab
 * @property {string} name The last segment of its address.
 * @property {string} label
 * @property {number} [count] How many entries it has.
 */

/**
 * @param {import("../lib/page.js").Context} context
 * @param {string} label What the parts belong to, for screen readers.
 * @param {string[]} page The address of the page, without that of the part.
 * @param {readonly Tab[]} tabs
 * @param {string} current The name of the open one.
 */
export function tabs(context, label, page, tabs, current) {
  return h(
    "nav",
    { class: "tabs", "aria-label": label },
    tabs.map(({ name, label, count }) =>
      h(
        "a",
        {
          key: name,
          href: context.link(...page, name),
          "aria-current": name === current ? "page" : undefined,
        },
        label,
        count === undefined ? null : h("span", { class: "count" }, ` ${number(count)}`),
      ),
    ),
  );
}

/**
 * Shows the parts of a page. Each is made when it is first shown, so that its queries start only then.
 * @param {Record<string, () => () => import("../lib/render.js").Children>} parts
 */
export function lazy(parts) {
  /** @type {Map<string, () => import("../lib/render.js").Children>} */
  const made = new Map();
  return (/** @type {string} */ name) => {
    const view = made.get(name) ?? parts[name]?.();
    if (view) {
      made.set(name, view);
    }
    return view?.();
  };
}
