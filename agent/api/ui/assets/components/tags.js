/** The tags of services. */

import { h } from "../lib/render.js";

/** Some tools write their whole configuration into tags; a list shows only so many. */
const SHOWN_MAX = 6;
const UNBROKEN_LENGTH_MAX = 20;

/** @param {readonly string[] | null} tags */
export function tagList(tags) {
  const all = tags ?? [];
  // One more is not worth a note.
  const shown = all.length > SHOWN_MAX + 1 ? all.slice(0, SHOWN_MAX) : all;
  return [
    shown.map((tag) => h("span", { class: "tag" }, breakable(tag))),
    shown.length < all.length ? h("span", { class: "detail" }, `and ${all.length - shown.length} more`) : null,
  ];
}

/**
 * Lets a long tag, such as a rule for Traefik, wrap after its punctuation rather than inside a word.
 * @param {string} tag
 */
function breakable(tag) {
  return tag.length <= UNBROKEN_LENGTH_MAX ? tag : tag.split(/(?<=[.=/,])/).map((part) => [part, h("wbr")]);
}
