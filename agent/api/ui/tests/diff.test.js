import assert from "node:assert/strict";
import { test } from "node:test";
import { diffLines } from "../assets/lib/diff.js";

/**
 * Checks that the diff contains both texts, and returns the number of changed lines.
 * @param {string[]} before
 * @param {string[]} after
 */
function changes(before, after) {
  const lines = diffLines(before.join("\n"), after.join("\n"));
  const without = (/** @type {string} */ kind) => lines.filter((line) => line.kind !== kind).map(({ text }) => text);
  assert.deepEqual([without("added"), without("removed")], [before, after]);
  return lines.filter(({ kind }) => kind !== "same").length;
}

/**
 * The length of the longest common subsequence, by its definition.
 * @param {string[]} a
 * @param {string[]} b
 * @returns {number}
 */
function common([a, ...as], [b, ...bs]) {
  if (a === undefined || b === undefined) {
    return 0;
  }
  return a === b ? 1 + common(as, bs) : Math.max(common(as, [b, ...bs]), common([a, ...as], bs));
}

test("the diff of all short texts has the fewest changes", () => {
  // Every text of one to four lines, with three different lines.
  const texts = Array.from({ length: 243 }, (_, at) => [...at.toString(3)]).filter(([first]) => first === "1");
  const all = texts.map((text) => text.slice(1)).filter((text) => text.length > 0);
  for (const a of all) {
    for (const b of all) {
      assert.equal(changes(a, b), a.length + b.length - 2 * common(a, b), `${a} to ${b}`);
    }
  }
});

test("long texts are compared, however much they differ", () => {
  const lines = Array.from({ length: 50_000 }, (_, at) => String(at));
  assert.equal(changes(lines, lines.with(1, "x").with(-2, "y")), 4);
  assert.equal(
    changes(
      lines,
      lines.map((line) => `-${line}`),
    ),
    100_000,
  );
});
