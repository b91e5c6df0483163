/** One auth method: how it checks who somebody is, and what the tokens get. */

import { AclObjects } from "../components/acl-objects.js";
import { editMethodForm } from "../components/auth-method-form.js";
import { BindingRules } from "../components/binding-rules.js";
import { button, facts } from "../components/parts.js";
import { Question } from "../components/question.js";
import { path } from "../lib/http.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").AuthMethod} AuthMethod */

/** Settings that only those see who may change them. */
const SECRETS = ["ServiceAccountJWT", "OIDCClientSecret", "OIDCClientAssertion"];

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function authMethod(context) {
  const { name = "" } = context.params;
  const methods = new AclObjects(context, "auth-method");
  const write = context.right("acl", "write");
  /** @type {import("../lib/live.js").Live<AuthMethod>} */
  const live = context.live(path`/v1/acl/auth-method/${name}`);
  const form = editMethodForm(context, methods, name);
  const rules = new BindingRules(context, name);
  const question = new Question(context);
  const text = () => "Its binding rules and all tokens that it created are deleted with it.";
  const remove = () => methods.remove(question, { id: name, name, text });
  const view = (/** @type {AuthMethod} */ data) => [
    methods.heading(name, write.allowed ? button("Delete", { kind: "danger", onclick: remove }) : null),
    facts([["Type", data.Type]]),
    write.allowed ? form.view(data) : show(data),
    rules.view(write.allowed),
    question.view(),
  ];
  return {
    isUnsaved: () => form.isUnsaved,
    title: () => name,
    view: () => methods.page(live, view),
  };
}

/** @param {AuthMethod} method */
function show({ DisplayName, Description, MaxTokenTTL, TokenLocality, TokenNameFormat, Config = {} }) {
  const settings = Object.fromEntries(Object.entries(Config).filter(([key]) => !SECRETS.includes(key)));
  return [
    facts([
      ["Display name", DisplayName],
      ["Description", Description],
      ["Maximum token TTL", MaxTokenTTL === "0s" ? "none" : MaxTokenTTL],
      ["Token locality", TokenLocality],
      ["Token name format", TokenNameFormat],
    ]),
    h("pre", null, h("code", null, JSON.stringify(settings, undefined, 2))),
  ];
}
