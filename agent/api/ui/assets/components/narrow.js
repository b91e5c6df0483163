/** A search for words and the choice of a state, for lists that are part of a page. */

import { finds, parseWords, searchField, searchText, setSearchText } from "./search.js";
import { chosenStates, stateFilter } from "./state-filter.js";

/** @typedef {import("./parts.js").Health} Health */

/** Fewer rows are seen at a glance. */
const SEARCHED_FROM = 8;

/**
 * What is above the list, and the rows that are left.
 * @template Row
 * @param {import("../lib/page.js").Context} context
 * @param {object} options
 * @param {string} options.label
 * @param {string} options.hint What can be searched for.
 * @param {readonly Row[]} options.rows
 * @param {(row: Row) => readonly string[]} options.texts Where words are looked for.
 * @param {(row: Row) => Health} [options.stateOf] Without it, no state can be chosen.
 */
export function narrow(context, { label, hint, rows, texts, stateOf }) {
  const value = searchText(context);
  const chosen = stateOf && chosenStates(context);
  if (rows.length < SEARCHED_FROM && value === "" && !chosen) {
    return { controls: null, rows };
  }
  const words = parseWords(value);
  const found = rows.filter((row) => finds({ words }, texts(row)));
  const search = (/** @type {string} */ text) => setSearchText(context, text);
  return {
    controls: [searchField({ label, hint, value, search }), stateOf ? stateFilter(context, found.map(stateOf)) : null],
    rows: chosen ? found.filter((row) => chosen.includes(stateOf(row))) : found,
  };
}
