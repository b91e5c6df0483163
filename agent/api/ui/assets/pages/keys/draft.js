/** What a user makes of a key, and what others make of it meanwhile. */

import { formatJson, TextError } from "../../lib/json.js";
import { checkSyntax, languageOf } from "./syntax.js";
import { Typed } from "./value.js";

/** @typedef {import("./store.js").Entry} Entry */
/** @typedef {{value: import("./value.js").Bytes, flags: string}} Content */

const FLAGS_MAX = 2n ** 64n - 1n;

export class Draft {
  typed = new Typed("text", "");
  flags = "0";
  /** What is wrong with it, found by `check`. @type {{value?: string, at?: number, flags?: string}} */
  errors = {};
  /** What the user began from; undefined if there was no such key. @type {Entry | undefined} */
  base;
  /** What is stored now. @type {Entry | undefined} */
  stored;
  /** Why the last `check` could not check the syntax. @type {string | undefined} */
  unchecked;
  /** Aborted when the draft is reset, which stops a save that is under way. */
  editing = new AbortController();

  /** @param {string} key */
  constructor(key) {
    this.key = key;
  }

  /**
   * Gives a new key another name, and the form that the name suggests unless the user has chosen one.
   * @param {string} key
   */
  rename(key) {
    if (this.typed.form === (languageOf(this.key) ?? "text")) {
      this.typed = this.typed.as(languageOf(key) ?? "text") ?? this.typed;
    }
    this.key = key;
  }

  /**
   * Takes over what is stored now, but for what the user has changed.
   * @param {Entry | undefined} stored
   */
  follow(stored) {
    const wasChanged = this.isChanged();
    this.stored = stored;
    if (isSame(stored, this.base) || (wasChanged && this.isSameAs(stored))) {
      // Only the lock is another, or somebody else has saved the same.
      this.base = stored;
    } else if (!wasChanged) {
      this.reset();
    }
  }

  /** Drops the user's changes. */
  reset() {
    this.editing.abort();
    this.editing = new AbortController();
    this.base = this.stored;
    this.typed = Typed.of(this.stored?.value ?? new Uint8Array(), languageOf(this.key));
    this.flags = this.stored?.flags ?? "0";
    this.errors = {};
  }

  /**
   * Lets the user's changes replace what others have stored meanwhile, unless that has changed again.
   * @param {Entry | undefined} seen The version that the user was shown.
   */
  replaceStored(seen) {
    if (isSame(seen, this.stored)) {
      this.base = this.stored;
    }
  }

  /**
   * After saving. The index of that write is not known: `follow` brings it.
   * @param {Content} content
   */
  saved(content) {
    this.base = { created: 0, modified: 0, ...this.base, ...content };
    this.stored = this.base;
  }

  /** Whether others have changed the value or the flags since the user began. */
  isOutdated() {
    return this.base !== this.stored;
  }

  isChanged() {
    return this.base ? !this.isSameAs(this.base) : this.typed.text !== "" || this.flags !== "0";
  }

  /**
   * What the user typed, if it can be saved. Otherwise `errors` say why not, or the draft was reset meanwhile.
   * @returns {Promise<Content | undefined>}
   */
  async check() {
    const { typed, flags } = this;
    const { signal } = this.editing;
    this.unchecked = undefined;
    this.errors = {};
    if (!areFlags(flags)) {
      this.errors.flags = `Flags must be a number from 0 to ${FLAGS_MAX}.`;
    }
    try {
      if (typed.form === "json") {
        formatJson(typed.text);
      } else if (typed.form === "yaml" || typed.form === "hcl") {
        this.unchecked = await checkSyntax(this.key, typed.form, typed.text, signal);
      }
      return areFlags(flags) && !signal.aborted ? { value: typed.bytes(), flags } : undefined;
    } catch (error) {
      if (!signal.aborted) {
        this.refuse(error);
      }
      return undefined;
    }
  }

  /** Formats JSON, if it is correct. */
  format() {
    this.errors = {};
    try {
      this.typed = new Typed("json", formatJson(this.typed.text), this.typed.lineEnd);
    } catch (error) {
      this.refuse(error);
    }
  }

  /**
   * @private
   * @param {unknown} error
   */
  refuse(error) {
    this.errors.value = error instanceof Error ? error.message : String(error);
    this.errors.at = error instanceof TextError ? error.at : undefined;
  }

  /**
   * @private
   * @param {Entry | undefined} entry
   */
  isSameAs(entry) {
    try {
      return isSame(entry, { value: this.typed.bytes(), flags: this.flags });
    } catch {
      return false;
    }
  }
}

/** @param {string} text */
export function areFlags(text) {
  return /^\d{1,20}$/.test(text) && BigInt(text) <= FLAGS_MAX;
}

/**
 * Whether value and flags are the same.
 * @param {Content | undefined} one
 * @param {Content | undefined} other
 */
export function isSame(one, other) {
  if (!one || !other) {
    return one === other;
  }
  const { value } = other;
  return (
    one.flags === other.flags && one.value.length === value.length && one.value.every((byte, at) => byte === value[at])
  );
}
