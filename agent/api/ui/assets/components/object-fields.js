/** The fields of forms that change an object: see `object-form.js`. A path has the names of nested fields, with dots. */

import { h } from "../lib/render.js";
import { jsonField, jsonText } from "./json-field.js";
import { field } from "./parts.js";
import { TypedText } from "./typed-text.js";

/** @typedef {import("./object-form.js").FormField} FormField */
/** @typedef {import("./object-form.js").Slot} Slot */
/** @typedef {import("../lib/render.js").FieldEvent} FieldEvent */
/** @typedef {import("../lib/render.js").Props} Props */

/**
 * @param {string} path
 * @param {string} label
 * @param {Props & {hint?: string}} [options] The hint, and attributes of the input.
 * @returns {FormField}
 */
export function text(path, label, { hint, ...input } = {}) {
  return (slot) => {
    const id = slot.place(path);
    return field(label, {
      hint,
      error: slot.errorOf(id),
      input: {
        id,
        value: String(slot.read(path) ?? ""),
        autocomplete: "off",
        spellcheck: "false",
        oninput: (event) => slot.write(path, event.currentTarget.value),
        ...input,
      },
    });
  };
}

/**
 * A name. Spaces around it are dropped, because a rule for such a name would match nothing.
 * @param {string} path
 * @param {string} label
 * @param {Props & {hint?: string}} [options]
 * @returns {FormField}
 */
export function identifier(path, label, options) {
  return (slot) => {
    const oninput = (/** @type {FieldEvent} */ event) => slot.write(path, event.currentTarget.value.trim());
    return text(path, label, { ...options, oninput })(slot);
  };
}

/**
 * A number. Anything else stays as it was typed, and the agent says what is wrong with it.
 * @param {string} path
 * @param {string} label
 * @param {{hint?: string}} [options]
 * @returns {FormField}
 */
export function number(path, label, options) {
  return (slot) => {
    const onchange = (/** @type {FieldEvent} */ { currentTarget: { value } }) => {
      const isNumber = value.trim() !== "" && Number.isFinite(Number(value));
      slot.write(path, isNumber ? Number(value) : value.trim());
    };
    return text(path, label, { ...options, inputmode: "decimal", onchange })(slot);
  };
}

/**
 * @param {string} path
 * @param {string} label
 * @param {[string, string][]} choices Values with their texts. An empty value removes the field.
 * @param {{hint?: string}} [options]
 * @returns {FormField}
 */
export function choice(path, label, choices, { hint } = {}) {
  return (slot) => {
    const id = slot.place(path);
    const value = String(slot.read(path) ?? "");
    const isKnown = choices.some(([known]) => known === value);
    return field(label, {
      tag: "select",
      hint,
      error: slot.errorOf(id),
      choices: options(isKnown ? choices : [...choices, [value, value]]),
      input: { id, value, onchange: (event) => slot.write(path, event.currentTarget.value) },
    });
  };
}

/** @param {[string, string][]} choices */
function options(choices) {
  return choices.map(([value, text]) => h("option", { key: value, value }, text));
}

/**
 * A choice whose texts are all visible.
 * @param {string} path
 * @param {string} label
 * @param {[string, string][]} choices Values with their texts. An empty value removes the field.
 * @returns {FormField}
 */
export function radios(path, label, choices) {
  return (slot) => {
    const id = slot.place(path);
    const chosen = String(slot.read(path) ?? "");
    const inputs = choices.map(([value, text]) =>
      h(
        "label",
        { class: "check", key: value },
        h("input", { type: "radio", name: id, checked: chosen === value, onchange: () => slot.write(path, value) }),
        text,
      ),
    );
    return group(label, { id, error: slot.errorOf(id) }, h("div", { class: "checkboxes" }, inputs));
  };
}

/**
 * Yes or no.
 * @param {string} path
 * @param {string} label
 * @returns {FormField}
 */
export function flag(path, label) {
  return (slot) => {
    const id = slot.place(path);
    const onchange = (/** @type {FieldEvent} */ event) => slot.write(path, event.currentTarget.checked);
    const error = slot.errorOf(id);
    const described = error ? `${id}-error` : undefined;
    return h(
      "div",
      { class: "field", key: id },
      checkbox(label, { id, checked: slot.read(path) === true, "aria-describedby": described, onchange }),
      error ? h("p", { class: "error", id: described, role: "alert", tabindex: "-1" }, error) : null,
    );
  };
}

/**
 * @param {string} label
 * @param {Props} input
 */
export function checkbox(label, input) {
  return h("label", { class: "check", key: label }, h("input", { type: "checkbox", ...input }), label);
}

/**
 * Any number of texts, each in a line of its own.
 * @param {string} path
 * @param {string} label
 * @param {{hint?: string}} [options]
 * @returns {FormField}
 */
export function lines(path, label, { hint = "One per line." } = {}) {
  return (slot) => {
    const id = slot.place(path);
    /** @type {string[]} */
    const value = slot.read(path) ?? [];
    const typed = (/** @type {FieldEvent} */ event) => event.currentTarget.value.split("\n");
    return field(label, {
      tag: "textarea",
      hint,
      error: slot.errorOf(id),
      input: {
        id,
        class: "lines",
        rows: Math.max(2, value.length),
        value: value.join("\n"),
        spellcheck: "false",
        oninput: (event) => slot.write(path, typed(event)),
        onchange: (event) =>
          slot.write(
            path,
            typed(event).flatMap((line) => line.trim() || []),
          ),
      },
    });
  };
}

/**
 * Any of some texts.
 * @param {string} path
 * @param {string} label
 * @param {string[]} choices
 * @param {{hint?: string}} [options]
 * @returns {FormField}
 */
export function anyOf(path, label, choices, { hint } = {}) {
  return (slot) => {
    const id = slot.place(path);
    /** @type {string[]} */
    const chosen = slot.read(path) ?? [];
    const all = new Set([...choices, ...chosen]);
    const change = (/** @type {string} */ value, /** @type {boolean} */ isChosen) =>
      slot.write(
        path,
        [...all].filter((one) => (one === value ? isChosen : chosen.includes(one))),
      );
    const boxes = [...all].map((value) =>
      checkbox(value, {
        checked: chosen.includes(value),
        onchange: (event) => change(value, event.currentTarget.checked),
      }),
    );
    return group(label, { id, hint, error: slot.errorOf(id) }, h("div", { class: "checkboxes" }, boxes));
  };
}

/**
 * Several inputs under a common name.
 * @param {string} label
 * @param {{id: string, hint?: string, error?: string}} options
 * @param {...import("../lib/render.js").Children} content
 */
export function group(label, { id, hint, error }, ...content) {
  const described = [hint && `${id}-hint`, error && `${id}-error`].filter(Boolean).join(" ");
  return h(
    "fieldset",
    { class: "group", key: id, id, tabindex: "-1", "aria-describedby": described || undefined },
    h("legend", null, label),
    hint ? h("p", { class: "hint", id: `${id}-hint` }, hint) : null,
    error ? h("p", { class: "error", id: `${id}-error`, role: "alert", tabindex: "-1" }, error) : null,
    content,
  );
}

/**
 * Fields that belong together, in a frame.
 * @param {string} label
 * @param {FormField[]} fields
 * @returns {FormField}
 */
export function part(label, fields) {
  return (slot) => {
    const content = fields.map((field) => field(slot));
    return h("fieldset", { class: "card", key: `part ${label}` }, h("legend", null, label), content);
  };
}

/**
 * A way to compare, and what to compare with, where an object has a field for each way and may have only one of them.
 * @param {string} path The object with these fields; empty for the form's own.
 * @param {string} label
 * @param {[string, string][]} ways The fields, with their texts. `Present` is true, and all others are texts.
 * @param {{none?: string}} [options] The text for none of them; without it, there is always one.
 * @returns {FormField}
 */
export function comparison(path, label, ways, { none } = {}) {
  return (slot) => {
    const names = ways.map(([name]) => name);
    const within = (/** @type {string} */ name) => (path ? `${path}.${name}` : name);
    const id = slot.place(within("way"), names);
    const way = names.find((name) => slot.read(within(name)) !== undefined) ?? (none ? "" : names[0]) ?? "";
    const value = slot.read(within(way));
    const change = (/** @type {string} */ next) => {
      slot.form.errors.delete(id);
      for (const name of names) {
        slot.write(within(name), undefined);
      }
      if (next) {
        const kept = typeof value === "string" ? value : "";
        slot.write(within(next), next === "Present" ? true : kept, { keepsEmpty: true });
      }
    };
    const isText = way !== "" && way !== "Present";
    const error = slot.errorOf(id);
    return h(
      "div",
      { class: "pair", key: id },
      field(label, {
        tag: "select",
        choices: options(none ? [["", none], ...ways] : ways),
        error: isText ? undefined : error,
        input: { id, value: way, onchange: (event) => change(event.currentTarget.value) },
      }),
      isText
        ? field("Compared with", {
            error,
            input: {
              id: `${id}-text`,
              value: String(value ?? ""),
              autocomplete: "off",
              spellcheck: "false",
              oninput: (event) => {
                slot.form.errors.delete(id);
                // Neither a path nor the value of a header has spaces around it.
                const { value: typed } = event.currentTarget;
                slot.write(within(way), /Path(Prefix|Exact)|^Exact/.test(way) ? typed.trim() : typed, {
                  keepsEmpty: true,
                });
              },
            },
          })
        : null,
    );
  };
}

/**
 * A part that has no form of its own.
 * @param {string} path
 * @param {string} label
 * @param {{hint?: string}} [options]
 * @returns {FormField}
 */
export function json(path, label, { hint } = {}) {
  return (slot) => {
    const id = slot.place(path);
    const typed = slot.typed(id, path, (update) => jsonText(slot.read(path), update));
    return jsonField(label, { id, json: typed, hint, error: slot.errorOf(id) });
  };
}

/**
 * Texts by name, each in a line of its own.
 * @param {string} path
 * @param {string} label
 * @param {{hint?: string}} [options]
 * @returns {FormField}
 */
export function pairs(path, label, { hint = "One per line, as name = value." } = {}) {
  return (slot) => {
    const id = slot.place(path);
    const typed = slot.typed(id, path, (update) => {
      const lines = Object.entries(slot.read(path) ?? {}).map(([name, value]) => `${name} = ${value}`);
      return new TypedText(lines.join("\n"), parsePairs, update);
    });
    return field(label, {
      tag: "textarea",
      hint,
      error: typed.error?.message ?? slot.errorOf(id),
      input: {
        id,
        class: "lines",
        rows: Math.max(2, typed.text.split("\n").length),
        value: typed.text,
        spellcheck: "false",
        oninput: (event) => typed.change(event.currentTarget.value),
        onchange: () => typed.read(),
      },
    });
  };
}

/** @type {import("./typed-text.js").Parse} */
function parsePairs(text) {
  /** @type {[string, string][]} */
  const found = [];
  let at = 0;
  for (const [number, line] of text.split("\n").entries()) {
    // With spaces around it, the sign can also be in the name.
    const sign = line.includes(" = ") ? " = " : "=";
    const [name = "", ...value] = line.split(sign);
    if (name.trim() !== "" && value.length > 0) {
      found.push([name.trim(), value.join(sign).trim()]);
    } else if (line.trim() !== "") {
      return { error: { at, message: `Line ${number + 1}: expected name = value, found ${line.trim()}.` } };
    }
    at += line.length + 1;
  }
  return { value: Object.fromEntries(found) };
}
