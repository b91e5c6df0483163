/** The earlier versions of a key or a config entry, and the deleted keys of a folder. Nothing is shown without a history. */

import { get, path } from "../lib/http.js";
import { exactly } from "../lib/key-names.js";
import { h } from "../lib/render.js";
import { changes } from "./diff.js";
import { button, section, time } from "./parts.js";
import { TableState, table } from "./table.js";
import { askToRestore, askToUndo, versionText } from "./undo.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("./question.js").Question} Question */
/** @typedef {import("./undo.js").Difference} Difference */
/** @typedef {{Index: number, Time: string, AccessorID: string | null, Differences: Difference[]}} Edit */

/** A blocking query would search the history at each write of any key. */
const REFRESH_MS = 3_000;
const SHOWN_MAX = 20;

/**
 * @param {Context} context
 * @param {Question} question
 * @param {"kv" | "config"} store
 * @param {string} name The key, or `KIND/NAME`.
 * @param {() => boolean} [mayUndo]
 * @returns {() => import("../lib/render.js").Children}
 */
export function history(context, question, store, name, mayUndo = () => true) {
  /** @type {import("../lib/live.js").Live<Edit[]>} */
  const live = context.live(path`/v1/history/${store}/${name}`, store === "kv" ? exactly(name) : {}, REFRESH_MS);
  /** @type {number | undefined} */
  let opened;
  const state = new TableState(context.update);
  const writer = writers(context);
  const actions = (/** @type {Edit} */ { Index, Differences: [one] }) => {
    const later = (live.data ?? []).filter((edit) => edit.Index > Index).length;
    const undo = () => askToUndo(context, question, { store, name }, { index: Index, isCreation: !one?.Before, later });
    const toggle = () => {
      opened = opened === Index ? undefined : Index;
      context.update();
    };
    return h(
      "div",
      { class: "actions" },
      button("Differences", { "aria-expanded": String(opened === Index), onclick: toggle }),
      mayUndo() ? button("Undo", { onclick: undo }) : null,
    );
  };
  const view = (/** @type {Edit[]} */ rows) =>
    table({
      label: "History",
      rows,
      key: (edit) => String(edit.Index),
      empty: "",
      state,
      columns: [
        { label: "Change", cell: (edit) => `${verb(edit.Differences[0])}d` },
        { label: "Time", cell: (edit) => time(edit.Time) },
        ...(rows.some((edit) => edit.AccessorID) ? [{ label: "Token", cell: writer }] : []),
        { label: "Index", cell: (edit) => String(edit.Index) },
        { label: "Actions", kind: "action", cell: actions },
      ],
      below: ({ Index, Differences: [one] }) =>
        opened === Index && one ? changes(versionText(one.Before), versionText(one.After)) : null,
    });
  return () =>
    live.error || !live.data?.length
      ? null
      : h("div", { key: "history" }, section("History", view(live.data.slice(0, SHOWN_MAX))));
}

/**
 * Shows the token of a change by its description, or by its accessor ID if it is deleted or may not be read.
 * @param {Context} context
 */
function writers(context) {
  /** @type {Map<string, string | undefined>} */
  const names = new Map();
  return (/** @type {Edit} */ { AccessorID: id }) => {
    if (!id) {
      return "(servers)";
    }
    if (!names.has(id)) {
      names.set(id, undefined);
      get(path`/v1/acl/token/${id}`, { query: { dc: context.dc } }).then(
        ({ data }) => {
          names.set(id, data.Description || id);
          context.update();
        },
        () => undefined,
      );
    }
    const name = names.get(id);
    return name ? h("a", { href: context.link("acls", "tokens", id), title: id }, name) : h("code", null, id);
  };
}

/**
 * @param {Context} context
 * @param {Question} question
 * @param {string} folder
 * @returns {() => import("../lib/render.js").Children}
 */
export function deletedKeys(context, question, folder) {
  /** @type {import("../lib/live.js").Live<string[]>} */
  const live = context.live(path`/v1/history/kv/${folder}`, { deleted: true, ...exactly(folder) }, REFRESH_MS);
  const state = new TableState(context.update);
  const isFolder = (/** @type {string} */ name) => name.endsWith("/") && name !== folder;
  const link = (/** @type {string} */ name) => {
    const href = context.link("kv", ...name.split("/"), ...(isFolder(name) ? [] : ["edit"]));
    return h("a", { href }, name.slice(folder.length) || name);
  };
  /** @type {(name: string) => import("./undo.js").Scope} */
  const scopeOf = (name) => ({ store: "kv", name, recurse: isFolder(name) });
  const restore = (/** @type {string} */ name) =>
    button("Restore", { onclick: () => askToRestore(context, question, `Restore ${name}?`, [scopeOf(name)]) });
  // A deleted folder that has a new key is no longer listed above, so it is restored from here.
  const restoreAll = (/** @type {string[]} */ names) => {
    const onclick = () => askToRestore(context, question, "Restore all listed keys and folders?", names.map(scopeOf));
    return names.length > 1 ? h("p", null, button("Restore all", { onclick })) : null;
  };
  const view = (/** @type {string[]} */ rows) =>
    table({
      label: "Deleted",
      rows,
      key: (name) => name,
      empty: "",
      state,
      columns: [
        { label: "Key or folder", cell: link },
        { label: "Action", kind: "action", cell: restore },
      ],
    });
  return () =>
    live.error || !live.data?.length
      ? null
      : h("div", { key: "deleted" }, section("Deleted", restoreAll(live.data), view(live.data)));
}

/** @param {Difference | undefined} difference */
function verb(difference) {
  if (!difference?.Before) {
    return "Create";
  }
  return difference.After ? "Change" : "Delete";
}
