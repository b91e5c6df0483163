/** Offers to log in at each identity provider that the cluster knows. */

import { begin, findProviders } from "../lib/oidc.js";
import { h } from "../lib/render.js";
import { button, failure } from "./parts.js";

export class ProviderLogin {
  /** @type {import("../lib/oidc.js").Provider[]} */
  providers = [];
  /** @type {unknown} */
  error;

  /**
   * @param {() => void} update
   * @param {() => string} from The address to go back to after the login.
   */
  constructor(update, from) {
    this.update = update;
    this.from = from;
    findProviders().then((found) => {
      this.providers = found;
      update();
    });
  }

  /** @param {boolean} keep Whether the token outlives the tab. */
  view(keep) {
    if (this.providers.length === 0) {
      return null;
    }
    return h(
      "div",
      { class: "providers" },
      this.providers.map(({ Name, DisplayName }) =>
        button(`Continue with ${DisplayName || Name}`, { key: Name, onclick: () => this.open(Name, keep) }),
      ),
      this.error === undefined ? null : failure(this.error),
    );
  }

  /**
   * @private
   * @param {string} method
   * @param {boolean} keep
   */
  async open(method, keep) {
    this.error = undefined;
    try {
      await begin(method, { from: this.from(), keep });
    } catch (error) {
      this.error = error;
    }
    this.update();
  }
}
