/** Who sends the requests, the limits of single clients, and the size of the state. */

import { button, facts, field, heading, health, loaded, notice, section } from "../components/parts.js";
import { Question } from "../components/question.js";
import { TableState, table } from "../components/table.js";
import { number, size } from "../lib/format.js";
import { find, request } from "../lib/http.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {"Requests" | "Writes" | "Refused" | "Bytes" | "Microseconds" | "Waiting"} Count */
/** @typedef {{Name: string, Description: string, Counts: Record<Count, number>}} Row */
/** @typedef {"Tokens" | "Addresses" | "Routes" | "Keys" | "Services"} List */
/** @typedef {Record<List, Row[]> & {Seconds: number, SilentServers: string[]}} Report */
/** @typedef {"AccessorID" | "Address"} Who */
/** @typedef {Partial<Record<Who, string>> & {Rate: number}} Limit */
/** @typedef {{config: {Clients?: Limit[]}, ModifyIndex?: number}} Entry */
/** @typedef {{Name: string, Count: number, Bytes: number, AddedBytes: number}} Part */

/**
 * @typedef {object} Usage
 * @property {number} Bytes
 * @property {number | null} QuotaBytes
 * @property {boolean} IsEnforced
 * @property {Part[]} Prefixes
 * @property {Part[]} Services
 * @property {number} AddedWithinSeconds
 */

const REFRESH_MS = 2_000;
/** Finding the largest prefixes visits all keys. */
const USAGE_REFRESH_MS = 30_000;
const ROWS_MAX = 10;
/** The share of the quota from which the servers warn. */
const QUOTA_WARNING = 0.75;
const ENTRY = "/v1/config/rate-limit/global";

/** @type {[List, string, Who?][]} */
const LISTS = [
  ["Tokens", "Token", "AccessorID"],
  ["Addresses", "Address", "Address"],
  ["Routes", "Route"],
  ["Keys", "Key prefix"],
  ["Services", "Service"],
];

/** @type {[string, Count, (value: number) => string][]} */
const COLUMNS = [
  ["Requests", "Requests", number],
  ["Writes", "Writes", number],
  ["Refused", "Refused", number],
  ["Bytes", "Bytes", size],
  ["Time", "Microseconds", (value) => `${(value / 1e6).toFixed(2)} s`],
  ["Waiting", "Waiting", number],
];

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function traffic(context) {
  /** @type {import("../lib/live.js").Live<Report>} */
  const report = context.live("/v1/operator/top", {}, REFRESH_MS);
  /** @type {import("../lib/live.js").Live<Entry>} */
  const entry = context.live(ENTRY, {}, REFRESH_MS);
  /** @type {import("../lib/live.js").Live<Usage>} */
  const usage = context.live("/v1/operator/usage/state", {}, USAGE_REFRESH_MS);
  const write = context.right("operator", "write");
  const question = new Question(context);
  /** @type {Map<string, TableState>} */
  const states = new Map();
  const stateOf = (/** @type {string} */ label) => {
    const state = states.get(label) ?? new TableState(context.update);
    states.set(label, state);
    return state;
  };

  /** @type {(who: Who, name: string, rate?: number) => Promise<void>} */
  const setLimit = async (who, name, rate) => {
    const query = { dc: context.dc };
    /** @type {Entry | undefined} */
    const stored = await find(ENTRY, { query });
    const Clients = (stored?.config.Clients ?? []).filter((one) => one[who] !== name);
    const added = rate === undefined ? [] : [{ [who]: name, Rate: rate }];
    const config = { ...stored?.config, Clients: [...Clients, ...added] };
    const body = { ...stored, Kind: "rate-limit", Name: "global", config };
    const { data } = await request("PUT", "/v1/config", { query: { ...query, cas: stored?.ModifyIndex ?? 0 }, body });
    if (!data) {
      throw new Error("Not saved: someone else has changed the limits, or this is not the primary datacenter.");
    }
    entry.refresh();
    context.say(rate === undefined ? `Removed the limit of ${name}.` : `Limited ${name} to ${number(rate)}/s.`);
  };

  /** @type {(who: Who, name: string) => void} */
  const askToLimit = (who, name) => {
    let rate = "10";
    question.ask({
      title: `Limit ${name}?`,
      text: () =>
        field("Requests per second", {
          hint: "For each server, in all datacenters. Further requests get the status 429.",
          input: {
            id: "rate",
            type: "number",
            min: "0",
            step: "any",
            required: true,
            autofocus: true,
            value: rate,
            oninput: ({ currentTarget }) => {
              rate = currentTarget.value;
            },
          },
        }),
      action: "Limit",
      run: () => setLimit(who, name, Number.parseFloat(rate)),
    });
  };

  /** @type {(list: [List, string, Who?], rows: Row[]) => import("../lib/render.js").Children} */
  const busiest = ([, label, who], rows) =>
    table({
      label: `Requests by ${label.toLowerCase()}`,
      rows: rows.slice(0, ROWS_MAX),
      key: (row) => row.Name,
      empty: "No requests.",
      state: stateOf(label),
      columns: [
        {
          label,
          cell: (row) =>
            who === "AccessorID" && row.Description && !row.Name.startsWith("(")
              ? h("a", { href: context.link("acls", "tokens", row.Name), title: row.Name }, row.Description)
              : [row.Name || "(all keys)", h("div", { class: "detail" }, row.Description)],
        },
        ...COLUMNS.map(([title, count, format]) => ({
          label: title,
          kind: /** @type {const} */ ("number"),
          sort: (/** @type {Row} */ row) => row.Counts[count],
          cell: (/** @type {Row} */ row) => format(row.Counts[count]),
        })),
        ...(who && write.allowed
          ? [
              {
                label: "Action",
                kind: /** @type {const} */ ("action"),
                cell: (/** @type {Row} */ row) =>
                  row.Name.startsWith("(") ? null : button("Limit", { onclick: () => askToLimit(who, row.Name) }),
              },
            ]
          : []),
      ],
    });

  const limits = () => {
    const rows = entry.error ? [] : (entry.data?.config.Clients ?? []);
    const nameOf = (/** @type {Limit} */ one) => one.AccessorID ?? one.Address ?? "";
    const remove = (/** @type {Limit} */ one) =>
      question.ask({
        title: `Remove the limit of ${nameOf(one)}?`,
        text: () => h("p", null, "The servers then accept all of its requests again."),
        action: "Remove limit",
        kind: "main",
        run: () => setLimit(one.AccessorID ? "AccessorID" : "Address", nameOf(one)),
      });
    return table({
      label: "Limits",
      rows,
      key: nameOf,
      empty: "No token and no address is limited.",
      state: stateOf("Limits"),
      columns: [
        { label: "Token or address", cell: nameOf },
        { label: "Requests per second and server", kind: "number", cell: (one) => number(one.Rate) },
        {
          label: "Action",
          kind: "action",
          cell: (one) => (write.allowed ? button("Remove", { onclick: () => remove(one) }) : null),
        },
      ],
    });
  };

  return {
    title: () => "Traffic",
    view: () => [
      heading("Traffic"),
      loaded(report, (data) => [
        data.SilentServers.length > 0 ? notice("info", `No response from: ${data.SilentServers.join(", ")}.`) : null,
        facts([...(usage.data ? quota(usage.data) : []), ["Requests counted", `last ${data.Seconds} s`]]),
        section("Limits", limits()),
        LISTS.map((list) =>
          data[list[0]].length > 0
            ? section(`Requests by ${list[1].toLowerCase()}`, busiest(list, data[list[0]]))
            : null,
        ),
        section(
          "Largest parts of the state",
          loaded(usage, (found) => largestParts(found, stateOf("State"))),
        ),
      ]),
      question.view(),
    ],
  };
}

/**
 * @param {Usage} usage
 * @returns {[string, import("../lib/render.js").Children][]}
 */
function quota({ Bytes, QuotaBytes, IsEnforced }) {
  const share = QuotaBytes ? Bytes / QuotaBytes : 0;
  const status = share >= QUOTA_WARNING ? "warning" : "passing";
  return [
    ["Size of the state", size(Bytes)],
    ["Quota", QuotaBytes === null ? "none" : `${size(QuotaBytes)}${IsEnforced ? "" : ", with warnings only"}`],
    ["Used", QuotaBytes ? health(share >= 1 && IsEnforced ? "critical" : status, `${Math.floor(share * 100)}%`) : null],
  ];
}

/**
 * @param {Usage} usage
 * @param {TableState} tableState
 */
function largestParts({ Prefixes, Services, AddedWithinSeconds }, tableState) {
  const parts = [
    ...Prefixes.map((one) => ({ ...one, Name: `Keys ${one.Name}` })),
    ...Services.map((one) => ({ ...one, Name: `Service ${one.Name}` })),
  ];
  return table({
    label: "Largest parts",
    rows: parts.sort((a, b) => b.Bytes - a.Bytes),
    key: (one) => one.Name,
    empty: "There are no keys and no services.",
    state: tableState,
    columns: [
      { label: "Prefix or service", cell: (one) => one.Name },
      { label: "Count", kind: "number", cell: (one) => number(one.Count) },
      { label: "Size", kind: "number", cell: (one) => size(one.Bytes) },
      { label: `Added in ${AddedWithinSeconds} s`, kind: "number", cell: (one) => size(one.AddedBytes) },
    ],
  });
}
