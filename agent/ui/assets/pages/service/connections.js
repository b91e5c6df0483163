/** Why a connection in the topology is allowed or denied, and the action that allows a denied one. */

import { button, health } from "../../components/parts.js";
import { Question } from "../../components/question.js";
import { find } from "../../lib/http.js";
import { deciding } from "../../lib/intentions.js";
import { h } from "../../lib/render.js";
import { EXACT, editable, save } from "../intentions/requests.js";

/** @typedef {import("../../lib/intentions.js").Intention} Intention */
/** @typedef {import("../../lib/live.js").Live<Record<string, Intention[]>>} Matches */

/**
 * @typedef {object} Decision
 * @property {boolean} Allowed
 * @property {boolean} DefaultAllow
 * @property {boolean} HasPermissions
 * @property {boolean} HasExact Whether the intention names both services.
 * @property {string} ExternalSource The program that manages the intention.
 */

/** @typedef {import("../../lib/catalog.js").ServiceSummary & {Source: string, Intention: Decision}} Link */
/** @typedef {{link: Link, source: string, destination: string}} Connection `link` is the other service. */

/** @param {Link} link */
export function isDenied({ Intention }) {
  return !Intention.Allowed && !Intention.HasPermissions;
}

export class Connections {
  /** By destination. @private @type {Map<string, {allowed: boolean}>} */
  mayWrite = new Map();

  /**
   * @param {import("../../lib/page.js").Context} context
   * @param {string} name The service that the page is about.
   * @param {() => void} changed Called after an intention was saved.
   */
  constructor(context, name, changed) {
    this.context = context;
    this.name = name;
    this.changed = changed;
    this.question = new Question(context);
    /** @type {Matches} */
    this.inbound = context.live("/v1/connect/intentions/match", { by: "destination", name });
    /** @type {Matches} */
    this.outbound = context.live("/v1/connect/intentions/match", { by: "source", name });
  }

  /** @param {Connection} connection */
  decision(connection) {
    const { Allowed, HasPermissions } = connection.link.Intention;
    if (HasPermissions) {
      return health("unknown", "L7 permissions");
    }
    const verdict = Allowed ? health("passing", "allowed") : health("critical", "denied");
    return [verdict, " ", h("span", { class: "detail" }, this.reason(connection))];
  }

  /**
   * The topology does not tell a wildcard intention from a default policy with the same effect. Empty while that is unknown.
   * @private
   * @param {Connection} connection
   */
  reason({ link, source, destination }) {
    const { Allowed, DefaultAllow, HasExact } = link.Intention;
    if (HasExact) {
      return "by intention";
    }
    if (Allowed !== DefaultAllow) {
      return "by wildcard intention";
    }
    const matches = destination === this.name ? this.inbound : this.outbound;
    if (!matches.data || matches.error) {
      return "";
    }
    const intention = deciding(Object.values(matches.data).flat(), source, destination);
    if (!intention) {
      return matches.isFiltered ? "" : "by default";
    }
    return [intention.SourceName, intention.DestinationName].includes("*") ? "by wildcard intention" : "";
  }

  /**
   * Offered for a denied connection, unless another program would undo the change.
   * @param {Connection} connection
   * @param {import("../../lib/render.js").Props} [props]
   */
  allowButton(connection, props) {
    const { link, source, destination } = connection;
    if (!isDenied(link) || (link.Intention.HasExact && link.Intention.ExternalSource)) {
      return null;
    }
    const right = this.mayWrite.get(destination) ?? this.context.right("intention", "write", destination);
    this.mayWrite.set(destination, right);
    return right.allowed
      ? button("Allow", {
          class: "button small",
          "aria-label": `Allow ${source} to connect to ${destination}`,
          onclick: () => this.askToAllow(connection),
          ...props,
        })
      : null;
  }

  /**
   * @private
   * @param {Connection} connection
   */
  askToAllow({ link, source, destination }) {
    const { context } = this;
    const effect = link.Intention.HasExact
      ? "This changes the intention between them from deny to allow."
      : "This creates an intention for these two services. Other services are not affected.";
    this.question.ask({
      title: `Allow ${source} to connect to ${destination}?`,
      action: "Allow connection",
      kind: "main",
      text: () => h("p", null, effect),
      run: async () => {
        const stored = await find(EXACT, { query: { dc: context.dc, source, destination } });
        if (stored && !(link.Intention.HasExact && stored.Action)) {
          throw new Error("Not saved: someone else has just changed this intention. Close this dialog and review it.");
        }
        const intention = stored ? editable(stored) : { SourceName: source, DestinationName: destination };
        await save(context, { ...intention, Action: "allow" });
        context.say(`${source} may now connect to ${destination}.`);
        this.changed();
      },
    });
  }
}
