/** One token: what it may do, its secret, and what one can do with it. */

import { AclObjects } from "../components/acl-objects.js";
import { grantTags } from "../components/grants.js";
import { button, facts, section, time } from "../components/parts.js";
import { Question } from "../components/question.js";
import { Secret } from "../components/secret.js";
import { createForm, editForm, NEW_TOKEN } from "../components/token-form.js";
import { ANONYMOUS, tokenName } from "../lib/acls.js";
import { path, request } from "../lib/http.js";
import { h } from "../lib/render.js";
import { isKept, token as own, setToken } from "../lib/token.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").Token} Token */

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function token(context) {
  const { id = "" } = context.params;
  const tokens = new AclObjects(context, "token");
  if (id === "create") {
    const form = createForm(context, tokens);
    return {
      isUnsaved: () => form.isUnsaved,
      title: () => "Create a token",
      view: () => [tokens.heading("Create a token"), form.view(NEW_TOKEN)],
    };
  }
  const write = context.right("acl", "write");
  /** @type {import("../lib/live.js").Live<Token>} */
  const live = context.live(path`/v1/acl/token/${id}`);
  const form = editForm(context, tokens, id);
  const secret = new Secret(context.update, context.say);
  const question = new Question(context);
  const view = (/** @type {Token} */ data) => [
    tokens.heading(tokenName(data), write.allowed ? actions(tokens, data, question) : null),
    about(data, write.allowed),
    facts([
      ["Accessor ID", h("span", { class: "code" }, data.AccessorID)],
      ["Scope", data.Local ? "local: this datacenter" : "global: all datacenters"],
      ["Created", data.AccessorID === ANONYMOUS ? undefined : time(data.CreateTime)],
      ["Expires", data.ExpirationTime ? time(data.ExpirationTime) : "never"],
      [
        "Auth method",
        data.AuthMethod && h("a", { href: context.link("acls", "auth-methods", data.AuthMethod) }, data.AuthMethod),
      ],
      ["Secret ID", data.AccessorID === ANONYMOUS ? undefined : secret.view(data.SecretID)],
    ]),
    write.allowed ? form.view(data) : section("Grants", grantTags(context, data)),
    question.view(),
  ];
  return {
    isUnsaved: () => form.isUnsaved,
    title: () => (live.data ? tokenName(live.data) : "Token"),
    view: () => tokens.page(live, view),
  };
}

/**
 * What is special about a token.
 * @param {Token} data
 * @param {boolean} canWrite
 */
function about({ AccessorID }, canWrite) {
  if (AccessorID === ANONYMOUS) {
    return h(
      "p",
      { class: "detail" },
      "The anonymous token is used for requests without a token. It cannot be deleted.",
    );
  }
  return AccessorID === own()?.accessor
    ? h(
        "p",
        { class: "detail" },
        `You are logged in with this token.${canWrite ? " It cannot be deleted while you use it." : ""}`,
      )
    : null;
}

/**
 * @param {AclObjects} tokens
 * @param {Token} data
 * @param {Question} question
 */
function actions(tokens, data, question) {
  const { context } = tokens;
  const name = tokenName(data);
  const isOwn = data.AccessorID === own()?.accessor;
  const isAnonymous = data.AccessorID === ANONYMOUS;
  const use = () =>
    question.ask({
      title: "Use this token?",
      text: () =>
        h(
          "p",
          null,
          `You will be logged in with ${name} instead of your current token, and have only its permissions.`,
        ),
      action: "Use it",
      kind: "main",
      run: async () => {
        setToken({ secret: data.SecretID, accessor: data.AccessorID }, isKept());
        context.say(`You are logged in with ${name}.`);
      },
    });
  const text = () => "Requests with this token will be denied.";
  const remove = () => tokens.remove(question, { id: data.AccessorID, name, text });
  return [
    isOwn || isAnonymous ? null : button("Use this token", { onclick: use }),
    data.AuthMethod ? null : button("Clone", { onclick: () => clone(context, data) }),
    isOwn || isAnonymous ? null : button("Delete", { kind: "danger", onclick: remove }),
  ];
}

/**
 * Makes another token that may do the same, and opens it.
 * @param {Context} context
 * @param {Token} data
 */
async function clone(context, data) {
  const body = { Description: `${tokenName(data)} (copy)` };
  try {
    const copy = await request("PUT", path`/v1/acl/token/${data.AccessorID}/clone`, {
      query: { dc: context.dc },
      body,
    });
    context.say("Cloned the token. The clone has its own secret ID.");
    context.go(context.link("acls", "tokens", copy.data.AccessorID));
  } catch (error) {
    context.say(error instanceof Error ? error.message : String(error), true);
  }
}
