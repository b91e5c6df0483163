/** Says that ACLs hide results, and which permission would show them. */

import { config } from "../lib/config.js";
import { h } from "../lib/render.js";
import { loginAddress } from "../lib/routes.js";
import { token } from "../lib/token.js";

/**
 * Whether ACLs may have removed results. The agent does not tell that to a request without a token.
 * @param {{isFiltered: boolean}} live
 */
export function isPartial({ isFiltered }) {
  return isFiltered || (config.ACLsEnabled && !token());
}

/**
 * @param {{isFiltered: boolean}} live The query that answered.
 * @param {string} what Such as `services`.
 * @param {...string} permissions What it takes to see one, such as `service:read`.
 */
export function hidden(live, what, ...permissions) {
  if (!isPartial(live)) {
    return null;
  }
  return h(
    "p",
    { class: "detail", key: `hidden ${what}` },
    live.isFiltered ? `Some ${what} are hidden from your token. ` : `You are not logged in, so ${what} may be hidden. `,
    "Viewing them requires ",
    permissions.map((one, at) => [at > 0 ? " and " : null, h("code", null, one)]),
    ". ",
    live.isFiltered ? null : h("a", { href: loginAddress() }, "Log in"),
  );
}

/**
 * The text for an empty list, which claims no more than the token can know.
 * @param {{isFiltered: boolean}} live
 * @param {string} what Such as `sessions`.
 * @param {string} certain The text if nothing is hidden.
 */
export function nothing(live, what, certain) {
  return isPartial(live) ? `No ${what} are visible to you.` : certain;
}
