/** The list of prepared queries. */

import { hidden, nothing } from "../../components/hidden.js";
import { heading, loaded } from "../../components/parts.js";
import { finds, searchField } from "../../components/search.js";
import { TableState, table } from "../../components/table.js";
import { get } from "../../lib/http.js";
import { h } from "../../lib/render.js";
import { isTemplate, titleOf } from "./query.js";

/** @typedef {import("../../lib/page.js").Context} Context */
/** @typedef {import("./query.js").Query} Query */

/**
 * @param {Context} context
 * @returns {import("../../lib/page.js").Page}
 */
export function queryList(context) {
  /** @type {import("../../lib/live.js").Live<Query[]>} */
  const queries = context.live("/v1/query");
  const state = new TableState(context.update);
  const mayCreate = context.rightToAny("query", "write", queryNames(context));
  return {
    title: () => "Prepared queries",
    view: () => [
      heading("Prepared queries", {
        actions: mayCreate.allowed
          ? h("a", { class: "button main", href: context.link("queries", "create") }, "Create query")
          : null,
      }),
      h(
        "p",
        null,
        "A prepared query looks up healthy instances of a service over HTTP or DNS, with optional failover to other datacenters.",
      ),
      searchField({
        label: "Search queries",
        hint: "Name or service",
        value: context.option("search"),
        search: (text) => context.setOption("search", text),
      }),
      loaded(queries, (all) => [
        hidden(queries, "queries", "query:read"),
        show(context, all, state, nothing(queries, "prepared queries", "There are no prepared queries.")),
      ]),
    ],
  };
}

/**
 * The queries that the token sees: it may be allowed to write those only.
 * @param {Context} context
 * @returns {Promise<string[]>}
 */
async function queryNames({ dc, signal }) {
  try {
    const { data } = await get("/v1/query", { query: { dc }, signal });
    return data.map((/** @type {Query} */ query) => query.Name);
  } catch {
    return [];
  }
}

/**
 * @param {Context} context
 * @param {Query[]} all
 * @param {TableState} state
 * @param {string} none The text without queries.
 */
function show(context, all, state, none) {
  const words = context.option("search").toLowerCase().split(/\s+/).filter(Boolean);
  return table({
    label: "Prepared queries",
    rows: all
      .filter((query) => finds({ words }, [titleOf(query), query.ID, query.Service.Service]))
      .toSorted((one, other) => titleOf(one).localeCompare(titleOf(other))),
    key: (query) => query.ID,
    empty: words.length > 0 ? "No query matches the search." : none,
    state,
    columns: [
      {
        label: "Name",
        sort: titleOf,
        cell: (query) => h("a", { href: context.link("queries", query.ID) }, titleOf(query)),
      },
      { label: "Service", sort: ({ Service }) => Service.Service, cell: ({ Service }) => Service.Service },
      { label: "Failover", cell: failover },
      { label: "Template", cell: (query) => (isTemplate(query) ? "name prefix match" : null) },
    ],
  });
}

/** @param {Query} query */
function failover({ Service: { Failover } }) {
  const nearest = Failover.NearestN > 0 ? [`nearest ${Failover.NearestN}`] : [];
  return [...nearest, ...(Failover.Datacenters ?? [])].join(", ");
}
