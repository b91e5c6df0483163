/** What a page is, and what it gets to work with. */

import { Live } from "./live.js";
import { may, mayAny } from "./rights.js";
import { address } from "./routes.js";
import { onTokenChange } from "./token.js";

/** @typedef {import("./render.js").Children} Children */
/** @typedef {import("./rights.js").Right} Right */

/**
 * @typedef {object} Page
 * @property {() => string} title
 * @property {() => Children} view Called after each change: it only describes what to show.
 * @property {() => boolean} [isUnsaved] Whether leaving the page loses what the user typed. Then it asks first.
 */

/** @typedef {{default: (context: Context) => Page}} PageModule */

/** What a page works with, while it is open. */
export class Context {
  /**
   * @param {object} place
   * @param {string} place.dc
   * @param {Record<string, string>} place.params
   * @param {AbortSignal} signal Ends with the page.
   * @param {() => void} update Shows the page again.
   * @param {(address: string, replace?: boolean) => void} go Opens another page.
   * @param {(text: string, isError?: boolean) => void} say Shows the result of an action for some seconds.
   */
  constructor({ dc, params }, signal, update, go, say) {
    this.dc = dc;
    /** The parameters of the address. `tab` changes while the page is open. */
    this.params = params;
    this.signal = signal;
    this.update = update;
    this.go = go;
    this.say = say;
  }

  /**
   * Data that stays current while the page is open.
   * @template T
   * @param {string} path
   * @param {Record<string, string | number | boolean | undefined>} [query]
   * @param {number} [every] In milliseconds, for endpoints that do not block.
   * @returns {Live<T>}
   */
  live(path, query, every) {
    const { signal, update: changed } = this;
    return new Live(path, { signal, changed, query: { dc: this.dc, ...query }, every });
  }

  /**
   * Whether the token may do something. Not allowed until that is known; then the page is shown again.
   * @param {Right["Resource"]} resource
   * @param {Right["Access"]} access
   * @param {string} [segment]
   * @returns {{allowed: boolean, isKnown: boolean}}
   */
  right(resource, access, segment) {
    const right = { allowed: false, isKnown: false };
    const ask = async () => {
      right.allowed = await may(this.dc, resource, access, segment);
      right.isKnown = true;
      this.update();
    };
    ask();
    onTokenChange(ask, this.signal);
    return right;
  }

  /**
   * Whether the token may do something to at least one name. False until that is known; then the page is shown again.
   * @param {Right["Resource"]} resource
   * @param {Right["Access"]} access
   * @param {Promise<readonly string[]>} names Those that the page knows.
   * @returns {{allowed: boolean}}
   */
  rightToAny(resource, access, names) {
    const right = { allowed: false };
    names
      .then((known) => mayAny(this.dc, resource, access, known))
      .then((allowed) => {
        right.allowed = allowed;
        this.update();
      });
    return right;
  }

  /**
   * The address of a page in the same datacenter.
   * @param {...string} segments
   */
  link(...segments) {
    return address(this.dc, ...segments);
  }

  /**
   * A value in the address after the question mark, such as what is searched for.
   * @param {string} name
   */
  option(name) {
    return new URLSearchParams(location.search).get(name) ?? "";
  }

  /**
   * Changes such a value, so that the address can be shared, and shows the page again.
   * @param {string} name
   * @param {string} value An empty one is left out.
   */
  setOption(name, value) {
    const options = new URLSearchParams(location.search);
    if (value === "") {
      options.delete(name);
    } else {
      options.set(name, value);
    }
    const search = options.size > 0 ? `?${options}` : "";
    history.replaceState(history.state, "", location.pathname + search);
    this.update();
  }
}
