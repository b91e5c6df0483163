/** The downstreams and upstreams of a service, and how requests to it are routed. */

import { checkSummary } from "../../components/checks.js";
import { diagram } from "../../components/diagram.js";
import { hidden, nothing } from "../../components/hidden.js";
import { health, loaded, section } from "../../components/parts.js";
import { TableState, table } from "../../components/table.js";
import { checksOf } from "../../lib/catalog.js";
import { urgency, worst } from "../../lib/health.js";
import { path } from "../../lib/http.js";
import { h } from "../../lib/render.js";
import { Connections, isDenied } from "./connections.js";
import { routing } from "./routing.js";

/** @typedef {import("../../lib/page.js").Context} Context */
/** @typedef {import("./connections.js").Connection} Connection */
/** @typedef {import("./connections.js").Link} Link */
/** @typedef {{Protocol: string, Upstreams: Link[], Downstreams: Link[], FilteredByACLs: boolean}} Topology */

/** @type {Record<string, string>} */
const SOURCES = {
  "proxy-registration": "proxy registration",
  "routing-config": "routing configuration",
  "specific-intention": "intention",
  "wildcard-intention": "wildcard intention",
  "default-allow": "default allow policy",
};

/**
 * @param {Context} context
 * @param {string} name
 */
export function topology(context, name) {
  /** @type {import("../../lib/live.js").Live<Topology>} */
  const live = context.live(path`/v1/internal/ui/service-topology/${name}`, { kind: "" });
  const connections = new Connections(context, name, () => live.refresh());
  const routes = routing(context, name);
  const states = { Downstreams: new TableState(context.update), Upstreams: new TableState(context.update) };

  /** @param {Topology} data */
  const show = ({ Downstreams, Upstreams, Protocol, FilteredByACLs }) => {
    const filter = { isFiltered: FilteredByACLs };
    const from = worstFirst(Downstreams).map((link) => ({ link, source: link.Name, destination: name }));
    const to = worstFirst(Upstreams).map((link) => ({ link, source: name, destination: link.Name }));
    const empty = nothing(filter, "services", "None");
    const main = [h("div", { class: "line" }, h("strong", null, name)), h("div", { class: "line detail" }, Protocol)];
    /** @type {(label: keyof typeof states, rows: Connection[]) => import("../../lib/render.js").Children} */
    const list = (label, rows) => {
      const none = nothing(filter, label.toLowerCase(), `No ${label.toLowerCase()}.`);
      const options = { label, rows, empty: none, state: states[label], columns: columns(context, connections) };
      return section(label, table({ ...options, key: ({ link }) => link.Name }));
    };
    return [
      hidden(filter, "connected services", "service:read", "node:read"),
      diagram(
        context,
        "connections",
        [
          {
            title: "Downstreams",
            empty,
            boxes: from.map((one) => ({ ...box(context, connections, one), to: [arrow(name, one)] })),
          },
          {
            title: "Service",
            boxes: [{ id: name, isMain: true, content: main, to: to.map((one) => arrow(one.destination, one)) }],
          },
          { title: "Upstreams", empty, boxes: to.map((one) => box(context, connections, one)) },
        ],
        [list("Downstreams", from), list("Upstreams", to)],
      ),
    ];
  };
  return () => [loaded(live, show), routes(), connections.question.view()];
}

/**
 * Denied connections first, then by health: a diagram has room for a few only.
 * @param {Link[]} links
 */
function worstFirst(links) {
  const rank = (/** @type {Link} */ link) => (isDenied(link) ? -1 : urgency(worst(checksOf(link))));
  return links.toSorted((a, b) => rank(a) - rank(b));
}

/**
 * @param {string} id
 * @param {Connection} connection
 * @returns {{id: string, style: import("../../components/diagram.js").Style}}
 */
function arrow(id, { link }) {
  if (link.Intention.HasPermissions) {
    return { id, style: "conditional" };
  }
  return { id, style: isDenied(link) ? "denied" : "plain" };
}

/**
 * @param {Context} context
 * @param {Connections} connections
 * @param {Connection} connection
 */
function box(context, connections, connection) {
  const { Name } = connection.link;
  const state = worst(checksOf(connection.link));
  return {
    id: Name,
    content: [
      h(
        "div",
        { class: "line" },
        h("a", { href: context.link("services", Name, "topology"), title: Name, tabindex: "-1" }, Name),
        health(state, state === "unknown" ? "no checks" : state),
      ),
      h(
        "div",
        { class: "line" },
        h("span", null, connections.decision(connection)),
        connections.allowButton(connection, { tabindex: "-1" }),
      ),
    ],
  };
}

/**
 * @param {Context} context
 * @param {Connections} connections
 * @returns {import("../../components/table.js").Column<Connection>[]}
 */
function columns(context, connections) {
  return [
    {
      label: "Service",
      sort: ({ link }) => link.Name,
      cell: ({ link }) => h("a", { href: context.link("services", link.Name, "topology") }, link.Name),
    },
    { label: "Status", cell: ({ link }) => checkSummary(checksOf(link)) },
    { label: "Connections", cell: (one) => [connections.decision(one), " ", connections.allowButton(one)] },
    { label: "Defined by", cell: ({ link }) => SOURCES[link.Source] ?? link.Source },
  ];
}
