/** Fields for lists and maps in forms that change an object: see `object-form.js`. */

import { h } from "../lib/render.js";
import { icon } from "./icons.js";
import { group } from "./object-fields.js";
import { focusSoon, isObject } from "./object-form.js";
import { button, field } from "./parts.js";

/** @typedef {import("./object-form.js").Fields} Fields */
/** @typedef {import("./object-form.js").FormField} FormField */
/** @typedef {import("./object-form.js").Slot} Slot */
/** @typedef {import("../lib/render.js").Children} Children */

/**
 * @typedef {object} Options
 * @property {string} one What an item is called, such as "route".
 * @property {FormField[]} fields Those of an item.
 * @property {string} [hint]
 * @property {Fields} [fresh] A new item.
 */

/** Numbers of the objects in lists, so that an item keeps its inputs when it moves. @type {WeakMap<object, number>} */
const numbers = new WeakMap();
let last = 0;

/**
 * Numbers go up in the order in which items are first seen.
 * @param {object} item
 */
function numberOf(item) {
  const number = numbers.get(item) ?? ++last;
  numbers.set(item, number);
  return number;
}

/**
 * A list of objects.
 * @param {string} path
 * @param {string} label
 * @param {Options & {isOrdered?: boolean}} options Items can be moved if their order means something.
 * @returns {FormField}
 */
export function list(path, label, { one, fields, hint, fresh = {}, isOrdered = false }) {
  const name = path.slice(path.lastIndexOf(".") + 1);
  return (slot) => {
    const id = slot.place(path, [name, one]);
    const frame = { id, hint, error: slot.errorOf(id) };
    /** @type {Fields[]} */
    const items = slot.read(path) ?? [];
    if (!Array.isArray(items) || !items.every(isObject)) {
      return group(label, frame, onlyAsJson());
    }
    const idOf = (/** @type {Fields} */ item) => `${id}-${numberOf(item)}`;
    const change = (/** @type {Fields[]} */ next, /** @type {string} */ focus) => {
      slot.write(path, next);
      focusSoon(focus);
    };
    const move = (/** @type {Fields} */ item, /** @type {number} */ to) =>
      change(items.filter((other) => other !== item).toSpliced(to, 0, item), idOf(item));
    const cards = items.map((item, at) => {
      const title = `${one} ${at + 1}`;
      const inside = slot.inside(item, idOf(item), [path, name, `${name}[${at}]`, `[${at}]`]);
      return card(
        title,
        idOf(item),
        fields.map((field) => field(inside)),
        [
          isOrdered && at > 0 ? action("up", "Move up", title, () => move(item, at - 1)) : null,
          isOrdered && at < items.length - 1 ? action("down", "Move down", title, () => move(item, at + 1)) : null,
          action("remove", "Remove", title, () => change(items.toSpliced(at, 1), `${id}-add`)),
        ],
      );
    });
    const add = () => {
      const item = structuredClone(fresh);
      change([...items, item], idOf(item));
    };
    return group(label, frame, cards, adder(id, one, add));
  };
}

/**
 * Objects by name.
 * @param {string} path
 * @param {string} label
 * @param {Options} options
 * @returns {FormField}
 */
export function map(path, label, { one, fields, hint, fresh = {} }) {
  const name = path.slice(path.lastIndexOf(".") + 1);
  return (slot) => {
    const id = slot.place(path, [name, one]);
    const frame = { id, hint, error: slot.errorOf(id) };
    /** @type {Record<string, Fields>} */
    const value = slot.read(path) ?? {};
    if (!isObject(value) || !Object.values(value).every(isObject)) {
      return group(label, frame, onlyAsJson());
    }
    // An object moves names that are numbers to its beginning. Here, items stay where they were first seen.
    const items = Object.entries(value)
      .map((entry) => ({ entry, number: numberOf(entry[1]) }))
      .toSorted((one, other) => one.number - other.number)
      .map(({ entry }) => entry);
    // An assignment to the name `__proto__` would not make a field.
    const change = (/** @type {[string, Fields][]} */ next) => slot.write(path, Object.fromEntries(next));
    const cards = items.map(([key, item], at) => {
      const title = `${one} ${at + 1}`;
      const itemId = `${id}-${numberOf(item)}`;
      const inside = slot.inside(item, itemId, [path, name, JSON.stringify(key)]);
      const nameField = keyField(slot, itemId, key, one, (next) => {
        const isTaken = items.some(([other, its]) => other === next && its !== item);
        if (!isTaken) {
          change(items.with(at, [next, item]));
        }
        return !isTaken;
      });
      const remove = () => {
        slot.form.refuse(itemId, undefined);
        change(items.toSpliced(at, 1));
        focusSoon(`${id}-add`);
      };
      const actions = action("remove", "Remove", title, remove);
      return card(title, itemId, [nameField, fields.map((field) => field(inside))], actions);
    });
    const add = () => {
      const item = structuredClone(fresh);
      change([...items, ["", item]]);
      focusSoon(`${id}-${numberOf(item)}-key`);
    };
    // A second one without a name would replace the first.
    return group(label, frame, cards, "" in value ? null : adder(id, one, add));
  };
}

/**
 * @param {Slot} slot
 * @param {string} id
 * @param {string} key
 * @param {string} one
 * @param {(next: string) => boolean} rename False if the name is taken.
 */
function keyField(slot, id, key, one, rename) {
  slot.form.shown.push({ id, parts: [], names: [] });
  return field("Name", {
    error: slot.form.refused.get(id),
    input: {
      id: `${id}-key`,
      value: key,
      autocomplete: "off",
      spellcheck: "false",
      oninput: ({ currentTarget: { value } }) =>
        slot.form.refuse(id, rename(value) ? undefined : `Another ${one} has this name.`),
    },
  });
}

/** Instead of fields, if the value has another shape. */
function onlyAsJson() {
  return h("p", { class: "hint" }, "This field can only be edited as JSON.");
}

/**
 * @param {string} title
 * @param {string} id
 * @param {Children} content
 * @param {Children} actions
 */
function card(title, id, content, actions) {
  return h(
    "fieldset",
    { class: "card", key: id, id, tabindex: "-1" },
    h("legend", null, title),
    content,
    h("div", { class: "actions" }, actions),
  );
}

/**
 * @param {import("./icons.js").IconName} image
 * @param {string} label
 * @param {string} of
 * @param {() => void} onclick
 */
function action(image, label, of, onclick) {
  return button([icon(image), label], { key: label, "aria-label": `${label} ${of}`, onclick });
}

/**
 * @param {string} id
 * @param {string} one
 * @param {() => void} onclick
 */
function adder(id, one, onclick) {
  return button([icon("add"), `Add ${one}`], { key: "add", id: `${id}-add`, onclick });
}
