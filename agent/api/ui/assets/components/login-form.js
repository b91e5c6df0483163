/** Logs in: with a token, or with a proof of identity that an auth method accepts. */

import { ApiError, get, request } from "../lib/http.js";
import { h } from "../lib/render.js";
import { setToken } from "../lib/token.js";
import { checkbox, choice, FieldError, FormState } from "./form.js";
import { button, field } from "./parts.js";
import { ProviderLogin } from "./provider-login.js";

/** @typedef {import("../lib/token.js").Token} Token */

/** What a header can carry, and so a token can consist of. */
const PRINTABLE = /^[\x21-\x7e]+$/;

export class LoginForm {
  /** @type {"token" | "method"} */
  way = "token";
  /** Whether the token outlives the tab. */
  keep = false;

  /**
   * @param {() => void} update
   * @param {(form: HTMLFormElement) => void} done Called when the page has its new token.
   * @param {() => string} [from] The address to go back to after a login at an identity provider.
   */
  constructor(update, done, from = () => location.href) {
    this.update = update;
    this.done = done;
    this.state = new FormState(update);
    this.providers = new ProviderLogin(update, from);
  }

  view() {
    return [this.form(), this.providers.view(this.keep)];
  }

  /** @private */
  form() {
    const { state, way } = this;
    return h(
      "form",
      { class: "login", onsubmit: state.submit((data, form) => this.submit(data, form)) },
      choice("Log in with", {
        name: "login-way",
        choices: [
          ["token", "a token"],
          ["method", "an auth method"],
        ],
        value: way,
        choose: (next) => {
          this.way = next;
          state.error = undefined;
          this.update();
        },
      }),
      way === "token" ? this.tokenField() : this.methodFields(),
      checkbox("Keep me logged in on this computer", {
        hint: "Stores the token in this browser until you log out. Otherwise it is removed when you close the tab.",
        input: {
          id: "login-keep",
          name: "keep",
          onchange: (event) => {
            this.keep = event.currentTarget.checked;
            this.update();
          },
        },
      }),
      state.failure(),
      button("Log in", { type: "submit", kind: "main", "aria-disabled": String(state.isSending) }),
    );
  }

  /** @private */
  tokenField() {
    return field("Token", {
      hint: "The secret ID of the token, not its accessor ID.",
      error: this.state.errorAt("login-secret"),
      input: { id: "login-secret", name: "secret", type: "password", autocomplete: "current-password", required: true },
    });
  }

  /** @private */
  methodFields() {
    const text = { autocomplete: "off", spellcheck: "false", autocapitalize: "off", required: true };
    return [
      field("Auth method", {
        hint: "The name of the auth method.",
        error: this.state.errorAt("login-method"),
        input: { id: "login-method", name: "method", ...text },
      }),
      field("JSON Web Token", {
        hint: "From your identity provider or a Kubernetes service account.",
        error: this.state.errorAt("login-bearer"),
        input: { id: "login-bearer", name: "bearer", type: "password", ...text },
      }),
    ];
  }

  /**
   * @private
   * @param {FormData} data
   * @param {HTMLFormElement} form
   */
  async submit(data, form) {
    const text = (/** @type {string} */ name) => String(data.get(name) ?? "").trim();
    const next = this.way === "token" ? await check(text("secret")) : await exchange(text("method"), text("bearer"));
    setToken(next, data.has("keep"));
    this.done(form);
  }
}

/**
 * Asks whether the agent knows a token.
 * @param {string} secret
 * @returns {Promise<Token>}
 */
async function check(secret) {
  if (!PRINTABLE.test(secret)) {
    throw new FieldError("login-secret", "This is not a token: it contains spaces or invalid characters.");
  }
  try {
    const { data } = await get("/v1/acl/token/self", { secret });
    return { secret, accessor: data.AccessorID };
  } catch (error) {
    if (error instanceof ApiError && error.isUnknownToken) {
      throw new FieldError(
        "login-secret",
        "The cluster does not know this token. It may have expired, or this is the accessor ID instead of the secret ID.",
      );
    }
    if (isRefusal(error) && error.message.includes("must be bootstrapped")) {
      throw new FieldError("login-secret", "ACLs are not bootstrapped yet. You can bootstrap them on the login page.");
    }
    throw isRefusal(error) ? new FieldError("login-secret", error.message) : error;
  }
}

/**
 * Logs in with an auth method.
 * @param {string} method
 * @param {string} bearer
 * @returns {Promise<Token>}
 */
async function exchange(method, bearer) {
  const body = { AuthMethod: method, BearerToken: bearer };
  try {
    const { data } = await request("POST", "/v1/acl/login", { body, secret: "" });
    return { secret: data.SecretID, accessor: data.AccessorID, fromLogin: true };
  } catch (error) {
    if (isRefusal(error)) {
      const isMethod = error.message.startsWith("ACL not found: auth method");
      throw new FieldError(isMethod ? "login-method" : "login-bearer", error.message);
    }
    throw error;
  }
}

/**
 * Whether the agent did not accept what was entered. It is no question of what the page may do.
 * @param {unknown} error
 * @returns {error is ApiError}
 */
function isRefusal(error) {
  return error instanceof ApiError && [400, 403].includes(error.status);
}
