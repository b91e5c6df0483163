/** One config entry: a new one, or one that exists. */

import { newEntry } from "./config/new.js";
import { oneEntry } from "./config/one.js";

/** @type {import("../lib/page.js").PageModule["default"]} */
export default function configEntry(context) {
  const { kind, name } = context.params;
  return kind === undefined || name === undefined ? newEntry(context) : oneEntry(context, kind, name);
}
