/** Keys as paths: `app/web/port` is `port` in the folder `app/web/`. */

import { h } from "../../lib/render.js";

/** @typedef {import("../../lib/page.js").Context} Context */

/**
 * The folder that contains a key or a folder, with a slash at its end; empty at the top.
 * @param {string} name
 */
export function folderOf(name) {
  return name.slice(0, name.slice(0, -1).lastIndexOf("/") + 1);
}

/**
 * The last part of a name, of a folder with its slash.
 * @param {string} name
 */
export function lastPart(name) {
  return name.slice(folderOf(name).length);
}

/**
 * @param {Context} context
 * @param {string} folder Empty, or with a slash at its end.
 */
export function folderLink(context, folder) {
  return context.link("kv", ...folder.split("/"));
}

/**
 * @param {Context} context
 * @param {string} key
 */
export function keyLink(context, key) {
  return context.link("kv", ...key.split("/"), "edit");
}

/**
 * The folders above a key or folder, as links.
 * @param {Context} context
 * @param {string} name
 */
export function trail(context, name) {
  const folders = [];
  for (let folder = folderOf(name); folder !== ""; folder = folderOf(folder)) {
    folders.unshift(h("a", { href: folderLink(context, folder) }, lastPart(folder)));
  }
  return [h("a", { href: folderLink(context, "") }, "Key/Value"), folders.length > 0 ? " › " : null, folders];
}
