/**
 * Boxes in columns, with arrows from left to right. All rows have the same height, so the arrows are computed and nothing is
 * measured. Screen readers, keyboards and narrow screens get tables instead, which a checkbox shows to everybody.
 */

import { h } from "../lib/render.js";

/** @typedef {import("../lib/render.js").Children} Children */
/** @typedef {"plain" | "denied" | "conditional"} Style */

/**
 * @typedef {object} Box
 * @property {string} id Unique in its column.
 * @property {Children} content One or two lines. Links and buttons need `tabindex: "-1"`.
 * @property {boolean} [isMain]
 * @property {{id: string, style?: Style}[]} [to] Arrows to boxes of the next column.
 */

/** @typedef {{title: string, boxes: Box[], empty?: string, isNarrow?: boolean}} Column */

/** A column shows no more boxes. If one has more, the tables are shown too. */
const BOXES_MAX = 12;

/**
 * @param {import("../lib/page.js").Context} context
 * @param {string} name What it shows, in one word. The address has `NAME=table` while the tables replace it.
 * @param {Column[]} all
 * @param {Children} tables
 */
export function diagram(context, name, all, tables) {
  const isTable = context.option(name) === "table";
  const columns = all.map((column) => ({ ...column, boxes: column.boxes.slice(0, BOXES_MAX) }));
  const rows = Math.max(1, ...columns.map(({ boxes }) => boxes.length));
  const isCut = all.some(({ boxes }) => boxes.length > BOXES_MAX);
  return [
    h(
      "label",
      { class: "option diagram-toggle" },
      h("input", {
        type: "checkbox",
        "aria-label": `Show as table: ${name}`,
        checked: isTable,
        onchange: ({ currentTarget }) => context.setOption(name, currentTarget.checked ? "table" : ""),
      }),
      "Show as table",
    ),
    h(
      "div",
      { class: isTable ? "diagram replaced" : "diagram", "aria-hidden": "true" },
      columns.map((column, at) => {
        const before = columns[at - 1]?.boxes;
        const count = all[at]?.boxes.length ?? 0;
        const title = count > BOXES_MAX ? `${column.title} (${BOXES_MAX} of ${count})` : column.title;
        return [before ? arrows(before, column.boxes, rows) : null, stack({ ...column, title }, before ?? [])];
      }),
    ),
    h("div", { class: isCut || isTable ? "diagram-tables shown" : "diagram-tables" }, tables),
  ];
}

/**
 * @param {Column} column
 * @param {Box[]} before
 */
function stack({ title, boxes, empty, isNarrow }, before) {
  const targets = new Set(before.flatMap(({ to = [] }) => to.map(({ id }) => id)));
  return h(
    "div",
    { class: isNarrow ? "column narrow" : "column" },
    h("p", { class: "title" }, title),
    h(
      "div",
      { class: "stack" },
      boxes.length === 0 ? h("div", { class: "box none" }, empty) : null,
      boxes.map(({ id, content, isMain }) =>
        h("div", { key: id, class: `box${isMain ? " main" : ""}${targets.has(id) ? " target" : ""}` }, content),
      ),
    ),
  );
}

/**
 * @param {Box[]} left
 * @param {Box[]} right
 * @param {number} rows The height of the diagram. Shorter columns are centred.
 */
function arrows(left, right, rows) {
  const middle = (/** @type {Box[]} */ boxes, /** @type {number} */ at) => (rows - boxes.length) / 2 + at + 0.5;
  const paths = left.flatMap(({ to = [] }, from) =>
    to.map(({ id, style = "plain" }) => {
      const at = right.findIndex((box) => box.id === id);
      const [start, end] = [middle(left, from), middle(right, at)];
      return at < 0 ? null : h("path", { class: style, d: `M0 ${start}C5 ${start} 4 ${end} 9 ${end}H10` });
    }),
  );
  return h("div", { class: "arrows" }, h("svg", { viewBox: `0 0 10 ${rows}`, preserveAspectRatio: "none" }, paths));
}
