/** Finds out whether an address is that of a folder, of a key, or of the form for a new one. */

import { create } from "./keys/create.js";
import { folder } from "./keys/folder.js";
import { key } from "./keys/key.js";

/**
 * @param {import("../lib/page.js").Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function keys(context) {
  const { path = "" } = context.params;
  if (/(^|\/)create$/.test(path)) {
    return create(context, path.slice(0, -"create".length));
  }
  if (/.\/edit$/s.test(path)) {
    return key(context, path.slice(0, -"/edit".length));
  }
  return folder(context, path === "" || path.endsWith("/") ? path : `${path}/`);
}
