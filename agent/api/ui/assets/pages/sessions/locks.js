/** Finds out which keys are locked. The API has no list of them, so this reads the keys, when the user asks for it. */

import { ApiError, find, path, request } from "../../lib/http.js";
import { exactly } from "../../lib/key-names.js";

/** How many operations an agent takes in one transaction. */
const OPERATIONS_MAX = 128;

/** @typedef {{KV: {Key: string, Session?: string}}} Result */

export class Locks {
  /** Keys by the session that holds them; undefined until that is known. @type {Map<string, string[]> | undefined} */
  bySession;
  /** What was found so far. @private @type {Map<string, string[]>} */
  found = new Map();
  isRunning = false;
  /** How many keys were read so far. */
  read = 0;

  /** @param {import("../../lib/page.js").Context} context */
  constructor(context) {
    this.context = context;
  }

  async find() {
    if (this.isRunning) {
      return;
    }
    this.found = new Map();
    this.isRunning = true;
    this.read = 0;
    this.context.update();
    try {
      await this.readFolder("");
      this.bySession = this.found;
    } finally {
      this.isRunning = false;
      this.context.update();
    }
  }

  /**
   * @private
   * @param {string} folder
   */
  async readFolder(folder) {
    const { dc, signal } = this.context;
    const query = { dc, keys: true, separator: "/", ...exactly(folder) };
    /** @type {string[]} */
    const names = (await find(path`/v1/kv/${folder}`, { query, signal })) ?? [];
    for (let at = 0; at < names.length; at += OPERATIONS_MAX) {
      await this.readAll(names.slice(at, at + OPERATIONS_MAX), folder);
    }
  }

  /**
   * Reads keys and whole folders at once, or in parts if that is more than the agent answers.
   * @private
   * @param {string[]} names
   * @param {string} parent
   */
  async readAll(names, parent) {
    const { dc, signal, update } = this.context;
    const body = names.map((Key) => ({ KV: { Verb: isFolder(Key, parent) ? "get-tree" : "get-or-empty", Key } }));
    try {
      /** @type {{Results: Result[] | null}} */
      const { Results } = (await request("PUT", "/v1/txn", { query: { dc, ...exactly(...names) }, body, signal })).data;
      for (const { KV } of Results ?? []) {
        this.add(KV);
      }
      update();
    } catch (error) {
      const [first = "", ...others] = names;
      const isTooMuch = error instanceof ApiError && error.status === 409;
      if (isTooMuch && others.length > 0) {
        const half = names.length >> 1;
        await this.readAll(names.slice(0, half), parent);
        await this.readAll(names.slice(half), parent);
      } else if (isTooMuch && isFolder(first, parent)) {
        await this.readFolder(first);
      } else {
        throw error;
      }
    }
  }

  /**
   * @private
   * @param {Result["KV"]} entry
   */
  add({ Key, Session }) {
    this.read += 1;
    if (Session) {
      const keys = this.found.get(Session);
      if (keys) {
        keys.push(Key);
      } else {
        this.found.set(Session, [Key]);
      }
    }
  }
}

/**
 * Whether a name stands for all keys in a folder. The name of the folder that contains it is a key.
 * @param {string} name
 * @param {string} parent
 */
function isFolder(name, parent) {
  return name.endsWith("/") && name !== parent;
}
