/** The fields for what an HTTP request must have, in intentions and in routes. */

import { anyOf, comparison, flag, identifier } from "./object-fields.js";
import { list } from "./object-lists.js";

const METHODS = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT", "TRACE"];

/**
 * @param {string} path The object with the conditions.
 * @returns {import("./object-form.js").FormField[]}
 */
export function requestFields(path) {
  return [
    comparison(
      path,
      "Path",
      [
        ["PathPrefix", "starts with"],
        ["PathExact", "is"],
        ["PathRegex", "matches regex"],
      ],
      { none: "any" },
    ),
    anyOf(`${path}.Methods`, "Methods", METHODS, { hint: "Select none to match all methods." }),
    list(`${path}.Header`, "Headers", {
      one: "header",
      fresh: { Name: "", Present: true },
      fields: [
        identifier("Name", "Name"),
        comparison("", "Condition", [
          ["Present", "is present"],
          ["Exact", "is"],
          ["Prefix", "starts with"],
          ["Suffix", "ends with"],
          ["Contains", "contains"],
          ["Regex", "matches regex"],
        ]),
        flag("Invert", "Invert the match"),
        flag("IgnoreCase", "Ignore case"),
      ],
    }),
  ];
}
