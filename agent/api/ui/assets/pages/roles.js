/** All roles. */

import { grantTags } from "../components/grants.js";
import { heading, loaded } from "../components/parts.js";
import { finds, parseWords, searchField } from "../components/search.js";
import { TableState, table } from "../components/table.js";
import { grantsOf } from "../lib/acls.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").Role} Role */

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function roles(context) {
  /** @type {import("../lib/live.js").Live<Role[]>} */
  const all = context.live("/v1/acl/roles");
  const write = context.right("acl", "write");
  const state = new TableState(context.update);
  return {
    title: () => "Roles",
    view: () => [
      heading("Roles", {
        actions: write.allowed
          ? h("a", { class: "button main", href: context.link("acls", "roles", "create") }, "Create a role")
          : null,
      }),
      loaded(all, (data) => [
        searchField({
          label: "Search roles",
          hint: "Name, description, policy or identity",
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
 * @param {Role[]} all
 * @param {TableState} state
 */
function list(context, all, state) {
  const words = parseWords(context.option("search"));
  const texts = (/** @type {Role} */ role) => [role.Name, role.Description, ...grantsOf(role).map(({ name }) => name)];
  return table({
    label: "Roles",
    rows: all.filter((role) => finds({ words }, texts(role))),
    key: (role) => role.ID,
    empty:
      words.length > 0 ? "No role matches." : "There are no roles. A role gives the same policies to several tokens.",
    state,
    columns: [
      {
        label: "Name",
        sort: (role) => role.Name,
        cell: (role) => h("a", { href: context.link("acls", "roles", role.ID) }, role.Name),
      },
      { label: "Description", sort: (role) => role.Description, cell: (role) => role.Description },
      { label: "Grants", cell: (role) => grantTags(context, role) },
    ],
  });
}
