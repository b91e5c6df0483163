/** Reads the names in a folder page by page, and afterwards only their changes. */

import { get, path } from "../../lib/http.js";
import { exactly } from "../../lib/key-names.js";
import { Live } from "../../lib/live.js";

/**
 * @typedef {object} NamesPage
 * @property {boolean} Whole
 * @property {string[]} Keys
 * @property {string[]} Deleted
 * @property {string} Next
 * @property {string} Cursor
 */

/**
 * The names in a folder, which stay current while the page is open.
 * @param {import("../../lib/page.js").Context} context
 * @param {string} folder
 * @param {string | undefined} separator Without one, the names include those in subfolders.
 * @returns {Live<string[]>}
 */
export function liveNames({ signal, update: changed, dc }, folder, separator) {
  const query = { dc, keys: true, separator, ...exactly(folder) };
  return new Live(path`/v1/kv/${folder}`, { signal, changed, query, request: namesQuery() });
}

/**
 * A replacement for `get` that remembers the names, and returns all of them in each response.
 * @returns {typeof get}
 */
function namesQuery() {
  /** @type {string[]} */
  let names = [];
  let cursor = "";

  return async (url, { query = {}, signal } = {}) => {
    const response = await get(url, { query: { ...query, "changes-since": cursor || true }, signal });
    /** @type {NamesPage} */
    const first = response.data;
    const found = [...first.Keys];

    for (let next = first.Next; next !== "";) {
      const pageQuery = { ...query, index: undefined, wait: undefined, "page-after": next };
      const page = await get(url, { query: pageQuery, signal });
      if (viewOf(page.data) !== viewOf(first)) {
        // `Live` asks again.
        throw new Error("The leader or the permissions changed between two pages");
      }
      found.push(...page.data.Keys);
      next = page.data.Next;
    }

    names = first.Whole ? found : merge(names, found, first.Deleted);
    cursor = first.Cursor;
    return { ...response, data: names };
  };
}

/**
 * The part of the cursor that is the same in all pages that fit together.
 * @param {NamesPage} page
 */
function viewOf(page) {
  return page.Cursor.split("-")[1];
}

/**
 * @param {string[]} names
 * @param {string[]} changed
 * @param {string[]} deleted
 */
function merge(names, changed, deleted) {
  const all = new Set([...names, ...changed]);
  for (const name of deleted) {
    all.delete(name);
  }
  return [...all].sort();
}
