/** One role: what it allows, and who uses it. */

import { AclObjects } from "../components/acl-objects.js";
import { AclUsage } from "../components/acl-usage.js";
import { DraftForm } from "../components/draft-form.js";
import { grantTags } from "../components/grants.js";
import { GrantsEditor, NAME_ID } from "../components/grants-editor.js";
import { button, field, section } from "../components/parts.js";
import { Question } from "../components/question.js";
import { path } from "../lib/http.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").Role} Role */

/** @type {Role} */
const NEW = { ID: "", Name: "", Description: "", ModifyIndex: 0 };

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function role(context) {
  const { id = "" } = context.params;
  const roles = new AclObjects(context, "role");
  if (id === "create") {
    const form = roleForm(context, "Create role", (body) => roles.create(body));
    return {
      isUnsaved: () => form.isUnsaved,
      title: () => "Create a role",
      view: () => [roles.heading("Create a role"), form.view(NEW)],
    };
  }
  const write = context.right("acl", "write");
  /** @type {import("../lib/live.js").Live<Role>} */
  const live = context.live(path`/v1/acl/role/${id}`);
  const form = roleForm(context, "Save", (body) => roles.save(id, body));
  const usage = new AclUsage(context, "role", id);
  const question = new Question(context);
  const remove = (/** @type {string} */ name) =>
    roles.remove(question, { id, name, text: () => usage.warning(name), isReady: () => usage.isKnown });
  const view = (/** @type {Role} */ data) => [
    roles.heading(
      data.Name,
      write.allowed ? button("Delete", { kind: "danger", onclick: () => remove(data.Name) }) : null,
    ),
    write.allowed ? form.view(data) : [h("p", null, data.Description), section("Grants", grantTags(context, data))],
    usage.view(data.Name),
    question.view(),
  ];
  return {
    isUnsaved: () => form.isUnsaved,
    title: () => live.data?.Name ?? "Role",
    view: () => roles.page(live, view),
  };
}

/**
 * @param {Context} context
 * @param {string} label Of the button.
 * @param {(body: object) => Promise<Role>} save
 */
function roleForm(context, label, save) {
  const grants = new GrantsEditor(context, ["policy", "service", "node", "template"], () => form.touch());
  /** @type {DraftForm<Role>} */
  const form = new DraftForm(context.update, {
    label,
    fields: (base, state) => [
      field("Name", {
        hint: "Letters, digits, dashes and underscores.",
        error: state.errorAt("role-name"),
        input: {
          id: "role-name",
          name: "name",
          value: base.Name,
          required: true,
          autocomplete: "off",
          spellcheck: "false",
        },
      }),
      field("Description", { input: { id: "role-description", name: "description", value: base.Description } }),
      grants.view(base, state.errorAt(NAME_ID)),
    ],
    place: (message) => (message.startsWith("Invalid Role") ? "role-name" : GrantsEditor.place(message)),
    save: (data) => save({ Name: data.get("name"), Description: data.get("description"), ...grants.result() }),
  });
  return form;
}
