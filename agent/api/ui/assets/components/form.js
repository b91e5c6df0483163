/** Forms: whether one is being sent, and which field is wrong. */

import { h } from "../lib/render.js";
import { failure } from "./parts.js";

/** @typedef {import("../lib/render.js").Children} Children */
/** @typedef {import("../lib/render.js").Props} Props */

/** A value that the page itself refuses. */
export class FieldError extends Error {
  /**
   * @param {string} field The id of the field.
   * @param {string} message
   */
  constructor(field, message) {
    super(message);
    this.field = field;
  }
}

/** What happens to a form after its button was pressed. */
export class FormState {
  isSending = false;
  /** @type {unknown} */
  error;

  /**
   * @param {() => void} update Shows the form again.
   * @param {(message: string) => string | undefined} [place] Finds the field that an error of the API is about.
   */
  constructor(update, place = () => undefined) {
    this.update = update;
    this.place = place;
  }

  /**
   * The handler of the form's `submit` event.
   * @param {(form: FormData, element: HTMLFormElement) => Promise<void>} send
   */
  submit(send) {
    return async (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      const form = /** @type {HTMLFormElement} */ (event.currentTarget);
      if (this.isSending) {
        return;
      }
      this.isSending = true;
      this.error = undefined;
      this.update();
      try {
        await send(new FormData(form), form);
      } catch (error) {
        this.error = error;
      }
      this.isSending = false;
      this.update();
      if (this.error !== undefined) {
        // The error is shown in the next frame, before this.
        requestAnimationFrame(() => focusError(form, String(this.error)));
      }
    };
  }

  /**
   * What is wrong with a field.
   * @param {string} id
   */
  errorAt(id) {
    return this.error instanceof Error && this.field === id ? this.error.message : undefined;
  }

  /** What is wrong with the form as a whole. */
  failure() {
    return this.error !== undefined && this.field === undefined ? failure(this.error) : null;
  }

  /** @private */
  get field() {
    const { error } = this;
    if (error instanceof FieldError) {
      return error.field;
    }
    // Without an answer or a permission, no value is wrong.
    const isRefusal = error instanceof Error && "status" in error && error.status !== 0 && error.status !== 403;
    return isRefusal ? this.place(error.message) : undefined;
  }
}

/**
 * @param {HTMLFormElement} form
 * @param {string} message May end with the place of the error, such as "(at 2:12)".
 */
function focusError(form, message) {
  const field = form.querySelector("[aria-invalid=true]");
  if (field instanceof HTMLElement) {
    field.focus();
  }
  const line = Number(/\bat (\d+):\d+\)?$/.exec(message)?.[1]);
  if (field instanceof HTMLTextAreaElement && line > 0) {
    const lines = field.value.split("\n");
    const start = lines.slice(0, line - 1).join("\n").length + Math.min(line - 1, 1);
    field.setSelectionRange(start, start + (lines[line - 1]?.length ?? 0));
  }
}

/**
 * @param {string} label
 * @param {{hint?: string, input: Props & {id: string}}} options
 */
export function checkbox(label, { hint, input }) {
  const hintId = `${input.id}-hint`;
  return h(
    "div",
    { class: "field", key: input.id },
    h(
      "label",
      { class: "option" },
      h("input", { type: "checkbox", "aria-describedby": hint && hintId, ...input }),
      label,
    ),
    hint ? h("p", { class: "hint", id: hintId }, hint) : null,
  );
}

/**
 * One of a few possibilities.
 * @template {string} Value
 * @param {string} label
 * @param {object} options
 * @param {string} options.name
 * @param {[Value, string][]} options.choices Values with their labels.
 * @param {Value} options.value
 * @param {(value: Value) => void} options.choose
 */
export function choice(label, { name, choices, value, choose }) {
  return h(
    "fieldset",
    { class: "options", key: name },
    h("legend", null, label),
    choices.map(([one, text]) =>
      h(
        "label",
        { class: "option", key: one },
        h("input", { type: "radio", name, value: one, checked: one === value, onchange: () => choose(one) }),
        text,
      ),
    ),
  );
}
