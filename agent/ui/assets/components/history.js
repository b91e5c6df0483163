/** The earlier versions of a key or a config entry, and the deleted keys of a folder. Nothing is shown without a history. */

import { plural } from "../lib/format.js";
import { get, path, request } from "../lib/http.js";
import { showJson } from "../lib/json.js";
import { h } from "../lib/render.js";
import { changes } from "./diff.js";
import { button, notice, section, time } from "./parts.js";
import { TableState, table } from "./table.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("./question.js").Question} Question */
/** @typedef {Record<string, unknown> | null} Version */
/** @typedef {{Name: string, Before: Version, After: Version}} Difference */
/** @typedef {{Index: number, Time: string, AccessorID: string | null, Differences: Difference[]}} Edit */
/** @typedef {{Index: number, ReadAt: number, CompleteSince: number, Count: number, Differences: Difference[], Unknown: string[], Locked: string[]}} Plan */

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
  const live = context.live(path`/v1/history/${store}/${name}`, {}, REFRESH_MS);
  /** @type {number | undefined} */
  let opened;
  const state = new TableState(context.update);
  const writer = writers(context);
  const actions = (/** @type {Edit} */ { Index }) => {
    const toggle = () => {
      opened = opened === Index ? undefined : Index;
      context.update();
    };
    return h(
      "div",
      { class: "actions" },
      button("Differences", { "aria-expanded": String(opened === Index), onclick: toggle }),
      mayUndo()
        ? button("Undo", { onclick: () => askToUndo(context, question, store, name, { to: Index - 1 }) })
        : null,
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
        opened === Index && one ? changes(text(one.Before), text(one.After)) : null,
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
  const live = context.live(path`/v1/history/kv/${folder}`, { deleted: true }, REFRESH_MS);
  const state = new TableState(context.update);
  const isFolder = (/** @type {string} */ name) => name.endsWith("/") && name !== folder;
  const link = (/** @type {string} */ name) => {
    const href = context.link("kv", ...name.split("/"), ...(isFolder(name) ? [] : ["edit"]));
    return h("a", { href }, name.slice(folder.length) || name);
  };
  const restore = (/** @type {string} */ name) =>
    button("Restore", { onclick: () => askToUndo(context, question, "kv", name, { recurse: isFolder(name) }) });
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
    live.error || !live.data?.length ? null : h("div", { key: "deleted" }, section("Deleted", view(live.data)));
}

/**
 * @param {Context} context
 * @param {Question} question
 * @param {"kv" | "config"} store
 * @param {string} name
 * @param {{to?: number, recurse?: boolean}} target Without `to`, the state before the last change.
 */
function askToUndo({ dc, say }, question, store, name, { to, recurse }) {
  const url = path`/v1/undo/${store}/${name}`;
  const count = () => (store === "kv" ? plural(plan?.Count ?? 0, "key") : "the entry");
  /** @type {Plan | undefined} */
  let plan;
  question.ask({
    title: `Restore ${name}?`,
    prepare: async () => {
      plan = (await get(url, { query: { dc, to, recurse } })).data;
    },
    text: () => (plan ? preview(plan, count()) : h("p", null, "Loading…")),
    isReady: () => (plan?.Count ?? 0) > 0,
    action: "Restore",
    kind: "main",
    run: async () => {
      const query = { dc, recurse, to: plan?.Index, "read-at": plan?.ReadAt, count: plan?.Count };
      const [first] = plan?.Differences ?? [];
      const written = store === "config" && first ? writeEntry(dc, name, first) : request("PUT", url, { query });
      if (!(await written).data) {
        const elsewhere = store === "config" ? ", or this is not the primary datacenter" : "";
        throw new Error(`Not restored: someone else has changed it${elsewhere}. Close this dialog and review it.`);
      }
      const isPartial = plan !== undefined && omissions(plan).length > 0;
      say(`Restored ${count()}${isPartial ? ", which may not be all" : ""}.`, isPartial);
    },
  });
}

/**
 * @param {string} dc
 * @param {string} name
 * @param {Difference} difference
 */
function writeEntry(dc, name, { Before, After }) {
  const query = { dc, cas: Number(Before?.ModifyIndex ?? 0) };
  return After
    ? request("PUT", "/v1/config", { query, body: After })
    : request("DELETE", path`/v1/config/${name}`, { query });
}

/** @param {Plan} plan */
function omissions({ Index, CompleteSince, Unknown, Locked }) {
  const leftOut = (/** @type {string[]} */ names, /** @type {string} */ why) =>
    names.length > 0
      ? [
          `Left out, because ${why}: ${names.slice(0, SHOWN_MAX).join(", ")}${names.length > SHOWN_MAX ? " and more" : ""}`,
        ]
      : [];
  return [
    ...leftOut(Unknown, "the history lacks their earlier value"),
    ...leftOut(Locked, "a session held or holds them"),
    ...(Index < CompleteSince
      ? [`The history lacks changes up to index ${CompleteSince}, so more may have been deleted.`]
      : []),
  ];
}

/**
 * @param {Plan} plan
 * @param {string} what
 */
function preview(plan, what) {
  const { Index, Count, Differences } = plan;
  const [first] = Differences;
  return [
    h("p", null, Count > 0 ? `This restores ${what} to the state at index ${Index}.` : "There is nothing to restore."),
    Count === 1 && first
      ? changes(text(first.Before), text(first.After))
      : h(
          "ul",
          null,
          Differences.slice(0, SHOWN_MAX).map((one) => h("li", null, `${verb(one)} ${one.Name}`)),
          Count > SHOWN_MAX ? h("li", null, plural(Count - SHOWN_MAX, "more key")) : null,
        ),
    omissions(plan).map((sentence) => notice("warning", sentence)),
  ];
}

/** @param {Difference | undefined} difference */
function verb(difference) {
  if (!difference?.Before) {
    return "Create";
  }
  return difference.After ? "Change" : "Delete";
}

/** @param {Version} version */
function text(version) {
  if (!version) {
    return "";
  }
  if (!("Key" in version)) {
    const { CreateIndex: _created, ModifyIndex: _modified, ...fields } = version;
    return showJson(fields);
  }
  const bytes = Uint8Array.from(atob(String(version.Value ?? "")), (letter) => letter.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    return `(binary value of ${plural(bytes.length, "byte")})`;
  }
}
