/** The icons, as lines in a square of 16 by 16. */

import { h } from "../lib/render.js";

const PATHS = {
  passing: "M3 8.500 6.500 12 13 4.500",
  warning: "M8 2.500 14.500 13.500h-13zM8 6.500v3.500M8 11.500v.5",
  critical: "M4 4l8 8M12 4l-8 8",
  unknown: "M4 8h8",
  leader: "M2.500 12.500h11M2.500 10 2 4.500l3.500 2.500L8 3l2.500 4L14 4.500 13.500 10z",
  folder: "M1.500 4v9h13V5.500H8L6.500 4z",
  key: "M10.500 9a3.500 3.500 0 1 0-3.300-2.300L2 12v2h2.500v-1.500H6V11l1.300-1.300A3.500 3.500 0 0 0 10.500 9zM11 5v.1",
  lock: "M3.500 7h9v7h-9zM5.500 7V4.500a2.500 2.500 0 0 1 5 0V7",
  search: "M7 11.500a4.500 4.500 0 1 0 0-9 4.500 4.500 0 0 0 0 9zM10.500 10.500 14 14",
  add: "M8 3v10M3 8h10",
  remove: "M3 4.500h10M6 4.500V3h4v1.500M4.500 4.500 5 13.500h6l.5-9",
  copy: "M5.500 5.500h8v8h-8zM10.500 5.500v-3h-8v8h3",
  next: "M6 3.500 10.500 8 6 12.500",
  up: "M3.500 10 8 5.500 12.500 10",
  down: "M3.500 6 8 10.500 12.500 6",
};

/** @typedef {keyof typeof PATHS} IconName */

/**
 * An icon beside a text that says the same; screen readers do not see it.
 * @param {IconName} name
 */
export function icon(name) {
  return h("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, h("path", { d: PATHS[name] }));
}
