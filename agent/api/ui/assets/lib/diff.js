/** Compares two texts line by line, with the algorithm of Myers (1986). */

/** @typedef {{kind: "same" | "removed" | "added", text: string}} Line */

/** Time and memory grow with the square of the changed lines. Beyond this, the differing part is shown as one block. */
const EDITS_MAX = 1_000;

/**
 * The lines of both texts, with the fewest changes that turn the first into the second.
 * @param {string} before
 * @param {string} after
 * @returns {Line[]}
 */
export function diffLines(before, after) {
  const [a, b] = [before.split("\n"), after.split("\n")];
  const shorter = Math.min(a.length, b.length);
  let start = 0;
  while (start < shorter && a[start] === b[start]) {
    start += 1;
  }
  let end = 0;
  while (end < shorter - start && a.at(-1 - end) === b.at(-1 - end)) {
    end += 1;
  }
  const [old, next] = [a.slice(start, a.length - end), b.slice(start, b.length - end)];
  const middle = shortestEdit(old, next) ?? [...mark("removed", old), ...mark("added", next)];
  return [...mark("same", a.slice(0, start)), ...middle, ...mark("same", a.slice(a.length - end))];
}

/**
 * @param {Line["kind"]} kind
 * @param {string[]} lines
 * @returns {Line[]}
 */
function mark(kind, lines) {
  return lines.map((text) => ({ kind, text }));
}

/**
 * A way through both texts: its last edit, then equal lines from `from` to `x` of the first text.
 * @typedef {{x: number, from: number, edit?: Line, previous?: Path}} Path
 */

/**
 * @param {string[]} a
 * @param {string[]} b
 * @returns {Line[] | undefined} Undefined if it takes more than `EDITS_MAX` edits.
 */
function shortestEdit(a, b) {
  /** The furthest path on each diagonal `x - y`. @type {Map<number, Path>} */
  const furthest = new Map();
  for (let edits = 0; edits <= EDITS_MAX; edits += 1) {
    for (let k = -edits; k <= edits; k += 2) {
      const [left, above] = [furthest.get(k - 1), furthest.get(k + 1)];
      /** @type {Path} */
      let path = { x: 0, from: 0 };
      if (above && (!left || left.x < above.x)) {
        path = { x: above.x, from: above.x, previous: above, edit: { kind: "added", text: b[above.x - k - 1] ?? "" } };
      } else if (left) {
        path = { x: left.x + 1, from: left.x + 1, previous: left, edit: { kind: "removed", text: a[left.x] ?? "" } };
      }
      while (path.x < a.length && path.x - k < b.length && a[path.x] === b[path.x - k]) {
        path.x += 1;
      }
      if (path.x >= a.length && path.x - k >= b.length) {
        return linesOf(path, a);
      }
      furthest.set(k, path);
    }
  }
  return undefined;
}

/**
 * @param {Path} last
 * @param {string[]} a
 */
function linesOf(last, a) {
  const parts = [];
  for (let /** @type {Path | undefined} */ path = last; path; path = path.previous) {
    parts.push(mark("same", a.slice(path.from, path.x)), path.edit ? [path.edit] : []);
  }
  return parts.reverse().flat();
}
