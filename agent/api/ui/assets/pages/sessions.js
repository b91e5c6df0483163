/** The sessions that programs lock keys with. */

import { hidden, nothing } from "../components/hidden.js";
import { button, heading, loaded } from "../components/parts.js";
import { Question } from "../components/question.js";
import { finds, parseWords, searchField } from "../components/search.js";
import { TableState, table } from "../components/table.js";
import { duration, plural } from "../lib/format.js";
import { path, request } from "../lib/http.js";
import { h } from "../lib/render.js";
import { keyLink } from "./keys/names.js";
import { Locks } from "./sessions/locks.js";

/** @typedef {import("../lib/page.js").Context} Context */

/**
 * @typedef {object} Session
 * @property {string} ID
 * @property {string} Name
 * @property {string} Node
 * @property {number} LockDelay In nanoseconds.
 * @property {"release" | "delete"} Behavior
 * @property {string} TTL Such as `30s`; empty if the session does not expire.
 */

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function sessions(context) {
  /** @type {import("../lib/live.js").Live<Session[]>} */
  const live = context.live("/v1/session/list");
  const state = new TableState(context.update);
  const question = new Question(context);
  const locks = new Locks(context);
  /** Whether sessions on a node may be ended. @type {Map<string, {allowed: boolean}>} */
  const rights = new Map();
  /** @param {string} node */
  const mayEnd = (node) => {
    const right = rights.get(node) ?? context.right("session", "write", node);
    rights.set(node, right);
    return right.allowed;
  };

  return {
    title: () => "Sessions",
    view: () => [
      heading("Sessions", { actions: lockActions(context, locks) }),
      loaded(live, (all) => [
        hidden(live, "sessions", "session:read"),
        filters(context, all),
        table({
          label: "Sessions",
          rows: select(context, all),
          key: (session) => session.ID,
          empty:
            all.length === 0
              ? nothing(live, "sessions", "There are no sessions. Applications create them to hold locks on keys.")
              : "No session matches.",
          state,
          columns: columns(context, locks, (session) =>
            mayEnd(session.Node)
              ? button("Invalidate", {
                  "aria-label": `Invalidate ${session.Name || session.ID}`,
                  onclick: () => askToEnd(context, question, locks, session),
                })
              : null,
          ),
        }),
      ]),
      question.view(),
    ],
  };
}

/**
 * @param {Context} context
 * @param {Locks} locks
 */
function lockActions({ say }, locks) {
  const find = () => locks.find().catch((error) => say(error.message, true));
  return [
    locks.isRunning ? h("p", { class: "amount", role: "status" }, `Read ${plural(locks.read, "key")}`) : null,
    button("Find locked keys", { onclick: find }),
  ];
}

/**
 * @param {Context} context
 * @param {Session[]} all
 */
function filters(context, all) {
  const node = context.option("node");
  const nodes = new Set(all.map((session) => session.Node));
  return all.length === 0
    ? null
    : h(
        "div",
        { class: "toolbar", key: "filters" },
        searchField({
          label: "Search for a session",
          hint: "Name, ID or node",
          value: context.option("search"),
          search: (value) => context.setOption("search", value),
        }),
        h(
          "select",
          {
            class: "filter",
            "aria-label": "Node",
            value: node,
            onchange: (event) => context.setOption("node", event.currentTarget.value),
          },
          h("option", { key: "", value: "" }, "All nodes"),
          [...nodes.add(node)]
            .filter(Boolean)
            .sort()
            .map((name) => h("option", { key: name, value: name }, name)),
        ),
      );
}

/**
 * The sessions that the address asks for.
 * @param {Context} context
 * @param {Session[]} all
 */
function select(context, all) {
  const node = context.option("node");
  const words = parseWords(context.option("search"));
  return all.filter(
    (session) => (node === "" || session.Node === node) && finds({ words }, [session.Name, session.ID, session.Node]),
  );
}

/**
 * @param {Context} context
 * @param {Locks} locks
 * @param {(session: Session) => import("../lib/render.js").Children} action
 * @returns {import("../components/table.js").Column<Session>[]}
 */
function columns(context, { bySession }, action) {
  return [
    {
      label: "Session",
      sort: ({ Name, ID }) => Name || ID,
      cell: ({ Name, ID }) => [Name || null, h("div", { class: "code detail" }, ID)],
    },
    {
      label: "Node",
      sort: ({ Node }) => Node,
      cell: ({ Node }) => h("a", { href: context.link("nodes", Node) }, Node),
    },
    {
      label: "Behavior",
      sort: ({ Behavior }) => Behavior,
      cell: ({ Behavior }) => (Behavior === "delete" ? "delete keys" : "release locks"),
    },
    { label: "TTL", cell: ({ TTL }) => TTL || "none" },
    { label: "Lock delay", sort: ({ LockDelay }) => LockDelay, cell: ({ LockDelay }) => duration(LockDelay) },
    ...(bySession
      ? [{ label: "Locked keys", cell: (/** @type {Session} */ { ID }) => keyList(context, bySession.get(ID)) }]
      : []),
    { label: "Action", cell: action },
  ];
}

/**
 * @param {Context} context
 * @param {string[]} [keys]
 */
function keyList(context, keys = []) {
  return keys.length === 0
    ? "none"
    : h(
        "ul",
        { class: "names" },
        keys.map((key) => h("li", { key }, h("a", { href: keyLink(context, key) }, key))),
      );
}

/**
 * @param {Context} context
 * @param {Question} question
 * @param {Locks} locks
 * @param {Session} session
 */
function askToEnd(context, question, locks, { ID, Name, Node, Behavior, LockDelay }) {
  const name = Name || ID;
  question.ask({
    title: "Invalidate this session?",
    action: "Invalidate session",
    text: () => {
      const keys = locks.bySession?.get(ID);
      return [
        h("p", null, h("strong", null, name), ` on ${Node} belongs to an application that may still be running.`),
        h(
          "p",
          null,
          Behavior === "delete" ? "The keys that it has locked will be deleted." : "Its locks will be released.",
          LockDelay > 0 ? ` The keys cannot be locked again for ${duration(LockDelay)}.` : null,
        ),
        keys
          ? h(
              "ul",
              null,
              keys.map((key) => h("li", { key }, key)),
            )
          : null,
      ];
    },
    run: async () => {
      await request("PUT", path`/v1/session/destroy/${ID}`, { query: { dc: context.dc } });
      context.say(`Invalidated ${name}.`);
    },
  });
}
