/** A table that stays quick with thousands of rows, and becomes a list of cards on a phone. */

import { number } from "../lib/format.js";
import { h } from "../lib/render.js";
import { icon } from "./icons.js";
import { button } from "./parts.js";

/** @typedef {import("../lib/render.js").Children} Children */

/** How many rows are shown at first, and added when the end is in sight. */
const STEP = 200;
/** So many rows come by scrolling; more of them would make each update slow, so they are only added by the button. */
const SCROLLED_MAX = 1_000;

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} label
 * @property {(row: Row) => Children} cell
 * @property {(row: Row) => string | number} [sort] What the column is sorted by; without it, it cannot be sorted.
 * @property {"number" | "action"} [kind] Aligned on the right.
 */

/** What a table remembers between two views. A page makes one for each table. */
export class TableState {
  shown = STEP;
  column = "";
  descending = false;

  /** @param {() => void} update */
  constructor(update) {
    this.update = update;
  }

  /** @param {string} column */
  sortBy(column) {
    this.descending = this.column === column && !this.descending;
    this.column = column;
    this.update();
  }

  more() {
    this.shown += STEP;
    this.update();
  }
}

/** A table whose order is in the address, such as `sort=Name:desc`. */
export class SharedTableState extends TableState {
  /**
   * @param {import("../lib/page.js").Context} context
   * @param {string} column What the table is sorted by at first.
   */
  constructor(context, column) {
    super(context.update);
    const [chosen, order] = context.option("sort").split(":");
    this.context = context;
    this.column = chosen || column;
    this.descending = order === "desc";
  }

  /** @param {string} column */
  sortBy(column) {
    super.sortBy(column);
    this.context.setOption("sort", `${column}:${this.descending ? "desc" : "asc"}`);
  }
}

/**
 * @template Row
 * @param {object} options
 * @param {string} options.label What the table contains, for screen readers.
 * @param {Column<Row>[]} options.columns The first one names the row.
 * @param {readonly Row[]} options.rows
 * @param {(row: Row) => string} options.key
 * @param {(row: Row) => Children} [options.below] What is open below a row, over all columns; null if nothing is.
 * @param {Children} options.empty What to show without rows.
 * @param {TableState} options.state
 */
export function table({ label, columns, rows, key, below, empty, state }) {
  if (rows.length === 0) {
    return h("p", { class: "empty" }, empty);
  }
  const sorted = sort(columns, rows, state);
  const rest = rows.length - state.shown;
  return [
    h(
      "table",
      { "aria-label": label, "aria-rowcount": rows.length + 1 },
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          columns.map((column) => head(column, state)),
        ),
      ),
      h(
        "tbody",
        null,
        sorted.slice(0, state.shown).map((row) => {
          const more = below?.(row);
          return [
            h(
              "tr",
              { key: key(row) },
              columns.map((column, at) => cell(column, row, at)),
            ),
            more
              ? h("tr", { key: `below ${key(row)}`, class: "below" }, h("td", { colspan: columns.length }, more))
              : null,
          ];
        }),
      ),
    ),
    rest > 0
      ? button(`Show more (${number(rest)} left)`, {
          key: `more ${state.shown}`,
          onclick: () => state.more(),
          created: (element) => state.shown < SCROLLED_MAX && whenVisible(element, () => state.more()),
        })
      : null,
  ];
}

/**
 * @template Row
 * @param {Column<Row>} column
 * @param {TableState} state
 */
function head({ label, sort, kind }, state) {
  const isSorted = state.column === label;
  const order = state.descending ? "descending" : "ascending";
  return h(
    "th",
    { scope: "col", class: kind, "aria-sort": isSorted ? order : undefined },
    sort
      ? h(
          "button",
          { type: "button", onclick: () => state.sortBy(label) },
          label,
          isSorted ? icon(state.descending ? "down" : "up") : null,
        )
      : label,
  );
}

/**
 * @template Row
 * @param {Column<Row>} column
 * @param {Row} row
 * @param {number} at
 */
function cell({ label, cell, kind }, row, at) {
  return at === 0 ? h("th", { scope: "row" }, cell(row)) : h("td", { class: kind, "data-label": label }, cell(row));
}

/**
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {readonly Row[]} rows
 * @param {TableState} state
 */
function sort(columns, rows, state) {
  const by = columns.find((column) => column.label === state.column)?.sort;
  if (!by) {
    return rows;
  }
  const order = new Intl.Collator("en", { numeric: true });
  const direction = state.descending ? -1 : 1;
  const compare = (/** @type {Row} */ a, /** @type {Row} */ b) => {
    const [left, right] = [by(a), by(b)];
    return typeof left === "number" && typeof right === "number"
      ? left - right
      : order.compare(String(left), String(right));
  };
  return rows.toSorted((a, b) => direction * compare(a, b));
}

/**
 * @param {Element} element
 * @param {() => void} call
 */
function whenVisible(element, call) {
  const observer = new IntersectionObserver((entries) => {
    if (entries.some((entry) => entry.isIntersecting)) {
      observer.disconnect();
      call();
    }
  });
  observer.observe(element);
}
