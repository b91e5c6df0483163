/** Collects the warnings that the agent sends in the headers of its responses. */

const WARNING_HEADER = /^x-consul-.+-warning$/;

/** The requests that caused each warning, by its text. @type {Map<string, Set<string>>} */
const shown = new Map();

/** Dismissed texts. Pages repeat their reads, which must not bring these back. @type {Set<string>} */
const dismissed = new Set();

/** Has the event `change` when the warnings have changed. */
export const warningEvents = new EventTarget();

/**
 * @param {string} method
 * @param {string} path
 * @param {Headers} headers Of the response.
 */
export function collectWarnings(method, path, headers) {
  for (const [name, text] of headers) {
    if (WARNING_HEADER.test(name) && !(method === "GET" && dismissed.has(text))) {
      shown.set(text, (shown.get(text) ?? new Set()).add(`${method} ${decodeURIComponent(path)}`));
      warningEvents.dispatchEvent(new Event("change"));
    }
  }
}

/** @returns {{text: string, requests: string[]}[]} */
export function warnings() {
  return [...shown].map(([text, requests]) => ({ text, requests: [...requests] }));
}

export function dismissWarnings() {
  for (const text of shown.keys()) {
    dismissed.add(text);
  }
  shown.clear();
  warningEvents.dispatchEvent(new Event("change"));
}

/** Called when the user goes on to something that the warnings are not about. */
export function resetWarnings() {
  dismissWarnings();
  dismissed.clear();
}
