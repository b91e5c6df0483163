/** Something that a user edits, as a form or as JSON, while others may change it. */

import { parseJson, showJson } from "../lib/json.js";
import { Live } from "../lib/live.js";
import { focusSoon, isObject, ObjectForm } from "./object-form.js";
import { TypedText } from "./typed-text.js";

/** @typedef {import("./object-form.js").Fields} Fields */

/** What the cluster has if there is no such object. */
export const GONE = "null";

/** An object of the cluster in an editor. It follows the cluster until the user changes something. */
export class Draft {
  /** What the user sees; undefined if there is no such object. @type {ObjectForm | undefined} */
  form;
  /** The same as text, while the user edits that. @type {TypedText | undefined} */
  json;
  /** What the cluster has, as JSON, or `GONE`. */
  current = "";
  /** What the user began with. */
  base = "";
  isSaving = false;

  /**
   * @param {string} id Begins the ids of the fields.
   * @param {() => void} update
   * @param {{asJson?: boolean}} [options]
   */
  constructor(id, update, { asJson = false } = {}) {
    this.id = id;
    this.update = update;
    this.asJson = asJson;
  }

  /** @param {Fields | null} object What the cluster has now; null if there is no such object. */
  follow(object) {
    const current = JSON.stringify(object);
    if (current !== this.current) {
      const { isChanged } = this;
      this.current = current;
      if (!isChanged) {
        this.take();
      }
    }
    this.update();
  }

  /** Shows what the cluster has, instead of what was typed. */
  take() {
    this.base = this.current;
    this.show(JSON.parse(this.current));
  }

  /** Goes on with what was typed, although the cluster has something else now. */
  keep() {
    this.base = this.current;
    this.update();
  }

  /**
   * @private
   * @param {Fields | null} object
   */
  show(object) {
    this.form = object ? new ObjectForm(this.id, object, this.update) : undefined;
    this.json = object && this.asJson ? new TypedText(showJson(object), parseObject, this.update) : undefined;
    this.update();
  }

  get isChanged() {
    const object = this.json ? this.json.parse(this.json.text).value : this.form?.object;
    return this.form !== undefined && JSON.stringify(object) !== this.base;
  }

  /** Whether somebody else has changed the object since the user began. */
  get isOutdated() {
    return this.base !== this.current && !this.isSaving;
  }

  /**
   * What the user made; undefined if it cannot be sent. The editor then says why.
   * @returns {Fields | undefined}
   */
  read() {
    if (this.json) {
      return this.json.read()?.value;
    }
    return this.form?.check() ? this.form.object : undefined;
  }

  /** Changes between the form and the text. Does nothing while something is wrong that would get lost. */
  toggle() {
    const object = this.read();
    if (object) {
      this.asJson = !this.asJson;
      this.show(object);
    } else {
      this.showError();
    }
  }

  /** Puts the keyboard where something is wrong. */
  showError() {
    if (this.isOutdated) {
      focusSoon(`${this.id}-outdated`);
    } else if (this.json) {
      this.json.showError(this.id);
    } else {
      focusSoon();
    }
  }

  /**
   * Saves what the user made.
   * @param {(object: Fields) => Promise<Fields>} send Returns what the cluster has then.
   * @returns {Promise<boolean>} False if it was not saved. The editor then says why.
   */
  async save(send) {
    const object = this.isSaving || this.isOutdated ? undefined : this.read();
    if (!object) {
      this.showError();
      return false;
    }
    let isSaved = false;
    this.isSaving = true;
    this.update();
    try {
      const saved = await send(object);
      isSaved = true;
      this.base = JSON.stringify(object);
      this.current = this.base;
      this.follow(saved);
    } catch (error) {
      this.form?.fail(error);
    }
    this.isSaving = false;
    this.update();
    if (!isSaved) {
      this.showError();
    }
    return isSaved;
  }
}

/**
 * Data that stays current, and that a draft follows.
 * @template T
 * @param {import("../lib/page.js").Context} context
 * @param {Draft} draft
 * @param {string} path
 * @param {Record<string, string>} query
 * @param {(data: T) => Fields} editable The part that the user may change.
 * @returns {Live<T>}
 */
export function followed({ dc, signal, update }, draft, path, query, editable) {
  /** @type {Live<T>} */
  const live = new Live(path, {
    signal,
    query: { dc, ...query },
    changed: () => {
      if (live.data !== undefined && !live.error) {
        draft.follow(editable(live.data));
      } else if (live.error?.status === 404) {
        draft.follow(null);
      }
      update();
    },
  });
  return live;
}

/** @type {import("./typed-text.js").Parse} */
function parseObject(text) {
  const { value, error } = parseJson(text);
  return error || isObject(value)
    ? { value, error }
    : { error: { at: 0, message: "Line 1, column 1: expected an object in {}" } };
}
