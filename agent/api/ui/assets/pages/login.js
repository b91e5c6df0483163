/** Logs in, shows the token that is in use, and creates the first token of a new cluster. */

import { FirstToken } from "../components/first-token.js";
import { grantTags } from "../components/grants.js";
import { LoginForm } from "../components/login-form.js";
import { facts, failure, heading, loaded, notice, section, time } from "../components/parts.js";
import { Secret } from "../components/secret.js";
import { config } from "../lib/config.js";
import { complete, takeBegun } from "../lib/oidc.js";
import { h } from "../lib/render.js";
import { callbackPath } from "../lib/routes.js";
import { isEnded, setToken, token } from "../lib/token.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").Token} Token */

/** How often is asked what the token may do. */
const REFRESH_MS = 30_000;

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function login(context) {
  const back = () => context.go(origin(context), true);
  const form = new LoginForm(context.update, back, () => origin(context));
  if (location.pathname === callbackPath) {
    return comeBack(context, form);
  }
  const first = new FirstToken(context, back);
  if (!token() || isEnded()) {
    return {
      title: () => "Log in",
      view: () => first.view() ?? [heading("Log in"), ended(), form.view(), first.offer()],
    };
  }
  /** @type {import("../lib/live.js").Live<Token>} */
  const own = context.live("/v1/acl/token/self", {}, REFRESH_MS);
  const secret = new Secret(context.update, context.say);
  return {
    title: () => "Your token",
    view: () => [
      heading("Your token"),
      ended(),
      loaded(own, (data) => show(context, data, secret)),
      section("Use another token", form.view()),
    ],
  };
}

/**
 * Completes a login at an identity provider, and goes on where the user was before.
 * @param {Context} context
 * @param {LoginForm} form
 * @returns {import("../lib/page.js").Page}
 */
function comeBack(context, form) {
  /** @type {unknown} */
  let error;
  const finish = async () => {
    const begun = takeBegun();
    const from = begun?.from ?? context.link();
    try {
      const next = await complete(begun, new URLSearchParams(location.search));
      history.replaceState(history.state, "", from);
      // This opens the page of the address.
      setToken(next, begun?.keep ?? false);
    } catch (reason) {
      error = reason;
      history.replaceState(history.state, "", `${context.link("login")}?from=${encodeURIComponent(from)}`);
      context.update();
    }
  };
  finish();
  return {
    title: () => "Log in",
    view: () => [
      heading("Log in"),
      error === undefined ? h("p", { class: "loading", role: "status" }, "Logging in…") : [failure(error), form.view()],
    ],
  };
}

function ended() {
  return isEnded() ? notice("warning", "Your token has expired or was deleted. Log in again.") : null;
}

/**
 * The address that the user came from. Only pages of this interface count: the address may come from anywhere.
 * @param {Context} context
 */
function origin(context) {
  const from = context.option("from");
  const target = from !== "" && URL.canParse(from, location.origin) ? new URL(from, location.origin) : undefined;
  const isOurs = target?.origin === location.origin && target.pathname.startsWith(config.ContentPath);
  return isOurs ? target.href : context.link();
}

/**
 * @param {Context} context
 * @param {Token} own
 * @param {Secret} secret
 */
function show(context, own, secret) {
  return [
    facts([
      ["Name", own.Name],
      ["Description", own.Description],
      ["Accessor ID", h("span", { class: "code" }, own.AccessorID)],
      ["Expires", own.ExpirationTime ? time(own.ExpirationTime) : "never"],
      ["Auth method", own.AuthMethod],
      ["Secret ID", secret.view(own.SecretID)],
    ]),
    section("Grants", grantTags(context, own)),
  ];
}
