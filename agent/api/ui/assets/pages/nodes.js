/** All nodes: which of them need attention, and which leads. */

import { checkStatus } from "../components/checks.js";
import { hidden, nothing } from "../components/hidden.js";
import { icon } from "../components/icons.js";
import { heading, loaded } from "../components/parts.js";
import { SearchedList } from "../components/searched-list.js";
import { chosenStates, stateFilter } from "../components/state-filter.js";
import { SharedTableState, table } from "../components/table.js";
import { hostPort } from "../lib/catalog.js";
import { version } from "../lib/format.js";
import { count, urgency, worst } from "../lib/health.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/catalog.js").NodeInfo & {ServiceCount: number}} NodeInfo */

const LEADER_MS = 5_000;

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function nodes(context) {
  /** @type {SearchedList<NodeInfo>} */
  const list = new SearchedList(context, "/v1/internal/ui/nodes", { summary: true, release: true });
  /** @type {import("../lib/live.js").Live<string>} */
  const leader = context.live("/v1/status/leader", {}, LEADER_MS);
  const state = new SharedTableState(context, "Status");
  return {
    title: () => "Nodes",
    view: () => [
      heading("Nodes"),
      list.field("Search nodes", 'Name, address, or a filter such as Meta.rack == "r1"'),
      list.refusal ? null : loaded(list.live, (all) => show(context, list, all, leader.data ?? "", state)),
    ],
  };
}

/**
 * @param {Context} context
 * @param {SearchedList<NodeInfo>} list
 * @param {NodeInfo[]} all
 * @param {string} leader The address of its server.
 * @param {SharedTableState} state
 */
function show(context, list, all, leader, state) {
  const found = list.found(all, ({ Node, Address, Meta }) => [Node, Address, ...Object.values(Meta ?? {})]);
  const chosen = chosenStates(context);
  return [
    hidden(list.live, "nodes", "node:read"),
    stateFilter(context, found.map(stateOf)),
    table({
      label: "Nodes",
      rows: chosen ? found.filter((node) => chosen.includes(stateOf(node))) : found,
      key: (node) => node.Node,
      empty: nothing(list.live, "matching nodes", "No node matches."),
      state,
      columns: [
        { label: "Name", sort: (node) => node.Node, cell: (node) => name(context, node, leader) },
        {
          label: "Status",
          sort: (node) => urgency(stateOf(node)),
          cell: (node) => checkStatus(own(node)),
        },
        { label: "Address", sort: (node) => node.Address, cell: (node) => h("span", { class: "code" }, node.Address) },
        { label: "Version", sort: (node) => version(node.Release), cell: (node) => version(node.Release) },
        {
          label: "Services",
          kind: "number",
          sort: (node) => node.ServiceCount,
          cell: (node) => node.ServiceCount,
        },
      ],
    }),
  ];
}

/**
 * The checks of the node itself; a failing service does not make it a failing node.
 * @param {NodeInfo} node
 */
function own({ Checks }) {
  return Checks.filter(({ ServiceID }) => ServiceID === "");
}

/** @param {NodeInfo} node */
function stateOf(node) {
  return worst(count(own(node)));
}

/**
 * @param {Context} context
 * @param {NodeInfo} node
 * @param {string} leader
 */
function name(context, { Node, Address, Services }, leader) {
  const leads = Services.some(({ Service, Port }) => Service === "consul" && hostPort(Address, Port) === leader);
  return [
    h("a", { href: context.link("nodes", Node) }, Node),
    " ",
    leads ? h("span", { class: "tag" }, icon("leader"), " leader") : null,
  ];
}
