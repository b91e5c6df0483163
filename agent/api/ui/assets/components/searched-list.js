/** A list that is searched: for words by the page, and for an expression of the filter language by the agent. */

import { Live, sleep } from "../lib/live.js";
import { finds, parseSearch, searchField, searchText, setSearchText } from "./search.js";

/** How the answer to a wrong expression begins. Its status is the one of all internal errors. */
const REFUSAL = "Failed to create boolean expression evaluator: ";
/** An expression is sent when the user has stopped typing for so long. */
const TYPING_MS = 300;

/** @template Row */
export class SearchedList {
  /** Why the agent refuses the expression. */
  refusal = "";

  /**
   * @param {import("../lib/page.js").Context} context
   * @param {string} path An endpoint that takes the parameter `filter`.
   * @param {Record<string, string | boolean>} [query] Its other parameters.
   */
  constructor(context, path, query = {}) {
    this.context = context;
    this.path = path;
    this.query = query;
    /** @private */
    this.asking = new AbortController();
    /** The last answer that was not a refusal. */
    this.live = this.ask();
  }

  /** What is searched for. */
  get text() {
    return searchText(this.context);
  }

  /**
   * @param {string} label
   * @param {string} hint An example.
   */
  field(label, hint) {
    return searchField({ label, hint, value: this.text, search: (text) => this.search(text), error: this.refusal });
  }

  /**
   * @private
   * @param {string} text
   */
  async search(text) {
    const before = parseSearch(this.text).filter;
    setSearchText(this.context, text);
    if (parseSearch(text).filter === before) {
      return;
    }
    this.asking.abort();
    this.asking = new AbortController();
    const { signal } = this.asking;
    await sleep(TYPING_MS, signal);
    if (!signal.aborted) {
      this.ask();
    }
  }

  /**
   * The rows that the words are in.
   * @param {readonly Row[]} rows
   * @param {(row: Row) => readonly (string | undefined)[]} texts Where words are looked for.
   */
  found(rows, texts) {
    const search = parseSearch(this.text);
    return search.words.length > 0 ? rows.filter((row) => finds(search, texts(row))) : rows;
  }

  /**
   * @private
   * @returns {Live<Row[]>}
   */
  ask() {
    const { context, asking } = this;
    /** @type {Live<Row[]>} */
    const live = new Live(this.path, {
      signal: AbortSignal.any([context.signal, asking.signal]),
      query: { ...this.query, dc: context.dc, filter: parseSearch(this.text).filter },
      changed: () => {
        const message = live.error?.message ?? "";
        const isRefused = message.startsWith(REFUSAL);
        this.refusal = isRefused ? `Invalid filter: ${message.slice(REFUSAL.length)}` : "";
        if (isRefused) {
          // The same expression would be refused again.
          asking.abort();
        } else {
          this.live = live;
        }
        context.update();
      },
    });
    return live;
  }
}
