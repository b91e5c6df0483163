/** The JSON of `agent kv export` and `agent kv import`. */

import { parseJson } from "../../lib/json.js";
import { areFlags } from "./draft.js";
import { fromBase64 } from "./value.js";

/** @typedef {import("./draft.js").Content & {key: string}} Item */

/** A JSON string, or a number. */
const LITERAL = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/**
 * Parses JSON, with every number as a string: flags have 64 bits, which JavaScript's numbers cannot hold.
 * @param {string} text Valid JSON.
 */
export function parseExact(text) {
  return JSON.parse(text.replace(LITERAL, (literal) => (literal.startsWith('"') ? literal : `"${literal}"`)));
}

/** @param {{Key: string, Flags: string, Value: string | null}[]} rows From the API. */
export function writeArchive(rows) {
  const entries = rows.map(
    ({ Key, Flags, Value }) =>
      `\t{\n\t\t"key": ${JSON.stringify(Key)},\n\t\t"flags": ${Flags},\n\t\t"value": "${Value ?? ""}"\n\t}`,
  );
  return `[\n${entries.join(",\n")}\n]\n`;
}

/**
 * Also reads the response of `/v1/kv/?recurse`. Of entries with the same key, the last counts.
 * @param {string} text
 * @returns {Item[]}
 * @throws {Error}
 */
export function readArchive(text) {
  const { value, error } = parseJson(text);
  if (error) {
    throw new Error(`The file is not valid JSON. ${error.message}`);
  }
  if (!Array.isArray(value)) {
    throw new Error("The file must contain a list of objects with key, flags and value, as written by Export.");
  }
  /** @type {any[]} */
  const exact = parseExact(text);
  const items = value.map((entry, at) => itemOf(entry, exact[at], `Entry ${at + 1}`));
  return [...new Map(items.map((item) => [item.key, item])).values()];
}

/**
 * @param {any} entry
 * @param {any} exact The same, with numbers as strings.
 * @param {string} place
 * @returns {Item}
 */
function itemOf(entry, exact, place) {
  const key = entry?.key ?? entry?.Key;
  const value = entry?.value ?? entry?.Value ?? "";
  const flags = exact?.flags ?? exact?.Flags ?? "0";
  if (typeof key !== "string" || key === "") {
    throw new Error(`${place} has no key.`);
  }
  if (typeof flags !== "string" || !areFlags(flags)) {
    throw new Error(`${place} (${key}): flags must be an unsigned 64-bit integer.`);
  }
  try {
    if (typeof value === "string") {
      return { key, flags, value: fromBase64(value) };
    }
  } catch {
    // Reported below, with the place.
  }
  throw new Error(`${place} (${key}): the value must be base64.`);
}
