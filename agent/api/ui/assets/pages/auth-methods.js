/** All auth methods, and the form for a new one. */

import { AclObjects } from "../components/acl-objects.js";
import { createMethodForm, NEW_METHOD } from "../components/auth-method-form.js";
import { heading, loaded } from "../components/parts.js";
import { TableState, table } from "../components/table.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").AuthMethod} AuthMethod */

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function authMethods(context) {
  const methods = new AclObjects(context, "auth-method");
  // Every segment of an address can be the name of an auth method, hence an option.
  if (context.option("create")) {
    const title = "Create an auth method";
    const form = createMethodForm(context, methods);
    return {
      isUnsaved: () => form.isUnsaved,
      title: () => title,
      view: () => [methods.heading(title), form.view(NEW_METHOD)],
    };
  }
  /** @type {import("../lib/live.js").Live<AuthMethod[]>} */
  const all = context.live("/v1/acl/auth-methods");
  const write = context.right("acl", "write");
  const state = new TableState(context.update);
  return {
    title: () => "Auth methods",
    view: () => [
      heading("Auth methods", {
        actions: write.allowed
          ? h(
              "a",
              { class: "button main", href: `${context.link("acls", "auth-methods")}?create=1` },
              "Create an auth method",
            )
          : null,
      }),
      loaded(all, (data) => show(context, data, state)),
    ],
  };
}

/**
 * @param {Context} context
 * @param {AuthMethod[]} all
 * @param {TableState} state
 */
function show(context, all, state) {
  return table({
    label: "Auth methods",
    rows: all,
    key: (method) => method.Name,
    empty:
      "There are no auth methods. An auth method exchanges a JWT from an identity provider or Kubernetes for an ACL token.",
    state,
    columns: [
      {
        label: "Name",
        sort: (method) => method.Name,
        cell: (method) =>
          h("a", { href: context.link("acls", "auth-methods", method.Name) }, method.DisplayName || method.Name),
      },
      { label: "Type", sort: (method) => method.Type, cell: (method) => method.Type },
      { label: "Description", sort: (method) => method.Description, cell: (method) => method.Description },
      { label: "Token locality", sort: (method) => method.TokenLocality, cell: (method) => method.TokenLocality },
    ],
  });
}
