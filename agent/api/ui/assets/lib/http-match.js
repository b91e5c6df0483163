/** Conditions on HTTP requests, as routes and intentions have them, in words. */

/**
 * @typedef {object} Value
 * @property {string} Name
 * @property {boolean} [Present]
 * @property {string} [Exact]
 * @property {string} [Prefix]
 * @property {string} [Suffix]
 * @property {string} [Contains]
 * @property {string} [Regex]
 * @property {boolean} [Invert]
 */

/**
 * @typedef {object} HttpMatch
 * @property {string} [PathExact]
 * @property {string} [PathPrefix]
 * @property {string} [PathRegex]
 * @property {Value[]} [Header]
 * @property {Value[]} [QueryParam]
 * @property {string[]} [Methods]
 */

/**
 * Such as "path starts with /v1, method GET"; empty if every request matches.
 * @param {HttpMatch} [match]
 */
export function describeMatch(match = {}) {
  const { PathExact, PathPrefix, PathRegex, Header = [], QueryParam = [], Methods = [] } = match;
  return [
    PathExact && `path is ${PathExact}`,
    PathPrefix && PathPrefix !== "/" && `path starts with ${PathPrefix}`,
    PathRegex && `path matches ${PathRegex}`,
    ...Header.map((header) => `header ${describeValue(header)}`),
    ...QueryParam.map((param) => `query parameter ${describeValue(param)}`),
    Methods.length > 0 && `method ${Methods.join(" or ")}`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** @param {Value} value */
function describeValue({ Name, Exact, Prefix, Suffix, Contains, Regex, Invert }) {
  const not = Invert ? "not " : "";
  if (Exact) {
    return `${Name} is ${not}${Exact}`;
  }
  if (Prefix) {
    return `${Name} ${Invert ? "does not start" : "starts"} with ${Prefix}`;
  }
  if (Suffix) {
    return `${Name} ${Invert ? "does not end" : "ends"} with ${Suffix}`;
  }
  if (Contains) {
    return `${Name} ${Invert ? "does not contain" : "contains"} ${Contains}`;
  }
  if (Regex) {
    return `${Name} ${Invert ? "does not match" : "matches"} ${Regex}`;
  }
  return `${Name} is ${not}present`;
}
