/** Who is logged in: the part of the frame that is about the token. */

import { config } from "../lib/config.js";
import { request } from "../lib/http.js";
import { Live } from "../lib/live.js";
import { h } from "../lib/render.js";
import { may } from "../lib/rights.js";
import { address, loginAddress } from "../lib/routes.js";
import { isEnded, onTokenChange, onTokenEnd, removeToken, token } from "../lib/token.js";
import { LoginForm } from "./login-form.js";
import { button, dialog, exactTime, notice } from "./parts.js";

/** How often the page asks whether its token still exists. */
const CHECK_MS = 30_000;
/** How long before its end the page says that the token expires. */
const WARNING_MS = 5 * 60_000;

export class Access {
  /** Whether the token may see the pages about ACLs. */
  canReadAcls = false;
  /** The datacenter of the open page. @private */
  dc = config.LocalDatacenter;
  /** Ends the check of the token. */
  checking = new AbortController();
  /** @type {Live<{Name?: string, Description: string, ExpirationTime?: string}> | undefined} */
  own;
  /** Open while the user renews the token. @type {LoginForm | undefined} */
  renewal;

  /**
   * @param {() => void} update
   * @param {(text: string, isError: boolean) => void} say
   */
  constructor(update, say) {
    this.update = update;
    this.say = say;
    if (config.ACLsEnabled) {
      onTokenChange(() => this.start());
      onTokenEnd((isAction) => this.end(isAction));
      this.start();
    }
  }

  /** @param {string} dc The datacenter of the open page. */
  follow(dc) {
    if (config.ACLsEnabled && dc !== this.dc) {
      this.dc = dc;
      this.checkAcls();
    }
  }

  /** @private */
  start() {
    this.checking.abort();
    this.checking = new AbortController();
    const { signal } = this.checking;
    const options = { signal, changed: this.update, every: CHECK_MS };
    this.own = token() ? new Live("/v1/acl/token/self", options) : undefined;
    this.checkAcls();
  }

  /** @private */
  async checkAcls() {
    const { dc, checking } = this;
    const canReadAcls = await may(dc, "acl", "read");
    if (!checking.signal.aborted && dc === this.dc) {
      this.canReadAcls = canReadAcls;
      this.update();
    }
  }

  /**
   * @private
   * @param {boolean} isAction
   */
  end(isAction) {
    this.checking.abort();
    if (isAction) {
      this.renew();
    }
    this.update();
  }

  /** @private */
  renew() {
    this.renewal ??= new LoginForm(this.update, (form) => form.closest("dialog")?.close());
    this.update();
  }

  /**
   * Stands in the bar at the top.
   * @param {string} dc
   */
  bar(dc) {
    if (!config.ACLsEnabled) {
      return null;
    }
    const name = this.own?.data?.Name || this.own?.data?.Description;
    return h(
      "div",
      { class: "access" },
      token()
        ? [
            h("a", { href: address(dc, "login"), title: "Your token" }, name || "Your token"),
            button("Log out", { onclick: () => logOut(this.say) }),
          ]
        : h("a", { class: "button", href: loginAddress() }, "Log in"),
    );
  }

  /** Says that the token ends soon or has ended, and replaces it then without closing the page. */
  notice() {
    if (!isEnded()) {
      const end = this.own?.data?.ExpirationTime;
      return end && Date.parse(end) < Date.now() + WARNING_MS
        ? notice(
            "warning",
            h(
              "p",
              null,
              "Your token expires at ",
              exactTime(end),
              ". You can log in again then without losing your work.",
            ),
          )
        : null;
    }
    const close = () => {
      this.renewal = undefined;
      this.update();
    };
    return [
      notice(
        "warning",
        h("p", null, "Your token has expired or was deleted. What you typed on this page is still there."),
        button("Log in again", { onclick: () => this.renew() }),
      ),
      this.renewal
        ? dialog(
            "Log in again",
            { close },
            h("p", null, "Your token has expired or was deleted. After the login, repeat your last step."),
            this.renewal.view(),
          )
        : null,
    ];
  }
}

/** @param {Access["say"]} say */
async function logOut(say) {
  if (token()?.fromLogin && !isEnded()) {
    await request("POST", "/v1/acl/logout").catch((error) => {
      // The token may have expired meanwhile: then there is nothing left to delete.
      if (!isEnded()) {
        say(`You are logged out, but your token may still be valid: ${error.message}`, true);
      }
    });
  }
  removeToken();
}
