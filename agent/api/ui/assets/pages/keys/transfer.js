/** Exports a folder to a file, and imports such a file after a preview. */

import { checkbox } from "../../components/form.js";
import { isPartial } from "../../components/hidden.js";
import { chooseFile, saveFile } from "../../lib/files.js";
import { number, plural, size } from "../../lib/format.js";
import { ApiError, get, path } from "../../lib/http.js";
import { exactly, withoutLeadingSlashes } from "../../lib/key-names.js";
import { h } from "../../lib/render.js";
import { parseExact, readArchive, writeArchive } from "./archive.js";
import { isSame } from "./draft.js";
import { writeKey } from "./store.js";
import { fromBase64 } from "./value.js";

/** @typedef {import("../../lib/page.js").Context} Context */
/** @typedef {{Key: string, Flags: string, Value: string | null, ModifyIndex: string, Session?: string}} Row */
/** @typedef {import("./archive.js").Item & {modified: number}} Write `modified` is 0 for a new key. */

/** The browser holds the file in memory several times. */
const FILE_BYTES_MAX = 64 * 1_024 * 1_024;
/** How many keys of each kind the preview names. */
const NAMED_MAX = 5;

/**
 * @param {Context} context
 * @param {string} folder
 */
export async function exportFolder(context, folder) {
  try {
    const { rows, isFiltered } = await readFolder(context, folder);
    saveFile(`${folder.replaceAll("/", "-").slice(0, -1) || "kv"}.json`, writeArchive(rows));
    const locked = rows.find((row) => row.Session);
    const locks = locked ? ` An import makes locked keys permanent, such as ${locked.Key}.` : "";
    const exported = `Exported ${plural(rows.length, "key")}.${locks}`;
    if (isPartial({ isFiltered })) {
      const missing = isFiltered
        ? "Keys for which your token lacks key:read are missing."
        : "You are not logged in, so keys may be missing. Exporting them requires key:read.";
      context.say(`${exported} ${missing}`, true);
    } else {
      context.say(exported, locked !== undefined);
    }
  } catch (error) {
    context.say(`Export failed: ${messageOf(error)}`, true);
  }
}

/**
 * @param {Context} context
 * @param {import("../../components/question.js").Question} question
 * @param {string} folder
 */
export function importFolder(context, question, folder) {
  chooseFile((file) => {
    /** @type {Awaited<ReturnType<typeof plan>> | undefined} */
    let planned;
    let overwrites = false;
    const writes = () => (planned ? [...planned.added, ...(overwrites ? planned.changed : [])] : []);
    /** Keys that this dialog has written, so that another attempt goes on after them. @type {Set<string>} */
    const done = new Set();
    const choose = (/** @type {import("../../lib/render.js").FieldEvent} */ event) => {
      overwrites = event.currentTarget.checked;
      context.update();
    };
    question.ask({
      title: `Import ${file.name}?`,
      action: "Import keys",
      kind: "main",
      prepare: async () => {
        planned = await plan(context, folder, file);
      },
      isReady: () => writes().length > 0,
      text: () =>
        planned && [
          planned.prefix ? h("p", null, "The keys get the prefix ", h("code", null, planned.prefix), ".") : null,
          planned.renamed.length > 0
            ? preview(`Leading slashes are dropped from ${plural(planned.renamed.length, "name")}`, planned.renamed)
            : null,
          preview(plural(planned.added.length, "new key"), planned.added.map(keyOf)),
          preview(
            `${plural(planned.changed.length, "existing key")} with a different value or flags, to be ${overwrites ? "overwritten" : "kept"}`,
            planned.changed.map(keyOf),
          ),
          h("p", null, plural(planned.unchanged, "unchanged key")),
          planned.changed.length > 0
            ? checkbox("Overwrite existing keys", { input: { id: "overwrite", checked: overwrites, onchange: choose } })
            : null,
          done.size > 0 ? h("p", { role: "status" }, `Imported ${number(done.size)} so far.`) : null,
        ],
      run: async (closed) => {
        const all = writes();
        for (const write of all.filter(({ key }) => !done.has(key))) {
          const progress = `${number(done.size)} of ${plural(all.length, "key")}`;
          if (closed.aborted || context.signal.aborted) {
            context.say(`Stopped after ${progress}. The imported keys are kept.`, true);
            return;
          }
          await store(context, write, `Import stopped after ${progress}`);
          done.add(write.key);
          context.update();
        }
        const kept = overwrites ? 0 : (planned?.changed.length ?? 0);
        const skipped = kept > 0 ? ` Kept ${plural(kept, "existing key")} with a different value or flags.` : "";
        context.say(`Imported ${plural(done.size, "key")}.${skipped}`);
      },
    });
  });
}

/**
 * @param {Context} context
 * @param {Write} write
 * @param {string} progress
 */
async function store(context, write, progress) {
  const isWritten = await writeKey(context, write.key, write, write.modified).catch((error) => {
    throw new Error(`${progress}, at ${write.key}: ${messageOf(error)}`);
  });
  if (!isWritten) {
    throw new Error(`${progress}: ${write.key} has changed since the preview. Close this dialog and import again.`);
  }
}

/**
 * Compares a file with the folder. An export of this folder goes back where it was; any other file goes below the folder.
 * @param {Context} context
 * @param {string} folder
 * @param {File} file
 */
async function plan(context, folder, file) {
  if (file.size > FILE_BYTES_MAX) {
    throw new Error(`The file is larger than ${size(FILE_BYTES_MAX)}. Import it with: agent kv import @FILE`);
  }
  const items = readArchive(await file.text());
  const target = withoutLeadingSlashes(folder);
  const prefix = items.every(({ key }) => withoutLeadingSlashes(key).startsWith(target)) ? "" : target;
  const nameOf = (/** @type {string} */ key) => prefix + withoutLeadingSlashes(key);
  checkNames(items.map(keyOf), nameOf);
  const stored = new Map((await readFolder(context, target)).rows.map((row) => [row.Key, row]));
  const writes = items.flatMap((item) => {
    const key = nameOf(item.key);
    const row = stored.get(key);
    const isUnchanged = row && isSame(item, { flags: row.Flags, value: fromBase64(row.Value ?? "") });
    return isUnchanged ? [] : [{ ...item, key, modified: Number(row?.ModifyIndex ?? 0) }];
  });
  // The agent refuses the first key below `a//` once `a/` has keys, so an export that has both needs this order.
  writes.sort((a, b) => Number(b.key.includes("//")) - Number(a.key.includes("//")));
  return {
    prefix,
    renamed: items.map(keyOf).flatMap((key) => (key === withoutLeadingSlashes(key) ? [] : `${key} → ${nameOf(key)}`)),
    added: writes.filter(({ modified }) => modified === 0),
    changed: writes.filter(({ modified }) => modified > 0),
    unchanged: items.length - writes.length,
  };
}

/**
 * Fails if a key of a file would have no name, or the name of another one.
 * @param {string[]} keys As in the file.
 * @param {(key: string) => string} nameOf
 */
function checkNames(keys, nameOf) {
  /** @type {Map<string, string>} */
  const byName = new Map();
  for (const key of keys) {
    const name = nameOf(key);
    if (name === "") {
      throw new Error(`The key ${key} has no name without its leading slashes. Rename or remove it in the file.`);
    }
    if (byName.has(name)) {
      throw new Error(`The keys ${byName.get(name)} and ${key} would both become ${name}. Rename one in the file.`);
    }
    byName.set(name, key);
  }
}

/** @param {{key: string}} item */
function keyOf({ key }) {
  return key;
}

/**
 * @param {Context} context
 * @param {string} folder
 * @returns {Promise<{rows: Row[], isFiltered: boolean}>}
 */
async function readFolder({ dc, signal }, folder) {
  try {
    const options = { query: { dc, recurse: true, ...exactly(folder) }, decode: parseExact, signal };
    const { data, headers } = await get(path`/v1/kv/${folder}`, options);
    return { rows: data, isFiltered: headers.get("X-Consul-Results-Filtered-By-ACLs") === "true" };
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) {
      return { rows: [], isFiltered: false };
    }
    throw error;
  }
}

/**
 * @param {string} title
 * @param {string[]} keys
 */
function preview(title, keys) {
  const names = keys.slice(0, NAMED_MAX).map((key) => h("li", { key }, h("code", null, key)));
  const rest = keys.length > NAMED_MAX ? h("li", null, `and ${number(keys.length - NAMED_MAX)} more`) : null;
  return h("div", null, h("p", null, title), names.length > 0 ? h("ul", { class: "preview" }, names, rest) : null);
}

/** @param {unknown} error */
function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
