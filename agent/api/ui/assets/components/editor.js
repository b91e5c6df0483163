/** Shows a draft: as a form or as JSON, with what is wrong, and the button that saves it. */

import { showJson } from "../lib/json.js";
import { h } from "../lib/render.js";
import { diff } from "./diff.js";
import { GONE } from "./draft.js";
import { jsonField } from "./json-field.js";
import { focusSoon } from "./object-form.js";
import { button, notice } from "./parts.js";

/** @typedef {import("./draft.js").Draft} Draft */
/** @typedef {import("./object-form.js").FormField} FormField */
/** @typedef {import("../lib/render.js").Children} Children */

/**
 * @param {Draft} draft
 * @param {object} options
 * @param {FormField[] | undefined} options.fields Without them, it is edited as JSON.
 * @param {() => void} options.save
 * @param {string} options.saveLabel
 * @param {boolean} [options.hasJson] Whether it can be edited as JSON besides.
 * @param {(message: string) => Children} [options.remedy] What to do about an error of the agent.
 * @returns {Children}
 */
export function editor(draft, { fields, save, saveLabel, hasJson = false, remedy }) {
  const { form, json } = draft;
  if (!form) {
    return null;
  }
  const errors = [form.error, ...form.errors.values()].filter(Boolean);
  return h(
    "form",
    {
      key: draft.id,
      class: "editor",
      novalidate: true,
      onsubmit: (event) => {
        event.preventDefault();
        save();
      },
    },
    draft.isOutdated ? outdated(draft) : null,
    hasJson && fields ? tabs(draft) : null,
    json ? jsonField("JSON", { id: draft.id, json, error: errors.join(" ") }) : form.view(fields ?? []),
    !json && form.error ? notice("critical", h("p", { tabindex: "-1" }, form.error)) : null,
    remedy ? errors.map(remedy) : null,
    h(
      "div",
      { class: "actions" },
      h(
        "button",
        { type: "submit", class: "button main", id: `${draft.id}-save` },
        draft.isSaving ? "Saving…" : saveLabel,
      ),
    ),
  );
}

/** @param {Draft} draft */
function tabs(draft) {
  const tab = (/** @type {string} */ name, /** @type {boolean} */ isOpen) =>
    button(name, { "aria-pressed": String(isOpen), onclick: () => (isOpen ? undefined : draft.toggle()) });
  return h(
    "div",
    { class: "tabs", role: "group", "aria-label": "Edit as" },
    tab("Form", !draft.asJson),
    tab("JSON", draft.asJson),
  );
}

/** @param {Draft} draft */
function outdated(draft) {
  const isGone = draft.current === GONE;
  const choose = (/** @type {() => void} */ choice) => {
    choice();
    // The notice with the buttons is gone then.
    focusSoon(`${draft.id}-save`);
  };
  return notice(
    "warning",
    h(
      "p",
      { id: `${draft.id}-outdated`, tabindex: "-1" },
      isGone
        ? "Someone else has deleted this while you were editing it. If you keep your version, saving creates it again."
        : "Someone else has changed this while you were editing it. If you keep your version, saving replaces theirs.",
    ),
    isGone
      ? null
      : h(
          "details",
          null,
          h("summary", null, "Show differences"),
          diff(showJson(JSON.parse(draft.current)), draft.json?.text ?? showJson(draft.form?.object)),
        ),
    h(
      "div",
      { class: "actions" },
      button("Discard my version", { onclick: () => choose(() => draft.take()) }),
      button("Keep my version", { onclick: () => choose(() => draft.keep()) }),
    ),
  );
}
