/** A unified diff from one version of a text to another. */

import { diffLines } from "../lib/diff.js";
import { plural } from "../lib/format.js";
import { memo } from "../lib/memo.js";
import { h } from "../lib/render.js";

/** Unchanged lines that are shown around a change. */
const CONTEXT = 3;
/** More rows would slow down typing. */
const ROWS_MAX = 2_000;

/** The last result is kept: the page is rendered more often than the texts change. */
const labelled = (/** @type {string} */ old, /** @type {string} */ current) =>
  memo((/** @type {string} */ stored, /** @type {string} */ mine) => [
    h(
      "p",
      { class: "legend" },
      h("span", { class: "removed" }, `− ${old}`),
      h("span", { class: "added" }, `+ ${current}`),
    ),
    // It scrolls, so the keyboard must reach it.
    h("pre", { class: "diff", tabindex: "0", role: "group", "aria-label": "Differences" }, rows(stored, mine)),
  ]);

export const diff = labelled("stored", "yours");
export const changes = labelled("before", "after");

/**
 * @param {string} stored
 * @param {string} mine
 */
function rows(stored, mine) {
  const lines = diffLines(stored, mine);
  const isShown = lines.map((_, at) =>
    lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(({ kind }) => kind !== "same"),
  );
  const all = [];
  let skipped = 0;
  for (const [at, { kind, text }] of lines.entries()) {
    if (all.length >= ROWS_MAX) {
      return [all, gap(`${plural(lines.length - at + skipped, "more line")} not shown`)];
    }
    if (isShown[at]) {
      all.push(h({ same: "span", removed: "del", added: "ins" }[kind], null, text));
      continue;
    }
    skipped += 1;
    if (isShown[at + 1] !== false) {
      all.push(gap(plural(skipped, "unchanged line")));
      skipped = 0;
    }
  }
  return all;
}

/** @param {string} text */
function gap(text) {
  return h("span", { class: "gap" }, text);
}
