/** The form for something that is stored in the cluster, and that somebody else may change at the same time. */

import { Draft } from "../lib/draft.js";
import { h } from "../lib/render.js";
import { FormState } from "./form.js";
import { button, notice } from "./parts.js";

/** @typedef {import("../lib/render.js").Children} Children */

/**
 * @template {{ModifyIndex: number}} Stored
 * @typedef {object} DraftOptions
 * @property {(base: Stored, form: FormState) => Children} fields
 * @property {(data: FormData, base: Stored) => Promise<Stored>} save Stores what the fields have, and returns the answer.
 * @property {(message: string) => string | undefined} place Finds the field that an error of the API is about.
 * @property {string} [label] Of the button.
 */

/** @template {{ModifyIndex: number}} Stored */
export class DraftForm {
  /** @type {Draft<Stored>} */
  draft = new Draft();

  /**
   * @param {() => void} update
   * @param {DraftOptions<Stored>} options
   */
  constructor(update, options) {
    this.update = update;
    this.options = options;
    this.state = new FormState(update, options.place);
  }

  /** Keeps what is in the form, whatever others do. */
  touch() {
    this.draft.touch();
  }

  /** Whether something was typed that is not saved. */
  get isUnsaved() {
    return this.draft.isTouched;
  }

  /** @param {Stored} newest What the cluster has now. */
  view(newest) {
    const { draft, state, options } = this;
    const base = draft.follow(newest);
    const reset = () => {
      draft.reset();
      this.update();
    };
    const submit = state.submit(async (data) => draft.saved(await options.save(data, base)));
    return h(
      "form",
      { key: `draft ${draft.version}`, oninput: () => this.touch(), onsubmit: submit },
      draft.isOutdated
        ? notice(
            "warning",
            h("p", null, "Someone else has changed this while you were editing it. Saving overwrites their changes."),
            button("Discard my changes", { onclick: reset }),
          )
        : null,
      options.fields(base, state),
      state.failure(),
      button(options.label ?? "Save", { type: "submit", kind: "main", "aria-disabled": String(state.isSending) }),
    );
  }
}
