/** Asks before something is deleted, and says in the same place if that fails. */

import { h } from "../lib/render.js";
import { button, dialog, failure } from "./parts.js";

/**
 * @typedef {object} Asked
 * @property {string} title A question.
 * @property {() => import("../lib/render.js").Children} text What will happen.
 * @property {string} action What the button says that does it.
 * @property {"danger" | "main"} [kind] `danger` unless nothing is lost.
 * @property {() => Promise<void>} [prepare] Finds out what the text says.
 * @property {() => boolean} [isReady] Whether the button can be used.
 * @property {(closed: AbortSignal) => Promise<void>} run An action with several steps stops when the dialog is closed.
 */

/** A page makes one, and shows it with `view()`. */
export class Question {
  /** @private @type {Asked | undefined} */
  asked;
  /** @private @type {unknown} */
  error;
  /** @private */
  isRunning = false;
  /** @private */
  closing = new AbortController();

  /** @param {Pick<import("../lib/page.js").Context, "update" | "say">} context */
  constructor({ update, say }) {
    this.update = update;
    this.say = say;
  }

  /** @param {Asked} asked */
  ask(asked) {
    this.asked = asked;
    this.closing = new AbortController();
    this.error = undefined;
    this.update();
    asked.prepare?.().then(this.update, (error) => {
      this.error = error;
      this.update();
    });
  }

  view() {
    const { asked, error } = this;
    if (!asked) {
      return null;
    }
    return dialog(
      asked.title,
      { close: () => this.end() },
      h(
        "form",
        {
          onsubmit: (event) => {
            event.preventDefault();
            this.run(asked, dialogOf(event));
          },
        },
        asked.text(),
        error === undefined ? null : failure(error),
        h(
          "div",
          { class: "actions" },
          button(asked.action, { type: "submit", kind: asked.kind ?? "danger", disabled: asked.isReady?.() === false }),
          button("Cancel", { autofocus: true, onclick: (event) => dialogOf(event)?.close() }),
        ),
      ),
    );
  }

  /**
   * @private
   * @param {Asked} asked
   * @param {HTMLDialogElement | null} element
   */
  async run(asked, element) {
    if (this.isRunning || asked.isReady?.() === false) {
      return;
    }
    this.isRunning = true;
    this.error = undefined;
    this.update();
    try {
      await asked.run(this.closing.signal);
      // Closing, unlike removing, gives the focus back.
      element?.close();
    } catch (error) {
      this.error = error;
      if (this.asked !== asked) {
        this.say(error instanceof Error ? error.message : String(error), true);
      }
    }
    this.isRunning = false;
    this.update();
  }

  /** @private */
  end() {
    this.closing.abort();
    this.asked = undefined;
    this.update();
  }
}

/** @param {Event} event */
function dialogOf({ currentTarget }) {
  return currentTarget instanceof Element ? currentTarget.closest("dialog") : null;
}
