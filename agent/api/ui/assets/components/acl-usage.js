/** Who uses a policy or a role: before it is changed or deleted, one wants to know. */

import { tokenName } from "../lib/acls.js";
import { plural } from "../lib/format.js";
import { h } from "../lib/render.js";
import { loaded, section } from "./parts.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {{AccessorID: string, Description: string}} Token */
/** @typedef {{ID: string, Name: string}} Role */
/** @typedef {import("../lib/acls.js").BindingRule} BindingRule */

const REFRESH_MS = 10_000;
/** How many are named; the others are counted. */
const NAMED_MAX = 20;

export class AclUsage {
  /**
   * @param {Context} context
   * @param {"policy" | "role"} kind
   * @param {string} id
   */
  constructor(context, kind, id) {
    this.context = context;
    this.kind = kind;
    /** @type {import("../lib/live.js").Live<Token[]>} */
    this.tokens = context.live("/v1/acl/tokens", { [kind]: id }, REFRESH_MS);
    /** Only policies are used by roles. @type {import("../lib/live.js").Live<Role[]> | undefined} */
    this.roles = kind === "policy" ? context.live("/v1/acl/roles", { policy: id }, REFRESH_MS) : undefined;
    /** @type {import("../lib/live.js").Live<BindingRule[]>} */
    this.rules = context.live("/v1/acl/binding-rules", {}, REFRESH_MS);
  }

  /** @param {string} name */
  view(name) {
    return section(
      "Used by",
      loaded(this.tokens, () => {
        const groups = this.groups(name);
        return groups.length === 0
          ? h("p", { class: "empty" }, "Not in use.")
          : groups.map(([title, links]) =>
              h(
                "p",
                { key: title },
                `${title}: `,
                links.slice(0, NAMED_MAX).map((link) => h("span", { class: "tag" }, link)),
                links.length > NAMED_MAX ? `and ${links.length - NAMED_MAX} more` : null,
              ),
            );
      }),
    );
  }

  /** Whether everything has been looked at. */
  get isKnown() {
    return [this.tokens, this.rules, ...(this.roles ? [this.roles] : [])].every((live) => live.data !== undefined);
  }

  /**
   * One sentence for the question before it is deleted.
   * @param {string} name
   */
  warning(name) {
    if (!this.isKnown) {
      return "Checking where it is used…";
    }
    const groups = this.groups(name);
    return groups.length === 0
      ? `This deletes the ${this.kind}, which is not in use.`
      : `It is used by ${groups.map(([title]) => title).join(" and ")}, which will lose its permissions. Its deny rules will no longer restrict them.`;
  }

  /**
   * @private
   * @param {string} name
   * @returns {[string, import("../lib/render.js").VNode[]][]}
   */
  groups(name) {
    const { context, kind } = this;
    const link = (/** @type {string} */ text, /** @type {string[]} */ ...place) =>
      h("a", { href: context.link("acls", ...place) }, text);
    const tokens = (this.tokens.data ?? []).map((one) => link(tokenName(one), "tokens", one.AccessorID));
    const roles = (this.roles?.data ?? []).map((one) => link(one.Name, "roles", one.ID));
    const rules = (this.rules.data ?? [])
      .filter((one) => one.BindType === kind && one.BindName === name)
      .map((one) => link(one.AuthMethod, "auth-methods", one.AuthMethod));
    /** @type {[string, import("../lib/render.js").VNode[]][]} */
    const all = [
      [plural(tokens.length, "token"), tokens],
      [plural(roles.length, "role"), roles],
      [plural(rules.length, "binding rule"), rules],
    ];
    return all.filter(([, links]) => links.length > 0);
  }
}
