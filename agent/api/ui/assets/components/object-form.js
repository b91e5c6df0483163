/**
 * Forms that change parts of a JSON object. What a form does not show stays in the object as it was.
 *
 * A form is a list of fields, each made by a function of `object-fields.js` or `object-lists.js`.
 */

import { ApiError } from "../lib/http.js";

/** @typedef {import("../lib/render.js").Children} Children */
/** @typedef {import("./typed-text.js").TypedText} TypedText */
/** @typedef {Record<string, any>} Fields */
/** @typedef {(slot: Slot) => Children} FormField */

/**
 * A field as it was last shown, to find the one that an error is about.
 * @typedef {object} Shown
 * @property {string} id
 * @property {string[]} parts The names, numbers and keys that lead to it, as errors write them.
 * @property {string[]} names Those of the field itself.
 */

/** An error of the page about a field that it knows. */
export class FieldError extends Error {
  /**
   * @param {string} path
   * @param {string} message
   */
  constructor(path, message) {
    super(message);
    this.path = path;
  }
}

/** The object that a form changes, and what is wrong with it. */
export class ObjectForm {
  /** What is wrong, by the id of the field. @type {Map<string, string>} */
  errors = new Map();
  /** An error that belongs to no field. */
  error = "";
  /** What the form itself does not accept, by the id of the field. @type {Map<string, string>} */
  refused = new Map();
  /** What was typed where a text stands for a value, by the id of the field. @type {Map<string, TypedText>} */
  texts = new Map();
  /** @type {Shown[]} */
  shown = [];

  /**
   * @param {string} id Begins the ids of all fields.
   * @param {Fields} object
   * @param {() => void} update
   */
  constructor(id, object, update) {
    this.id = id;
    this.object = object;
    this.update = update;
  }

  /** @param {FormField[]} fields */
  view(fields) {
    this.shown = [];
    return fields.map((one) => one(new Slot(this, this.object, this.id, [])));
  }

  /**
   * Marks a field as one that the form does not accept, or no longer.
   * @param {string} id
   * @param {string | undefined} why
   */
  refuse(id, why) {
    if (why === undefined) {
      this.refused.delete(id);
    } else {
      this.refused.set(id, why);
    }
    this.update();
  }

  /** Forgets what the agent said. Whether the form can be sent: false if the form itself refuses something. */
  check() {
    this.errors.clear();
    this.error = "";
    const wrong = this.shown.filter(({ id }) => {
      const text = this.texts.get(id);
      return this.refused.has(id) || (text && !text.read());
    });
    this.update();
    return wrong.length === 0;
  }

  /** @param {unknown} error Why the object was not saved. */
  fail(error) {
    if (error instanceof FieldError) {
      this.errors.set(`${this.id}-${error.path}`, error.message);
    } else if (error instanceof ApiError && error.status !== 0 && error.status !== 403) {
      // The agent lists several errors with stars.
      const lines = [...error.message.matchAll(/^\s*\* (.+)$/gm)].map(([, line = ""]) => line);
      for (const line of lines.length > 0 ? lines : [error.message]) {
        this.show(line);
      }
    } else {
      this.error = error instanceof Error ? error.message : String(error);
    }
    this.update();
  }

  /**
   * Shows an error of the agent at the field that it names; `error` has it if it names none.
   * @private
   * @param {string} message
   */
  show(message) {
    const occurs = (/** @type {string} */ part) => message.includes(part);
    const count = (/** @type {Shown} */ { parts }) => new Set(parts.filter(occurs)).size;
    const named = this.shown.filter(({ names }) => names.some(occurs));
    const [best] = named.toSorted((a, b) => count(b) - count(a));
    if (best) {
      this.errors.set(best.id, message);
    } else {
      this.error = message;
    }
  }
}

/** An object within a form: the whole one, or one of a list. */
export class Slot {
  /**
   * @param {ObjectForm} form
   * @param {Fields} object
   * @param {string} id
   * @param {string[]} parts
   */
  constructor(form, object, id, parts) {
    this.form = form;
    this.object = object;
    this.id = id;
    this.parts = parts;
  }

  /**
   * Registers a field that is shown, and gives its id.
   * @param {string} path
   * @param {string[]} [names] What errors call it.
   */
  place(path, names = path.split(".").slice(-1)) {
    const id = this.idOf(path);
    this.form.shown.push({ id, parts: [...this.parts, path, ...path.split(".")], names });
    return id;
  }

  /**
   * @private
   * @param {string} path
   */
  idOf(path) {
    return `${this.id}-${path.replaceAll(".", "-")}`;
  }

  /** @param {string} id */
  errorOf(id) {
    return this.form.errors.get(id);
  }

  /**
   * @param {string} path Names with dots between them.
   * @returns {any}
   */
  read(path) {
    return path.split(".").reduce((value, name) => value?.[name], /** @type {any} */ (this.object));
  }

  /**
   * @param {string} path
   * @param {unknown} value An empty one is removed, and so is an object that has nothing else.
   * @param {{keepsEmpty?: boolean}} [options]
   */
  write(path, value, { keepsEmpty = false } = {}) {
    put(this.object, path.split("."), value, keepsEmpty);
    this.form.errors.delete(this.idOf(path));
    this.form.error = "";
    this.form.update();
  }

  /**
   * The text that stands for a value. The object gets the value whenever the text has one.
   * @param {string} id
   * @param {string} path
   * @param {(update: () => void) => TypedText} create
   */
  typed(id, path, create) {
    const known = this.form.texts.get(id);
    if (known) {
      return known;
    }
    const typed = create(() => {
      const { value, error } = typed.parse(typed.text);
      if (error) {
        this.form.update();
      } else {
        this.write(path, value);
      }
    });
    this.form.texts.set(id, typed);
    return typed;
  }

  /**
   * An object further inside.
   * @param {Fields} object
   * @param {string} id
   * @param {string[]} parts
   */
  inside(object, id, parts) {
    return new Slot(this.form, object, id, [...this.parts, ...parts]);
  }
}

/**
 * @param {Fields} object
 * @param {string[]} path
 * @param {unknown} value
 * @param {boolean} keepsEmpty
 */
function put(object, [name = "", ...rest], value, keepsEmpty) {
  let next = value;
  if (rest.length > 0) {
    next = isObject(object[name]) ? object[name] : {};
    put(/** @type {Fields} */ (next), rest, value, keepsEmpty);
  }
  if (next === undefined || (isEmpty(next) && !keepsEmpty)) {
    delete object[name];
  } else {
    object[name] = next;
  }
}

/** @param {unknown} value */
export function isObject(value) {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** @param {unknown} value */
function isEmpty(value) {
  return value === "" || value === false || (typeof value === "object" && Object.keys(value ?? {}).length === 0);
}

/**
 * Puts the keyboard where a change has made something new, or into the first field that is wrong.
 * @param {string} [id] The element; without it, the first field that is wrong.
 */
export function focusSoon(id) {
  // The page is brought up to date before the next frame, and this runs after that.
  requestAnimationFrame(() => {
    const element = id
      ? document.getElementById(id)
      : document.querySelector("main [aria-invalid=true], main .error[tabindex], main [role=alert] [tabindex]");
    if (element instanceof HTMLElement) {
      element.focus();
      element.scrollIntoView({ block: "nearest" });
    }
  });
}
