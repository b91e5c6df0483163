/** What a token or a role has: policies, roles and identities. */

import { grantsOf } from "../lib/acls.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").Grant} Grant */
/** @typedef {import("../lib/acls.js").GrantKind} GrantKind */

/** @type {Record<GrantKind, string>} */
export const KINDS = {
  policy: "Policy",
  role: "Role",
  service: "Service identity",
  node: "Node identity",
  template: "Templated policy",
};

/**
 * All of them in one line, for tables and facts.
 * @param {Context} context
 * @param {import("../lib/acls.js").Holder} holder
 */
export function grantTags(context, holder) {
  const grants = grantsOf(holder);
  return grants.length === 0
    ? "none"
    : grants.map((grant) =>
        h(
          "span",
          { class: "tag", key: grantKey(grant) },
          h("span", { class: "detail" }, `${KINDS[grant.kind]} `),
          grantName(context, grant),
        ),
      );
}

/**
 * The name of a grant, as a link if there is a page about it.
 * @param {Context} context
 * @param {Grant} grant
 */
export function grantName(context, { kind, id, name, template }) {
  if (kind === "policy" && id) {
    return h("a", { href: context.link("acls", "policies", id) }, name);
  }
  if (kind === "role" && id) {
    return h("a", { href: context.link("acls", "roles", id) }, name);
  }
  return template ? `${template} ${name}`.trim() : name;
}

/** @param {Grant} grant */
export function grantKey({ kind, name, template, datacenters }) {
  // A node identity has one datacenter, so a name may occur once for each.
  return JSON.stringify([kind, name, template, kind === "node" ? datacenters : []]);
}
