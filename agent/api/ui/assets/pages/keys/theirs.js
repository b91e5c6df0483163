/** What others have stored while the user was changing the same key. */

import { diff } from "../../components/diff.js";
import { button, notice } from "../../components/parts.js";
import { h } from "../../lib/render.js";
import { Typed } from "./value.js";

/** @typedef {import("./draft.js").Draft} Draft */

/**
 * Says that the key is not what the user began with, and lets the user decide.
 * @param {Draft} draft
 * @param {object} options
 * @param {boolean} options.isComparing Whether `theirs` is shown.
 * @param {() => void} options.compare Shows or hides it.
 * @param {() => void} options.replace
 * @param {() => void} options.discard
 */
export function outdated({ stored }, { isComparing, compare, replace, discard }) {
  const what = stored ? "changed" : "deleted";
  return notice(
    "warning",
    h("p", null, `Someone else has ${what} this key while you were editing it. Your changes are not saved yet.`),
    h(
      "div",
      { class: "actions" },
      // The same button in both cases, so that a double click does no harm.
      button(isComparing ? "Hide differences" : "Compare", { onclick: compare }),
      isComparing
        ? [
            button(stored ? "Overwrite with my version" : "Create the key again", { kind: "danger", onclick: replace }),
            button("Discard my changes", { onclick: discard }),
          ]
        : null,
    ),
  );
}

/**
 * What saving would change in the stored value.
 * @param {Draft} draft
 */
export function theirs({ stored, typed, flags }) {
  return h(
    "section",
    { class: "theirs", "aria-labelledby": "theirs" },
    h("h2", { id: "theirs", tabindex: "-1", created: (element) => element.focus() }, "Differences"),
    stored ? content(stored.value, typed) : h("p", null, "The key was deleted."),
    stored && stored.flags !== flags ? h("p", null, `Stored flags: ${stored.flags}. Yours: ${flags}.`) : null,
  );
}

/**
 * @param {import("./value.js").Bytes} value
 * @param {Typed} mine
 */
function content(value, mine) {
  const own = Typed.of(value);
  const { text } = own.as(mine.form) ?? own;
  return diff(text, mine.text);
}
