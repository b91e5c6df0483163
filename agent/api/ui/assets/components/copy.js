/** Buttons that copy a text: one that is shown beside it, or a secret that should not be selected on the screen. */

import { h } from "../lib/render.js";
import { icon } from "./icons.js";
import { button } from "./parts.js";

/** @typedef {(text: string, isError?: boolean) => void} Say Tells the result. */

/**
 * A text that is often needed elsewhere, with its button.
 * @param {{say: Say}} context
 * @param {string} text
 */
export function copyable({ say }, text) {
  return h(
    "span",
    { class: "copyable" },
    h("code", null, text),
    h(
      "button",
      { type: "button", "aria-label": `Copy ${text}`, title: "Copy", onclick: () => copy(text, say) },
      icon("copy"),
    ),
  );
}

/**
 * A command line on a row of its own.
 * @param {{say: Say}} context
 * @param {string} text
 */
export function command({ say }, text) {
  return h(
    "div",
    { class: "command" },
    h("pre", null, h("code", null, text)),
    button([icon("copy"), "Copy"], { "aria-label": `Copy ${text}`, onclick: () => copy(text, say) }),
  );
}

/**
 * @param {string} text
 * @param {Say} say
 */
export function copyButton(text, say) {
  return button([icon("copy"), "Copy"], { onclick: () => copy(text, say) });
}

/**
 * @param {string} text
 * @param {Say} say
 */
async function copy(text, say) {
  if ((await copyByClipboard(text)) || copyByEvent(text)) {
    say("Copied.");
  } else {
    say("The browser does not allow this page to copy. Select the text and copy it yourself.", true);
  }
}

/** @param {string} text */
async function copyByClipboard(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * The way for pages without TLS: there browsers offer no clipboard.
 * @param {string} text
 */
function copyByEvent(text) {
  let isCopied = false;
  const fill = (/** @type {ClipboardEvent} */ event) => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
    isCopied = true;
  };
  document.addEventListener("copy", fill);
  document.execCommand("copy");
  document.removeEventListener("copy", fill);
  return isCopied;
}
