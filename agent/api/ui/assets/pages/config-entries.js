/** The list of config entries. */

import { hidden, nothing } from "../components/hidden.js";
import { heading, loaded } from "../components/parts.js";
import { SearchedList } from "../components/searched-list.js";
import { ServiceNames } from "../components/service-names.js";
import { TableState, table } from "../components/table.js";
import { managedBy } from "../lib/external-source.js";
import { h } from "../lib/render.js";
import { KINDS, nameOf, summary, writableKinds } from "./config/kinds.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("./config/kinds.js").Entry} Entry */

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function configEntries(context) {
  if (context.params.name !== undefined) {
    // Consul's address for what routes, splits and resolves a service.
    context.setOption("search", context.params.name);
    context.go(`${context.link("config")}${location.search}`, true);
    return { title: () => "Config entries", view: () => null };
  }
  // Without a kind, the endpoint answers with the entries of all kinds.
  /** @type {SearchedList<Entry>} */
  const list = new SearchedList(context, "/v1/config/");
  const state = new TableState(context.update);
  const writable = writableKinds(context, new ServiceNames(context).loaded);
  return {
    title: () => "Config entries",
    view: () => [
      heading("Config entries", {
        actions:
          writable().length > 0
            ? h("a", { class: "button main", href: context.link("config", "create") }, "Create config entry")
            : null,
      }),
      h(
        "div",
        { class: "filters" },
        list.field("Search config entries", 'Text, or a filter such as Protocol == "http"'),
        kindFilter(context, list.live.data ?? []),
      ),
      list.refusal ? null : loaded(list.live, (all) => show(context, list, all, state)),
    ],
  };
}

/**
 * @param {Context} context
 * @param {Entry[]} entries
 */
function kindFilter(context, entries) {
  const chosen = context.option("kind");
  const present = [...KINDS.keys()].filter((kind) => kind === chosen || entries.some((entry) => entry.Kind === kind));
  return h(
    "select",
    {
      "aria-label": "Kind",
      value: chosen,
      onchange: (event) => context.setOption("kind", event.currentTarget.value),
    },
    h("option", { key: "", value: "" }, "All kinds"),
    present.map((kind) => h("option", { key: kind, value: kind }, kind)),
  );
}

/**
 * @param {Context} context
 * @param {SearchedList<Entry>} list
 * @param {Entry[]} all
 * @param {TableState} state
 */
function show(context, list, all, state) {
  const kind = context.option("kind");
  const found = list.found(all, (entry) => [entry.Kind, nameOf(entry), summary(entry), managedBy(entry.Meta)]);
  return [
    hidden(list.live, "config entries", "service:read"),
    table({
      label: "Config entries",
      rows: kind ? found.filter((entry) => entry.Kind === kind) : found,
      key: (entry) => `${entry.Kind}/${nameOf(entry)}`,
      empty:
        list.text || kind
          ? "No config entry matches."
          : nothing(list.live, "config entries", "There are no config entries."),
      state,
      columns: [
        {
          label: "Name",
          sort: nameOf,
          cell: (entry) => h("a", { href: context.link("config", entry.Kind, nameOf(entry)) }, nameOf(entry)),
        },
        { label: "Kind", sort: (entry) => entry.Kind, cell: (entry) => entry.Kind },
        { label: "Summary", cell: summary },
        { label: "Managed by", sort: (entry) => managedBy(entry.Meta), cell: (entry) => managedBy(entry.Meta) },
      ],
    }),
  ];
}
