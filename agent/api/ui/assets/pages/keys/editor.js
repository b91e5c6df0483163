/** The fields for a value and its flags. */

import { withLineNumbers } from "../../components/line-numbers.js";
import { button, field } from "../../components/parts.js";
import { chooseFile } from "../../lib/files.js";
import { size } from "../../lib/format.js";
import { memo } from "../../lib/memo.js";
import { h } from "../../lib/render.js";
import { languageOf } from "./syntax.js";
import { Typed } from "./value.js";

/** @typedef {import("./draft.js").Draft} Draft */

/** @type {[import("./value.js").Form, string][]} */
const FORMS = [
  ["text", "Text"],
  ["json", "JSON"],
  ["yaml", "YAML"],
  ["hcl", "HCL"],
  ["base64", "Base64"],
];

/** What an agent takes unless it is configured otherwise. */
const USUAL_BYTES_MAX = 512 * 1_024;
/** What no agent takes. */
const BYTES_MAX = 16 * 1_024 * 1_024;

/**
 * @param {Draft} draft
 * @param {import("../../lib/page.js").Context} context
 */
export function editor(draft, { update, say }) {
  const canBeText = memo(isText);
  const length = memo(lengthOf);

  /** @param {File} file */
  const upload = async (file) => {
    if (file.size > BYTES_MAX) {
      draft.errors = { value: `${file.name} is ${size(file.size)}. A value cannot exceed ${size(BYTES_MAX)}.` };
    } else {
      draft.typed = Typed.of(new Uint8Array(await file.arrayBuffer()), languageOf(file.name) ?? languageOf(draft.key));
      draft.errors = {};
    }
    update();
  };

  const validate = async () => {
    const language = draft.typed.form.toUpperCase();
    if (await draft.check()) {
      const { unchecked } = draft;
      say(unchecked ? `The syntax was not checked: ${unchecked}` : `Valid ${language}.`, Boolean(unchecked));
    }
    update();
    showError(draft);
  };

  /** @param {boolean} isReadOnly */
  return (isReadOnly) => {
    const { typed, flags, errors } = draft;
    return [
      h(
        "div",
        { class: "toolbar" },
        h(
          "fieldset",
          { class: "formats" },
          h("legend", null, "Edit as"),
          FORMS.map(([form, name]) =>
            h(
              "label",
              { key: form },
              h("input", {
                type: "radio",
                name: "form",
                checked: typed.form === form,
                disabled: form !== "base64" && !canBeText(typed),
                onchange: () => {
                  draft.typed = typed.as(form) ?? typed;
                  draft.errors = {};
                  update();
                },
              }),
              name,
            ),
          ),
        ),
        typed.form === "json" && !isReadOnly
          ? button("Format", {
              onclick: () => {
                draft.format();
                update();
                showError(draft);
              },
            })
          : null,
        ["yaml", "hcl"].includes(typed.form) && !isReadOnly ? button("Validate", { onclick: validate }) : null,
        isReadOnly ? null : button("Upload a file", { onclick: () => chooseFile(upload) }),
      ),
      field("Value", {
        tag: "textarea",
        wrap: withLineNumbers,
        hint: describe(typed, length(typed), canBeText(typed)),
        error: errors.at === undefined ? errors.value : `${errors.value}. To save it unchecked, choose Text.`,
        input: {
          id: "value",
          value: typed.text,
          readonly: isReadOnly,
          spellcheck: "false",
          autocapitalize: "off",
          oninput: (event) => {
            draft.typed = new Typed(typed.form, event.currentTarget.value, typed.lineEnd);
            draft.errors = {};
            update();
          },
        },
      }),
      field("Flags", {
        hint: "An unsigned 64-bit integer for use by applications.",
        error: errors.flags,
        input: {
          id: "flags",
          value: flags,
          readonly: isReadOnly,
          inputmode: "numeric",
          autocomplete: "off",
          oninput: (event) => {
            draft.flags = event.currentTarget.value.trim();
            draft.errors = {};
            update();
          },
        },
      }),
    ];
  };
}

/**
 * Puts the cursor where the first error is.
 * @param {Draft} draft
 */
export function showError({ errors }) {
  const value = document.querySelector("textarea");
  if (errors.value !== undefined && value) {
    if (errors.at !== undefined) {
      value.setSelectionRange(errors.at, errors.at);
    }
    value.focus();
  } else if (errors.flags !== undefined) {
    document.getElementById("flags")?.focus();
  }
}

/**
 * @param {Typed} typed
 * @param {number | undefined} length In bytes.
 * @param {boolean} canBeText
 */
function describe(typed, length, canBeText) {
  const parts = [length === undefined ? "Not base64" : size(length)];
  if (length !== undefined && length > USUAL_BYTES_MAX) {
    parts.push(`the default limit is ${size(USUAL_BYTES_MAX)} (limits.kv_max_value_size)`);
  }
  if (length !== undefined && !canBeText) {
    parts.push("binary value");
  }
  if (typed.lineEnd === "\r\n") {
    parts.push("CRLF line endings are preserved");
  }
  return parts.join("; ");
}

/** @param {Typed} typed */
function isText(typed) {
  try {
    return typed.as("text") !== undefined;
  } catch {
    return false;
  }
}

/** @param {Typed} typed */
function lengthOf(typed) {
  try {
    return typed.bytes().length;
  } catch {
    return undefined;
  }
}
