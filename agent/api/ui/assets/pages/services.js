/** All services, the least healthy first. */

import { hidden, nothing } from "../components/hidden.js";
import { heading, health, loaded } from "../components/parts.js";
import { SearchedList } from "../components/searched-list.js";
import { chosenStates, stateFilter } from "../components/state-filter.js";
import { SharedTableState, table } from "../components/table.js";
import { tagList } from "../components/tags.js";
import { checksOf, kindName, SIDECAR } from "../lib/catalog.js";
import { sourceName } from "../lib/external-source.js";
import { number, plural } from "../lib/format.js";
import { urgency, worst } from "../lib/health.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {{Passing: number, Warning: number, Critical: number, Maintenance: number}} InstanceCounts */
/** @typedef {import("../lib/catalog.js").ServiceSummary & {Instances: InstanceCounts}} Service */

/** Values of the options `kind` and `source` besides those of the catalog, as in the addresses of Consul's interface. */
const TYPICAL = "service";
const IN_MESH = "in-mesh";
const NO_SOURCE = "consul";

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function services(context) {
  /** @type {SearchedList<Service>} */
  const list = new SearchedList(context, "/v1/internal/ui/services", { health: true });
  const state = new SharedTableState(context, "Status");
  return {
    title: () => "Services",
    view: () => [
      heading("Services"),
      h(
        "div",
        { class: "filters" },
        list.field("Search services", 'Name, tag, or a filter such as Service.Meta.team == "shop"'),
        select(context, "kind", "Kind", (list.live.data ?? []).flatMap(kindsOf), kindLabel),
        select(context, "source", "Source", (list.live.data ?? []).flatMap(sourcesOf), sourceLabel),
      ),
      list.refusal ? null : loaded(list.live, (all) => show(context, list, all, state)),
    ],
  };
}

/**
 * A filter that is kept in the address.
 * @param {Context} context
 * @param {string} option
 * @param {string} label
 * @param {string[]} values Those that occur.
 * @param {(value: string) => string} labelOf
 */
function select(context, option, label, values, labelOf) {
  const value = context.option(option);
  const choices = [...new Set([...values, value])].filter(Boolean).sort();
  return h(
    "select",
    { "aria-label": label, value, onchange: (event) => context.setOption(option, event.currentTarget.value) },
    h("option", { key: "", value: "" }, `All ${option}s`),
    choices.map((one) => h("option", { key: one, value: one }, labelOf(one))),
  );
}

/**
 * @param {Context} context
 * @param {SearchedList<Service>} list
 * @param {Service[]} all
 * @param {SharedTableState} state
 */
function show(context, list, all, state) {
  const [kind, source] = [context.option("kind"), context.option("source")];
  // The checks of a sidecar proxy count for its service too, so it is listed only on request.
  const listed = list.text === "" && kind === "" ? all.filter((service) => service.Kind !== SIDECAR) : all;
  const found = list
    .found(listed, (service) => [service.Name, ...(service.Tags ?? [])])
    .filter((service) => kind === "" || kindsOf(service).includes(kind))
    .filter((service) => source === "" || sourcesOf(service).includes(source));
  const chosen = chosenStates(context);
  const unlisted = all.length - listed.length;
  return [
    hidden(list.live, "services", "service:read", "node:read"),
    stateFilter(context, found.map(stateOf)),
    table({
      label: "Services",
      rows: chosen ? found.filter((service) => chosen.includes(stateOf(service))) : found,
      key: (service) => service.Name,
      empty: nothing(list.live, "matching services", "No service matches."),
      state,
      columns: columns(context),
    }),
    unlisted > 0
      ? h(
          "p",
          { class: "detail" },
          "The health of a service includes its sidecar proxies. ",
          h(
            "a",
            { href: `${context.link("services")}?kind=${SIDECAR}` },
            `Show ${plural(unlisted, "sidecar proxy", "sidecar proxies")}`,
          ),
        )
      : null,
  ];
}

/**
 * @param {Context} context
 * @returns {import("../components/table.js").Column<Service>[]}
 */
function columns(context) {
  return [
    {
      label: "Name",
      sort: (service) => service.Name,
      cell: (service) => h("a", { href: context.link("services", service.Name) }, service.Name),
    },
    // Within a state, the smallest share of healthy instances comes first.
    { label: "Status", sort: (service) => 2 * urgency(stateOf(service)) + healthyShare(service), cell: status },
    { label: "Healthy instances", sort: healthyShare, cell: healthyInstances },
    { label: "Kind", sort: kind, cell: kind },
    { label: "Source", sort: source, cell: source },
    { label: "Tags", cell: (service) => tagList(service.Tags) },
  ];
}

/** @param {Service} service */
function stateOf(service) {
  return worst(checksOf(service));
}

/** @param {Service} service */
function status(service) {
  const state = stateOf(service);
  return health(state, state === "unknown" ? "no checks" : state);
}

/** @param {Service} service */
function healthyShare({ Instances, InstanceCount }) {
  return InstanceCount === 0 ? 0 : Instances.Passing / InstanceCount;
}

/** @param {Service} service */
function healthyInstances({ Instances: { Passing, Maintenance }, InstanceCount }) {
  return [
    h("span", { class: "share" }, `${number(Passing)} of ${number(InstanceCount)}`),
    Maintenance > 0 ? [" ", h("span", { class: "tag" }, `${number(Maintenance)} in maintenance`)] : null,
  ];
}

/** @param {Service} service */
function kindsOf({ Kind, ConnectedWithProxy, ConnectNative }) {
  return [Kind || TYPICAL, ...(ConnectedWithProxy || ConnectNative ? [IN_MESH] : [])];
}

/** @param {string} kind */
function kindLabel(kind) {
  return kind === IN_MESH ? "mesh service" : kindName(kind);
}

/** @param {Service} service */
function kind(service) {
  return kindLabel(kindsOf(service).at(-1) ?? "");
}

/** @param {Service} service */
function sourcesOf({ ExternalSources }) {
  return ExternalSources ?? [NO_SOURCE];
}

/** @param {string} source */
function sourceLabel(source) {
  return source === NO_SOURCE ? "No external source" : sourceName(source);
}

/** @param {Service} service */
function source({ ExternalSources }) {
  return (ExternalSources ?? []).map(sourceName).join(", ");
}
