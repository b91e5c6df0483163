/** The proxies and gateways of the service mesh: whether each has its current configuration, and why not. */

import { hidden, nothing } from "../components/hidden.js";
import { heading, health, loaded, time } from "../components/parts.js";
import { finds, parseWords, searchField, searchText, setSearchText } from "../components/search.js";
import { chosenStates, stateFilter } from "../components/state-filter.js";
import { SharedTableState, table } from "../components/table.js";
import { UNKNOWN } from "../lib/format.js";
import { urgency } from "../lib/health.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../components/parts.js").Health} Health */

/**
 * @typedef {object} ProxyStatus
 * @property {string} Node
 * @property {string} ID
 * @property {string} Service
 * @property {string} State
 * @property {string} Reason
 * @property {string} Agent
 * @property {string | null} Since
 * @property {string} EnvoyVersion
 * @property {string | null} CertificateExpiresAt
 * @property {{At: string, Resource: string, Message: string} | null} LastRejection
 * @property {string[]} MissingPermissions
 */

const REFRESH_MS = 3_000;

/** @type {Record<string, Health>} */
const HEALTH = {
  refused: "critical",
  disconnected: "critical",
  rejecting: "critical",
  behind: "warning",
  "never-connected": "warning",
  "in-sync": "passing",
};

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function proxies(context) {
  /** @type {import("../lib/live.js").Live<ProxyStatus[]>} */
  const live = context.live("/v1/connect/proxy-status", {}, REFRESH_MS);
  const state = new SharedTableState(context, "State");
  return {
    title: () => "Proxies",
    view: () => [
      heading("Proxies"),
      searchField({
        label: "Search proxies",
        hint: "ID, service, node, state or version of Envoy",
        value: searchText(context),
        search: (text) => setSearchText(context, text),
      }),
      loaded(live, (all) => show(context, live, all, state)),
    ],
  };
}

/**
 * @param {Context} context
 * @param {{isFiltered: boolean}} live
 * @param {ProxyStatus[]} all
 * @param {SharedTableState} state
 */
function show(context, live, all, state) {
  const words = parseWords(searchText(context));
  const found = all.filter((one) => finds({ words }, [one.ID, one.Service, one.Node, label(one), one.EnvoyVersion]));
  const chosen = chosenStates(context);
  /** @type {(...segments: [string, string]) => import("../lib/render.js").Children} */
  const link = (page, name) => (name ? h("a", { href: context.link(page, name) }, name) : UNKNOWN);
  const when = (/** @type {string | null} */ at) => (at ? time(at) : UNKNOWN);
  return [
    hidden(live, "proxies", "service:read", "node:read"),
    stateFilter(context, found.map(healthOf), "unknown"),
    table({
      label: "Proxies",
      rows: chosen ? found.filter((one) => chosen.includes(healthOf(one))) : found,
      key: (one) => JSON.stringify([one.Node, one.ID]),
      empty:
        all.length > 0 ? "No proxy matches." : nothing(live, "proxies", "No sidecar proxy or gateway is registered."),
      state,
      columns: [
        { label: "Proxy", sort: (one) => one.ID, cell: (one) => one.ID },
        {
          label: "State",
          sort: (one) => urgency(healthOf(one)),
          cell: (one) => [health(healthOf(one), label(one)), causes(one)],
        },
        { label: "Since", sort: (one) => one.Since ?? "", cell: (one) => when(one.Since) },
        { label: "Service", sort: (one) => one.Service, cell: (one) => link("services", one.Service) },
        { label: "Node", sort: (one) => one.Node, cell: (one) => link("nodes", one.Node) },
        { label: "Agent", sort: (one) => one.Agent, cell: (one) => one.Agent || UNKNOWN },
        {
          label: "Envoy",
          sort: (one) => one.EnvoyVersion,
          cell: (one) => h("span", { class: "unbroken" }, one.EnvoyVersion || UNKNOWN),
        },
        {
          label: "Cert expires",
          sort: (one) => one.CertificateExpiresAt ?? "",
          cell: (one) => when(one.CertificateExpiresAt),
        },
      ],
    }),
  ];
}

/** @param {ProxyStatus} proxy */
function label({ State, MissingPermissions }) {
  return State === "in-sync" && MissingPermissions.length > 0 ? "lacks a permission" : State.replace("-", " ");
}

/** @param {ProxyStatus} proxy */
function healthOf({ State, MissingPermissions }) {
  return MissingPermissions.length > 0 ? "critical" : (HEALTH[State] ?? "unknown");
}

/** @param {ProxyStatus} proxy */
function causes({ Reason, MissingPermissions, LastRejection }) {
  const rejection = LastRejection && [
    `rejected ${LastRejection.Resource} `,
    time(LastRejection.At),
    `: ${LastRejection.Message}`,
  ];
  return [Reason, ...MissingPermissions, rejection].map((cause) =>
    cause ? h("p", { class: "detail cause" }, cause) : null,
  );
}
