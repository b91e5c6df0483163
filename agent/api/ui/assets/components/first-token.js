/** Creates the first token of a new cluster. */

import { ApiError, request } from "../lib/http.js";
import { h } from "../lib/render.js";
import { setToken } from "../lib/token.js";
import { copyButton } from "./copy.js";
import { button, failure, heading, notice } from "./parts.js";

/** How the agent refuses a second one. */
const REFUSAL = /bootstrap no longer allowed \(reset index: (\d+)\)/;

export class FirstToken {
  /** @type {{AccessorID: string, SecretID: string} | undefined} */
  created;
  isCreating = false;
  /** @type {unknown} */
  error;

  /**
   * @param {object} page
   * @param {() => void} page.update
   * @param {(text: string, isError?: boolean) => void} page.say
   * @param {() => void} done Called when the user is logged in with it.
   */
  constructor({ update, say }, done) {
    this.update = update;
    this.say = say;
    this.done = done;
  }

  /** Offers it. */
  offer() {
    return h(
      "details",
      { class: "first-token" },
      h("summary", null, "Bootstrap the ACL system of a new cluster"),
      h(
        "p",
        null,
        "The bootstrap token has full access. Anyone who can reach the cluster can create it, so do this now.",
      ),
      this.error === undefined ? null : refusal(this.error),
      button("Create the bootstrap token", { "aria-disabled": String(this.isCreating), onclick: () => this.create() }),
    );
  }

  /** Shows the secret, which is nowhere else. */
  view() {
    const { created } = this;
    if (!created) {
      return null;
    }
    return h(
      "div",
      { created: (element) => element.querySelector("h1").focus() },
      heading("Bootstrap token"),
      notice(
        "warning",
        "Store this secret in a safe place now. It is shown only once, and it is the only way to manage ACLs.",
      ),
      h("pre", null, h("code", null, created.SecretID)),
      h(
        "div",
        { class: "actions" },
        copyButton(created.SecretID, this.say),
        button("I have stored it: log in", { kind: "main", onclick: () => this.logIn(created) }),
      ),
    );
  }

  /** @private */
  async create() {
    if (this.isCreating) {
      return;
    }
    this.isCreating = true;
    this.error = undefined;
    this.update();
    try {
      this.created = (await request("PUT", "/v1/acl/bootstrap", { secret: "" })).data;
    } catch (error) {
      this.error = error;
    } finally {
      this.isCreating = false;
      this.update();
    }
  }

  /**
   * @private
   * @param {{AccessorID: string, SecretID: string}} created
   */
  logIn({ SecretID: secret, AccessorID: accessor }) {
    setToken({ secret, accessor }, false);
    this.done();
  }
}

/** @param {unknown} error */
function refusal(error) {
  const index = error instanceof ApiError ? REFUSAL.exec(error.message)?.[1] : undefined;
  if (index === undefined) {
    return failure(error);
  }
  return notice(
    "critical",
    h("p", null, "ACLs are already bootstrapped. Log in with an existing token."),
    h(
      "p",
      null,
      "If all tokens with acl:write are lost, write ",
      h("code", null, index),
      " into the file ",
      h("code", null, "acl-bootstrap-reset"),
      " in the data directory of the leader, and try again.",
    ),
  );
}
