/** Remembers the last result of a costly function, for views that are shown again without a change of their data. */

/**
 * @template {readonly unknown[]} Values
 * @template Result
 * @param {(...values: Values) => Result} compute Depends on its values alone.
 * @returns {(...values: Values) => Result}
 */
export function memo(compute) {
  /** @type {{values: Values, result: Result} | undefined} */
  let last;
  return (...values) => {
    if (!last || values.some((value, at) => value !== last?.values[at])) {
      last = { values, result: compute(...values) };
    }
    return last.result;
  };
}
