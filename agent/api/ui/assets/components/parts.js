/** Small parts that the pages are made of. */

import { config } from "../lib/config.js";
import { dateTime, fromNow } from "../lib/format.js";
import { ApiError } from "../lib/http.js";
import { h } from "../lib/render.js";
import { loginAddress } from "../lib/routes.js";
import { token } from "../lib/token.js";
import { icon } from "./icons.js";

/** @typedef {import("../lib/render.js").Children} Children */
/** @typedef {import("../lib/render.js").Props} Props */
/** @typedef {"passing" | "warning" | "critical" | "unknown"} Health */

/**
 * The title of a page, with its actions on the right.
 * @param {string} title
 * @param {{above?: Children, actions?: Children}} [options] `above` shows where the page belongs, as links.
 */
export function heading(title, { above, actions } = {}) {
  return h(
    "header",
    { class: "heading" },
    above ? h("nav", { class: "above", "aria-label": "Breadcrumb" }, above) : null,
    h("h1", { tabindex: "-1" }, title),
    actions ? h("div", { class: "actions" }, actions) : null,
  );
}

/**
 * @param {string} title
 * @param {...Children} content
 */
export function section(title, ...content) {
  return h("section", null, h("h2", null, title), content);
}

/**
 * A state as icon and word: never by its colour alone.
 * @param {Health} health
 * @param {string} [text]
 */
export function health(health, text = health) {
  return h("span", { class: `health ${health}` }, icon(health), text);
}

/**
 * @param {"info" | "warning" | "critical"} kind
 * @param {...Children} content
 */
export function notice(kind, ...content) {
  const role = kind === "critical" ? "alert" : "status";
  return h("div", { class: `notice ${kind}`, role }, kind === "info" ? null : icon(kind), h("div", null, content));
}

/**
 * What a live query shows: its data, or what it waits for, or why there is none.
 * @template T
 * @param {import("../lib/live.js").Live<T>} live
 * @param {(data: T) => Children} view
 * @param {string} [missing] What a 404 means here.
 * @returns {Children}
 */
export function loaded(live, view, missing = "There is no such page.") {
  if (live.data === undefined && !live.error) {
    return h("p", { class: "loading", role: "status" }, "Loading…");
  }
  // What is shown stays while the token is renewed, with what was typed into it.
  const isOver = live.error && [403, 404].includes(live.error.status) && !live.error.isUnknownToken;
  if (live.error && (live.data === undefined || isOver)) {
    return failure(live.error, missing);
  }
  return view(/** @type {T} */ (live.data));
}

/** The agent leaves out what one may not see: without a login, "nothing" can mean that. */
function loginHint() {
  return config.ACLsEnabled && !token()
    ? h(
        "p",
        { class: "detail" },
        "You are not logged in, so ACLs may hide it. ",
        h("a", { href: loginAddress() }, "Log in"),
      )
    : null;
}

/**
 * Says why something did not work.
 * @param {unknown} error
 * @param {string} [missing] What a 404 means here.
 */
export function failure(error, missing) {
  const status = error instanceof ApiError ? error.status : 0;
  const message = error instanceof Error ? error.message : String(error);
  if (status === 404 && missing) {
    return notice("info", h("p", null, missing), loginHint());
  }
  if (error instanceof ApiError && error.isUnknownToken) {
    return notice("warning", "Your token has expired or was deleted. Log in again.");
  }
  if (status === 403 && config.ACLsEnabled && !token()) {
    return notice(
      "warning",
      h("p", null, "This requires a token. ", h("a", { href: loginAddress() }, "Log in")),
      h("p", { class: "detail" }, message),
    );
  }
  if (status === 403) {
    return notice(
      "warning",
      h("p", null, "Your token lacks a permission that this requires."),
      h("p", { class: "detail" }, message),
    );
  }
  return notice("critical", message);
}

/**
 * @param {string | Children} label
 * @param {Props & {kind?: "main" | "danger" | "plain"}} props
 */
export function button(label, { kind = "plain", ...props }) {
  return h("button", { type: "button", class: `button ${kind}`, ...props }, label);
}

/**
 * An input with its label, an explanation, and what is wrong with its value.
 * @param {string} label
 * @param {object} options
 * @param {"input" | "textarea" | "select"} [options.tag]
 * @param {Children} [options.choices] The options of a list.
 * @param {(input: import("../lib/render.js").VNode) => Children} [options.wrap] Puts something around the input.
 * @param {string} [options.hint]
 * @param {string} [options.error]
 * @param {Props & {id: string}} options.input Its attributes.
 */
export function field(label, { tag = "input", choices, wrap = (element) => element, hint, error, input }) {
  const described = [hint && `${input.id}-hint`, error && `${input.id}-error`].filter(Boolean).join(" ");
  return h(
    "div",
    { class: "field", key: input.id },
    h("label", { for: input.id }, label),
    wrap(
      h(
        tag,
        { "aria-describedby": described || undefined, "aria-invalid": error ? "true" : undefined, ...input },
        choices,
      ),
    ),
    hint ? h("p", { class: "hint", id: `${input.id}-hint` }, hint) : null,
    error ? h("p", { class: "error", id: `${input.id}-error`, role: "alert" }, error) : null,
  );
}

/**
 * Names with their values.
 * @param {[string, Children][]} rows Those without a value are left out.
 */
export function facts(rows) {
  const known = rows.filter(([, value]) => value !== undefined && value !== null && value !== "");
  return h(
    "dl",
    { class: "facts" },
    known.map(([name, value]) => h("div", { key: name }, h("dt", null, name), h("dd", null, value))),
  );
}

/**
 * "3 minutes ago", with the exact time on hover.
 * @param {string | number | Date} at
 */
export function time(at) {
  return h("time", { datetime: new Date(at).toISOString(), title: dateTime(at) }, fromNow(at));
}

/**
 * The exact time, with "3 minutes ago" on hover.
 * @param {string | number | Date} at
 */
export function exactTime(at) {
  return h("time", { datetime: new Date(at).toISOString(), title: fromNow(at) }, dateTime(at));
}

/**
 * A dialog that keeps the keyboard inside until it is closed.
 * @param {string} title
 * @param {{close: () => void}} options
 * @param {...Children} content
 */
export function dialog(title, { close }, ...content) {
  return h(
    "dialog",
    {
      key: `dialog ${title}`,
      "aria-label": title,
      created: (element) => element.showModal(),
      onclose: close,
    },
    h("h2", null, title),
    content,
  );
}
