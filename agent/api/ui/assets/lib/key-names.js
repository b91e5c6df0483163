/** Extra slashes in key names: `/a` means `a`, but a key that is stored under such a name keeps it. */

/**
 * The name that a typed or imported name stands for.
 * @param {string} name
 */
export function withoutLeadingSlashes(name) {
  return name.replace(/^\/+/, "");
}

/**
 * The query parameter that makes the agent take stored names literally. Without it, the folder `/` could mean all keys.
 * @param {...string} names Keys or prefixes.
 * @returns {{exact: boolean}}
 */
export function exactly(...names) {
  return { exact: names.some((name) => name.startsWith("/") || name.includes("//")) };
}
