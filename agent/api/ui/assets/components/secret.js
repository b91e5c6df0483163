/** The secret of a token: hidden until somebody asks for it. */

import { h } from "../lib/render.js";
import { copyButton } from "./copy.js";
import { button } from "./parts.js";

/** What the agent answers to those who may not see it. */
const HIDDEN = "<hidden>";

export class Secret {
  isShown = false;

  /**
   * @param {() => void} update
   * @param {(text: string, isError?: boolean) => void} say
   */
  constructor(update, say) {
    this.update = update;
    this.say = say;
  }

  /** @param {string} secret */
  view(secret) {
    if (secret === HIDDEN) {
      return "Hidden: requires acl:write.";
    }
    const toggle = () => {
      this.isShown = !this.isShown;
      this.update();
    };
    return h(
      "span",
      { class: "secret" },
      this.isShown ? h("code", null, secret) : h("span", { "aria-hidden": "true" }, "•".repeat(12)),
      button(this.isShown ? "Hide" : "Show", {
        onclick: toggle,
        "aria-label": this.isShown ? "Hide secret" : "Show secret",
      }),
      copyButton(secret, this.say),
    );
  }
}
