/** All policies. */

import { heading, loaded } from "../components/parts.js";
import { finds, parseWords, searchField } from "../components/search.js";
import { TableState, table } from "../components/table.js";
import { isBuiltIn } from "../lib/acls.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").Policy} Policy */

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function policies(context) {
  /** @type {import("../lib/live.js").Live<Policy[]>} */
  const all = context.live("/v1/acl/policies");
  const write = context.right("acl", "write");
  const state = new TableState(context.update);
  return {
    title: () => "Policies",
    view: () => [
      heading("Policies", {
        actions: write.allowed
          ? h("a", { class: "button main", href: context.link("acls", "policies", "create") }, "Create a policy")
          : null,
      }),
      loaded(all, (data) => [
        searchField({
          label: "Search policies",
          hint: "Name or description",
          value: context.option("search"),
          search: (text) => context.setOption("search", text),
        }),
        list(context, data, state),
      ]),
    ],
  };
}

/**
 * @param {Context} context
 * @param {Policy[]} all
 * @param {TableState} state
 */
function list(context, all, state) {
  const words = parseWords(context.option("search"));
  return table({
    label: "Policies",
    rows: all.filter((policy) => finds({ words }, [policy.Name, policy.Description])),
    key: (policy) => policy.ID,
    empty: "No policy matches.",
    state,
    columns: [
      {
        label: "Name",
        sort: (policy) => policy.Name,
        cell: (policy) => h("a", { href: context.link("acls", "policies", policy.ID) }, policy.Name),
      },
      {
        label: "Description",
        sort: (policy) => policy.Description,
        cell: (policy) => [policy.Description, isBuiltIn(policy) ? h("span", { class: "tag" }, "built in") : null],
      },
      { label: "Datacenters", cell: (policy) => policy.Datacenters?.join(", ") ?? "all" },
    ],
  });
}
