/** A search that takes words, or an expression of the API's filter language. */

import { h } from "../lib/render.js";
import { icon } from "./icons.js";

/** What only an expression contains. */
const OPERATOR = /(==|!=|\bis (not )?empty\b|\b(not )?(in|contains|matches)\b\s+["\w])/;

/**
 * @typedef {object} Search
 * @property {string} [filter] An expression for the parameter `filter`.
 * @property {string[]} words In lower case; each must occur.
 */

/**
 * @param {string} text
 * @returns {Search}
 */
export function parseSearch(text) {
  const trimmed = text.trim();
  return OPERATOR.test(trimmed) ? { filter: trimmed, words: [] } : { words: parseWords(trimmed) };
}

/**
 * For what the API cannot filter.
 * @param {string} text
 */
export function parseWords(text) {
  return text.toLowerCase().split(/\s+/).filter(Boolean);
}

/**
 * Whether every word occurs in one of the texts.
 * @param {Pick<Search, "words">} search
 * @param {readonly (string | undefined)[]} texts
 */
export function finds({ words }, texts) {
  return words.every((word) => texts.some((text) => text?.toLowerCase().includes(word)));
}

/**
 * What is searched for, by the address. Links of Consul's interface have it as `filter`.
 * @param {import("../lib/page.js").Context} context
 */
export function searchText(context) {
  return context.option("search") || context.option("filter");
}

/**
 * @param {import("../lib/page.js").Context} context
 * @param {string} text
 */
export function setSearchText(context, text) {
  context.setOption("filter", "");
  context.setOption("search", text);
}

/**
 * @param {object} options
 * @param {string} options.label
 * @param {string} options.hint An example.
 * @param {string} options.value
 * @param {(value: string) => void} options.search
 * @param {string} [options.error] What is wrong with the search.
 */
export function searchField({ label, hint, value, search, error }) {
  return h(
    "search",
    { class: "search" },
    icon("search"),
    h("input", {
      type: "search",
      "aria-label": label,
      "aria-invalid": error ? "true" : undefined,
      "aria-describedby": error ? "search-error" : undefined,
      placeholder: hint,
      value,
      autocomplete: "off",
      spellcheck: "false",
      oninput: (event) => search(event.currentTarget.value),
    }),
    // Always there, because a screen reader announces only changes of what it knows.
    h("p", { class: "error", id: "search-error", role: "status" }, error),
  );
}
