/** Creates and changes tokens. */

import { DraftForm } from "./draft-form.js";
import { checkbox } from "./form.js";
import { GrantsEditor, NAME_ID } from "./grants-editor.js";
import { field } from "./parts.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("./acl-objects.js").AclObjects} AclObjects */
/** @typedef {import("../lib/acls.js").Token} Token */

/** What the form for a new token starts with. @type {Token} */
export const NEW_TOKEN = {
  AccessorID: "",
  SecretID: "",
  Description: "",
  Local: false,
  CreateTime: "",
  ModifyIndex: 0,
};

/** @param {Context} context */
function grantsEditor(context, /** @type {() => void} */ touch) {
  return new GrantsEditor(context, ["policy", "role", "service", "node", "template"], touch);
}

/** @param {Token} base */
function description(base) {
  return field("Description", {
    hint: "Who or what uses it.",
    input: { id: "token-description", name: "description", value: base.Description, autocomplete: "off" },
  });
}

/**
 * @param {Context} context
 * @param {AclObjects} tokens
 */
export function createForm(context, tokens) {
  const grants = grantsEditor(context, () => form.touch());
  /** @type {DraftForm<Token>} */
  const form = new DraftForm(context.update, {
    label: "Create token",
    fields: (base, state) => [
      description(base),
      grants.view(base, state.errorAt(NAME_ID)),
      field("Expires after", {
        hint: "Such as 90m or 720h. Leave empty for no expiration.",
        error: state.errorAt("token-ttl"),
        input: { id: "token-ttl", name: "ttl", autocomplete: "off" },
      }),
      checkbox("Local token", {
        hint: "A local token is valid only in this datacenter, and is not replicated.",
        input: { id: "token-local", name: "local" },
      }),
    ],
    place: (message) => (/duration|ExpirationTime/.test(message) ? "token-ttl" : GrantsEditor.place(message)),
    save: (data) =>
      tokens.create({
        Description: data.get("description"),
        Local: data.has("local"),
        ExpirationTTL: String(data.get("ttl")).trim() || undefined,
        ...grants.result(),
      }),
  });
  return form;
}

/**
 * @param {Context} context
 * @param {AclObjects} tokens
 * @param {string} id
 */
export function editForm(context, tokens, id) {
  const grants = grantsEditor(context, () => form.touch());
  /** @type {DraftForm<Token>} */
  const form = new DraftForm(context.update, {
    fields: (base, state) => [description(base), grants.view(base, state.errorAt(NAME_ID))],
    place: GrantsEditor.place,
    save: (data, { Local }) => tokens.save(id, { Description: data.get("description"), Local, ...grants.result() }),
  });
  return form;
}
