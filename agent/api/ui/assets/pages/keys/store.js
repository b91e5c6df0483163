/** Requests for keys. */

import { size } from "../../lib/format.js";
import { ApiError, find, path, request } from "../../lib/http.js";
import { exactly } from "../../lib/key-names.js";
import { fromBase64 } from "./value.js";

/** @typedef {import("../../lib/page.js").Context} Context */

/**
 * What a key contains.
 * @typedef {object} Entry
 * @property {import("./value.js").Bytes} value
 * @property {string} flags A number of 64 bits, which JavaScript's numbers cannot hold.
 * @property {number} created The index of the write that made the key.
 * @property {number} modified The index of the last write.
 * @property {string} [session] Holds the lock.
 */

/**
 * Reads the answer to a request for one key.
 * @param {string} answer
 * @returns {Entry}
 */
export function decodeEntry(answer) {
  // In a string, the second quote would be escaped.
  const [row] = JSON.parse(answer.replace(/"Flags":\s*(\d+)/, '"Flags":"$1"'));
  return {
    value: fromBase64(row.Value ?? ""),
    flags: row.Flags,
    created: row.CreateIndex,
    modified: row.ModifyIndex,
    session: row.Session,
  };
}

/**
 * @param {Context} context
 * @param {string} key
 * @returns {Promise<Entry | undefined>} Undefined if there is no such key.
 */
export function readKey({ dc, signal }, key) {
  return find(path`/v1/kv/${key}`, { query: { dc, ...exactly(key) }, decode: decodeEntry, signal });
}

/**
 * Writes a key if nobody else has changed it.
 * @param {Context} context
 * @param {string} key
 * @param {{value: import("./value.js").Bytes, flags: string}} content
 * @param {number} modified The index of the write that is replaced; 0 for a key that must not exist.
 * @returns {Promise<boolean>} False if somebody has.
 */
export async function writeKey({ dc }, key, { value, flags }, modified) {
  try {
    // Without `exact`, the agent refuses a new `a//b` that would hide the keys of `a/`.
    const isNewName = modified === 0 && !key.startsWith("/");
    const query = { dc, cas: modified, flags, ...(isNewName ? {} : exactly(key)) };
    return (await request("PUT", path`/v1/kv/${key}`, { query, body: new Blob([value]) })).data;
  } catch (error) {
    const limit = error instanceof ApiError && error.status === 413 && /max size: (\d+)/.exec(error.message)?.[1];
    if (limit) {
      throw new ApiError(
        413,
        `Not saved: the value is ${size(value.length)}, and the agent accepts at most ${size(Number(limit))} (limits.kv_max_value_size).`,
      );
    }
    throw error;
  }
}

/**
 * Deletes a key if nobody else has changed it.
 * @param {Context} context
 * @param {string} key
 * @param {number} modified The index of its last write.
 * @returns {Promise<boolean>} False if somebody has.
 */
export async function deleteKey({ dc }, key, modified) {
  return (await request("DELETE", path`/v1/kv/${key}`, { query: { dc, cas: modified, ...exactly(key) } })).data;
}

/**
 * @param {Context} context
 * @param {string} folder Ends with a slash.
 */
export async function deleteFolder({ dc }, folder) {
  await request("DELETE", path`/v1/kv/${folder}`, { query: { dc, recurse: true, ...exactly(folder) } });
}

/**
 * The names of all keys in a folder, and in the folders in it.
 * @param {Context} context
 * @param {string} folder
 * @returns {Promise<string[]>}
 */
export async function keysBelow({ dc, signal }, folder) {
  return (await find(path`/v1/kv/${folder}`, { query: { dc, keys: true, ...exactly(folder) }, signal })) ?? [];
}
