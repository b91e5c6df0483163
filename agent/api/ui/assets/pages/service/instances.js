/** The instances of a service, each with its checks and those of its sidecar proxy. */

import { checkList, checkStatus } from "../../components/checks.js";
import { hidden, nothing } from "../../components/hidden.js";
import { icon } from "../../components/icons.js";
import { metadata } from "../../components/metadata.js";
import { narrow } from "../../components/narrow.js";
import { facts, loaded } from "../../components/parts.js";
import { SharedTableState, table } from "../../components/table.js";
import { tagList } from "../../components/tags.js";
import { addressOf, hostPort, SIDECAR } from "../../lib/catalog.js";
import { count, urgency, worst } from "../../lib/health.js";
import { path } from "../../lib/http.js";
import { h } from "../../lib/render.js";

/** @typedef {import("../../lib/page.js").Context} Context */
/** @typedef {import("../../lib/catalog.js").Instance} Instance */
/** @typedef {Instance & {proxies?: Instance[]}} Row */

/** What is known of the instances. All parts of the page use it. */
export class Instances {
  /**
   * @param {Context} context
   * @param {string} name
   */
  constructor(context, name) {
    /** @type {import("../../lib/live.js").Live<Instance[]>} */
    this.own = context.live(path`/v1/health/service/${name}`);
    /** @type {import("../../lib/live.js").Live<Instance[]>} */
    this.mesh = context.live(path`/v1/health/connect/${name}`);
  }

  /** Each instance with its proxy; a proxy without an instance is a row of its own. @returns {Row[]} */
  get all() {
    const found = (this.mesh.data ?? []).filter(({ Service }) => Service.Kind === SIDECAR);
    const proxies = Map.groupBy(found, ({ Node, Service }) => join(Node.Node, Service.Proxy?.DestinationServiceID));
    const own = (this.own.data ?? []).map((instance) => {
      const key = keyOf(instance);
      const mine = proxies.get(key) ?? [];
      proxies.delete(key);
      return mine.length > 0 ? { ...instance, proxies: mine, Checks: unique([instance, ...mine]) } : instance;
    });
    return [...own, ...[...proxies.values()].flat()];
  }

  get kind() {
    return this.own.data?.[0]?.Service.Kind ?? "";
  }

  /** The service that this one is a proxy of. */
  get proxyOf() {
    return this.own.data?.[0]?.Service.Proxy?.DestinationServiceName;
  }
}

/**
 * All checks, each once: what runs on the same node shares those of the node.
 * @param {readonly Instance[]} instances
 */
export function unique(instances) {
  const checks = instances.flatMap(({ Checks }) => Checks);
  return [...new Map(checks.map((check) => [join(check.Node, check.CheckID), check])).values()];
}

/** @param {Instance} instance */
function keyOf({ Node, Service }) {
  return join(Node.Node, Service.ID);
}

/**
 * A key of several names, which may contain anything.
 * @param {(string | undefined)[]} names
 */
function join(...names) {
  return JSON.stringify(names);
}

/**
 * @param {Context} context
 * @param {string} name
 * @param {Instances} instances
 */
export function instanceList(context, name, instances) {
  const state = new SharedTableState(context, "Status");
  /** What the user opened or closed; without that, what needs attention is open. @type {Map<string, boolean>} */
  const chosen = new Map();
  /** @param {Row} row */
  const isOpen = (row) =>
    chosen.get(keyOf(row)) ?? (isSelected(context, row) || urgency(stateOf(row)) < urgency("passing"));
  /** @param {Row} row */
  const toggle = (row) => {
    chosen.set(keyOf(row), !isOpen(row));
    context.update();
  };
  return () =>
    loaded(instances.own, () => {
      const { all } = instances;
      const selected = all.filter((row) => isSelected(context, row));
      const label = "Search instances";
      const listed = narrow(context, { label, hint: "ID, node, address, tag or metadata", rows: all, texts, stateOf });
      return [
        hidden(instances.own, "instances", "service:read", "node:read"),
        selected.length > 0
          ? h("p", null, "One instance of this service. ", h("a", { href: context.link("services", name) }, "Show all"))
          : listed.controls,
        table({
          label: "Instances",
          rows: selected.length > 0 ? selected : listed.rows,
          key: keyOf,
          below: (row) => (isOpen(row) ? details(context, name, row) : null),
          empty:
            all.length > 0
              ? "No instance matches."
              : nothing(instances.own, `instances of ${name}`, `No instance of ${name} is registered.`),
          state,
          columns: columns(context, isOpen, toggle),
        }),
      ];
    });
}

/**
 * Whether the address is that of this instance: `instances/NODE/ID`, and what Consul's interface has after it.
 * @param {Context} context
 * @param {Row} row
 */
function isSelected({ params }, { Node, Service }) {
  return `${params.tab}/`.startsWith(`instances/${Node.Node}/${Service.ID}/`);
}

/** @param {Row} row */
function stateOf({ Checks }) {
  return worst(count(Checks));
}

/** @param {Row} row */
function texts(row) {
  const { ID, Tags, Meta } = row.Service;
  return [ID, row.Node.Node, addressOf(row), ...(Tags ?? []), ...Object.values(Meta ?? {})];
}

/**
 * @param {Context} context
 * @param {(row: Row) => boolean} isOpen
 * @param {(row: Row) => void} toggle
 * @returns {import("../../components/table.js").Column<Row>[]}
 */
function columns(context, isOpen, toggle) {
  return [
    {
      label: "Instance",
      sort: (row) => row.Service.ID,
      cell: (row) =>
        h(
          "button",
          { type: "button", class: "unfold", "aria-expanded": String(isOpen(row)), onclick: () => toggle(row) },
          icon("next"),
          h("span", null, row.Service.ID),
        ),
    },
    { label: "Status", sort: (row) => urgency(stateOf(row)), cell: (row) => checkStatus(row.Checks) },
    {
      label: "Node",
      sort: (row) => row.Node.Node,
      cell: ({ Node }) => h("a", { href: context.link("nodes", Node.Node) }, Node.Node),
    },
    { label: "Address", sort: addressOf, cell: (row) => h("span", { class: "code" }, addressOf(row)) },
    { label: "Tags", cell: (row) => tagList(row.Service.Tags) },
  ];
}

/**
 * @param {Context} context
 * @param {string} name
 * @param {Row} row
 */
function details(context, name, row) {
  const { Service, Node } = row;
  const proxies = row.proxies ?? [];
  const upstreams = [row, ...proxies].flatMap((one) => one.Service.Proxy?.Upstreams ?? []);
  const tagged = Object.entries(Service.TaggedAddresses ?? {});
  return [
    row.Checks.length > 0
      ? checkList(context, row.Checks, name)
      : h("p", { class: "empty" }, "This instance has no checks."),
    facts([
      ["Ports", some((Service.Ports ?? []).map((one) => h("div", null, `${one.Name}: ${one.Port}`)))],
      ["Sidecar proxy", some(proxies.map((one) => h("div", null, `${one.Service.ID} at ${addressOf(one)}`)))],
      ["Upstreams", some(upstreams.map((one) => upstream(context, one)))],
      ["Tagged addresses", some(tagged.map(([tag, at]) => h("div", null, `${tag}: ${hostPort(at.Address, at.Port)}`)))],
    ]),
    metadata(Service.Meta),
    h("a", { href: context.link("services", name, "instances", Node.Node, Service.ID) }, "Link to this instance"),
  ];
}

/** @param {import("../../lib/render.js").VNode[]} values */
function some(values) {
  return values.length > 0 ? values : null;
}

/**
 * @param {Context} context
 * @param {import("../../lib/catalog.js").Upstream} upstream
 */
function upstream(context, { DestinationName, Datacenter, LocalBindAddress, LocalBindPort, LocalBindSocketPath }) {
  const at = LocalBindSocketPath || hostPort(LocalBindAddress || "127.0.0.1", LocalBindPort);
  return h(
    "div",
    null,
    h("a", { href: context.link("services", DestinationName) }, DestinationName),
    Datacenter ? ` in ${Datacenter}` : null,
    ` at ${at}`,
  );
}
