/** A text area for JSON: says in which line it is wrong, and can put it in order. */

import { parseJson, showJson } from "../lib/json.js";
import { h } from "../lib/render.js";
import { withLineNumbers } from "./line-numbers.js";
import { button, field } from "./parts.js";
import { TypedText } from "./typed-text.js";

const ROWS_MIN = 2;
const ROWS_MAX = 32;

/**
 * What a JSON field remembers between two views.
 * @param {unknown} value An undefined one is shown as an empty text, and the other way round.
 * @param {() => void} update
 */
export function jsonText(value, update) {
  return new TypedText(
    value === undefined ? "" : showJson(value),
    (text) => (text.trim() === "" ? { value: undefined } : parseJson(text)),
    update,
  );
}

/**
 * @param {string} label
 * @param {object} options
 * @param {string} options.id
 * @param {TypedText} options.json From `jsonText`.
 * @param {string} [options.hint]
 * @param {string} [options.error] What else is wrong, such as the agent's answer.
 */
export function jsonField(label, { id, json, hint, error }) {
  const lines = json.text.split("\n").length;
  return h(
    "div",
    { class: "json", key: id },
    field(label, {
      tag: "textarea",
      wrap: withLineNumbers,
      hint,
      error: json.error?.message ?? error,
      input: {
        id,
        value: json.text,
        rows: Math.min(Math.max(lines, ROWS_MIN), ROWS_MAX),
        spellcheck: "false",
        autocomplete: "off",
        autocapitalize: "off",
        oninput: (event) => json.change(event.currentTarget.value),
        // Says what is wrong when the user is done with it, not while they type.
        onchange: () => json.read(),
      },
    }),
    json.text === "" ? null : button("Format", { "aria-label": `Format ${label}`, onclick: () => format(id, json) }),
  );
}

/**
 * Indents the text, or shows where it is wrong.
 * @param {string} id
 * @param {TypedText} json
 */
function format(id, json) {
  const read = json.read();
  if (!read) {
    json.showError(id);
  } else if (read.value !== undefined) {
    json.change(showJson(read.value));
  }
}
