/** The value of a key as something that can be typed, without a change of a single byte. */

import { formatJson } from "../../lib/json.js";

/** @typedef {Uint8Array<ArrayBuffer>} Bytes */
/** JSON, YAML and HCL are text that is checked before it is saved. @typedef {"text" | "json" | "yaml" | "hcl" | "base64"} Form */

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const encoder = new TextEncoder();
/** What a text field shows as nothing, although it is there. */
const INVISIBLE = /(?![\t\n])\p{Cc}/u;
const BASE64_LINE = /.{1,76}/g;

/** A value as it is in a text field. */
export class Typed {
  /**
   * @param {Form} form
   * @param {string} text
   * @param {"\n" | "\r\n"} [lineEnd] What each end of a line in the text stands for: text fields know only one.
   */
  constructor(form, text, lineEnd = "\n") {
    this.form = form;
    this.text = text;
    this.lineEnd = lineEnd;
  }

  /**
   * Shows a value in the form that suits it.
   * @param {Bytes} bytes
   * @param {Form} [language] The form for a text, if the name of the key suggests one.
   */
  static of(bytes, language) {
    const typed = typedText(bytes);
    if (!typed || INVISIBLE.test(typed.text)) {
      return typedBase64(bytes);
    }
    return new Typed(language ?? (isStructure(typed.text) ? "json" : "text"), typed.text, typed.lineEnd);
  }

  /**
   * The same value in another form; undefined if a text field would damage it.
   * @param {Form} form
   * @returns {Typed | undefined}
   * @throws {Error} If this is not base64.
   */
  as(form) {
    if (form === "base64" || this.form === "base64") {
      const bytes = this.bytes();
      const typed = form === "base64" ? typedBase64(bytes) : typedText(bytes);
      return typed && new Typed(form, typed.text, typed.lineEnd);
    }
    return new Typed(form, this.text, this.lineEnd);
  }

  /** @throws {Error} If this is not base64. */
  bytes() {
    return this.form === "base64"
      ? fromBase64(this.text)
      : encoder.encode(this.lineEnd === "\n" ? this.text : this.text.replaceAll("\n", this.lineEnd));
  }
}

/**
 * @param {Bytes} bytes
 * @returns {Typed | undefined}
 */
function typedText(bytes) {
  let text = "";
  try {
    text = utf8.decode(bytes);
  } catch {
    return undefined;
  }
  if (!text.includes("\r")) {
    return new Typed("text", text);
  }
  const lines = text.replaceAll("\r\n", "\n");
  const isUniform = !lines.includes("\r") && lines.replaceAll("\n", "\r\n") === text;
  return isUniform ? new Typed("text", lines, "\r\n") : undefined;
}

/** @param {Bytes} bytes */
function typedBase64(bytes) {
  return new Typed("base64", (toBase64(bytes).match(BASE64_LINE) ?? []).join("\n"));
}

/** @param {Bytes} bytes */
export function toBase64(bytes) {
  let binary = "";
  // Functions take a limited number of arguments.
  for (let at = 0; at < bytes.length; at += 8_192) {
    binary += String.fromCharCode(...bytes.subarray(at, at + 8_192));
  }
  return btoa(binary);
}

/**
 * @param {string} text Spaces and line ends are ignored.
 * @throws {Error}
 */
export function fromBase64(text) {
  let binary = "";
  try {
    binary = atob(text);
  } catch {
    throw new Error("Invalid base64: use only A-Z, a-z, 0-9, + and /, with = as padding.");
  }
  return Uint8Array.from(binary, (character) => character.charCodeAt(0));
}

/**
 * Whether a text is a JSON object or list.
 * @param {string} text
 */
function isStructure(text) {
  if (!/^\s*[{[]/.test(text)) {
    return false;
  }
  try {
    formatJson(text);
    return true;
  } catch {
    return false;
  }
}
