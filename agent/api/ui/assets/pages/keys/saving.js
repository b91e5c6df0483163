/** Saves a draft, and says where it stands if that fails. */

import { failure, notice } from "../../components/parts.js";
import { ApiError } from "../../lib/http.js";
import { showError } from "./editor.js";

/** @typedef {import("./draft.js").Content} Content */

export class Saving {
  /** @private */
  isRunning = false;
  /** @private @type {unknown} */
  problem;

  /** @param {() => void} update */
  constructor(update) {
    this.update = update;
  }

  /**
   * @param {import("./draft.js").Draft} draft
   * @param {(content: Content) => Promise<void>} write Called if the draft is correct.
   */
  async run(draft, write) {
    const { update } = this;
    if (this.isRunning) {
      return;
    }
    this.problem = undefined;
    this.isRunning = true;
    const content = await draft.check();
    if (content) {
      update();
      try {
        await write(content);
      } catch (error) {
        if (error instanceof ApiError && error.status === 413) {
          draft.errors = { value: error.message };
        } else {
          this.problem = error;
        }
      }
    }
    this.isRunning = false;
    update();
    showError(draft);
  }

  view() {
    const { problem } = this;
    if (problem instanceof ApiError && problem.status === 0) {
      return notice(
        "critical",
        "The agent did not respond, so the value may or may not have been saved. This page shows the stored value once the agent is back.",
      );
    }
    return problem === undefined ? null : failure(problem);
  }
}
