/** All tokens. */

import { grantTags } from "../components/grants.js";
import { heading, loaded, time } from "../components/parts.js";
import { finds, parseWords, searchField } from "../components/search.js";
import { TableState, table } from "../components/table.js";
import { grantsOf, tokenName } from "../lib/acls.js";
import { h } from "../lib/render.js";
import { token } from "../lib/token.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").Token} Token */

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function tokens(context) {
  /** @type {import("../lib/live.js").Live<Token[]>} */
  const all = context.live("/v1/acl/tokens");
  const write = context.right("acl", "write");
  const state = new TableState(context.update);
  return {
    title: () => "Tokens",
    view: () => [
      heading("Tokens", {
        actions: write.allowed
          ? h("a", { class: "button main", href: context.link("acls", "tokens", "create") }, "Create a token")
          : null,
      }),
      loaded(all, (data) => [
        searchField({
          label: "Search tokens",
          hint: "Description, accessor ID, policy, role or identity",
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
 * @param {Token[]} all
 * @param {TableState} state
 */
function list(context, all, state) {
  const words = parseWords(context.option("search"));
  const texts = (/** @type {Token} */ one) => [
    one.Name,
    one.Description,
    one.AccessorID,
    one.AuthMethod,
    ...grantsOf(one).map(({ name }) => name),
  ];
  const own = token()?.accessor;
  return table({
    label: "Tokens",
    rows: all.filter((one) => finds({ words }, texts(one))),
    key: (one) => one.AccessorID,
    empty: "No token matches.",
    state,
    columns: [
      {
        label: "Description",
        sort: tokenName,
        cell: (one) => [
          h("a", { href: context.link("acls", "tokens", one.AccessorID) }, tokenName(one)),
          one.AccessorID === own ? h("span", { class: "tag" }, "yours") : null,
        ],
      },
      { label: "Accessor ID", cell: (one) => h("span", { class: "code" }, one.AccessorID) },
      { label: "Grants", cell: (one) => grantTags(context, one) },
      { label: "Scope", sort: (one) => String(one.Local), cell: (one) => (one.Local ? "local" : "global") },
      {
        label: "Expires",
        sort: (one) => one.ExpirationTime ?? "never",
        cell: (one) => (one.ExpirationTime ? time(one.ExpirationTime) : "never"),
      },
    ],
  });
}
