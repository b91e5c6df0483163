/** Extra slashes in key names: `/a//b` means `a/b`, but a key that is stored under such a name keeps it. */

/**
 * The name that a typed or imported name stands for.
 * @param {string} name
 */
export function withoutExtraSlashes(name) {
  return name.replace(/\/{2,}/g, "/").replace(/^\//, "");
}

/**
 * The query parameter that makes the agent take stored names literally. Without it, the folder `/` could mean all keys.
 * @param {...string} names Keys or prefixes.
 * @returns {{exact: boolean}}
 */
export function exactly(...names) {
  return { exact: names.some((name) => name !== withoutExtraSlashes(name)) };
}
