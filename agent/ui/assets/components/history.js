/** The earlier versions of a key or a config entry, and the deleted keys of a folder. Nothing is shown without a history. */

import { plural } from "../lib/format.js";
import { get, path, request } from "../lib/http.js";
import { showJson } from "../lib/json.js";
import { h } from "../lib/render.js";
import { changes } from "./diff.js";
import { button, section, time } from "./parts.js";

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
 * @param {"kv" | "config"} table
 * @param {string} name The key, or `KIND/NAME`.
 * @returns {() => import("../lib/render.js").Children}
 */
export function history(context, question, table, name) {
  /** @type {import("../lib/live.js").Live<Edit[]>} */
  const live = context.live(path`/v1/history/${table}/${name}`, {}, REFRESH_MS);
  /** @type {number | undefined} */
  let opened;
  const item = (/** @type {Edit} */ { Index, Time, AccessorID, Differences: [one] }) => {
    const toggle = () => {
      opened = opened === Index ? undefined : Index;
      context.update();
    };
    return h(
      "li",
      { key: Index },
      h(
        "div",
        { class: "actions" },
        h("span", null, `${verb(one)}d `, time(Time), `, index ${Index}`, AccessorID ? `, by ${AccessorID}` : null),
        button("Differences", { "aria-expanded": String(opened === Index), onclick: toggle }),
        table === "kv"
          ? button("Undo", { onclick: () => askToUndo(context, question, name, { to: Index - 1 }) })
          : null,
      ),
      opened === Index && one ? changes(text(one.Before), text(one.After)) : null,
    );
  };
  return () =>
    live.error || !live.data?.length
      ? null
      : h("div", { key: "history" }, section("History", h("ul", null, live.data.slice(0, SHOWN_MAX).map(item))));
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
  const item = (/** @type {string} */ name) => {
    const recurse = name.endsWith("/") && name !== folder;
    const href = recurse ? context.link("kv", ...name.split("/")) : context.link("kv", ...name.split("/"), "edit");
    return h(
      "li",
      { key: name, class: "actions" },
      h("a", { href }, name.slice(folder.length) || name),
      button("Restore", { onclick: () => askToUndo(context, question, name, { recurse }) }),
    );
  };
  return () =>
    live.error || !live.data?.length
      ? null
      : h("div", { key: "deleted" }, section("Deleted", h("ul", null, live.data.map(item))));
}

/**
 * @param {Context} context
 * @param {Question} question
 * @param {string} name
 * @param {{to?: number, recurse?: boolean}} target Without `to`, the state before the last change.
 */
function askToUndo({ dc, say }, question, name, { to, recurse }) {
  const url = path`/v1/undo/kv/${name}`;
  /** @type {Plan | undefined} */
  let plan;
  question.ask({
    title: `Take ${name} back?`,
    prepare: async () => {
      plan = (await get(url, { query: { dc, to, recurse } })).data;
    },
    text: () => (plan ? preview(plan) : h("p", null, "Loading…")),
    isReady: () => (plan?.Count ?? 0) > 0,
    action: "Write this",
    kind: "main",
    run: async () => {
      const query = { dc, recurse, to: plan?.Index, "read-at": plan?.ReadAt, count: plan?.Count };
      if (!(await request("PUT", url, { query })).data) {
        throw new Error("Nothing was written: someone has written meanwhile. Close this, and look again.");
      }
      say(`Changed ${plural(plan?.Count ?? 0, "key")}.`);
    },
  });
}

/** @param {Plan} plan */
function preview({ Index, CompleteSince, Count, Differences, Unknown, Locked }) {
  const [first] = Differences;
  const stay = (/** @type {string[]} */ names, /** @type {string} */ why) =>
    names.length > 0 ? h("p", null, `These stay, because ${why}: ${names.slice(0, SHOWN_MAX).join(", ")}`) : null;
  return [
    h("p", null, `This takes ${plural(Count, "key")} back to index ${Index}.`),
    Count === 1 && first
      ? changes(text(first.Before), text(first.After))
      : h(
          "ul",
          null,
          Differences.slice(0, SHOWN_MAX).map((one) => h("li", null, `${verb(one)} ${one.Name}`)),
        ),
    stay(Unknown, "the history lacks their earlier value"),
    stay(Locked, "a session holds them"),
    Index < CompleteSince
      ? h("p", null, `The history lacks changes up to index ${CompleteSince}, so more may have been deleted.`)
      : null,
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
