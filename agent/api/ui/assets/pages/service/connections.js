/** Why a connection in the topology is allowed or denied, and the action that allows a denied one. */

import { button, health } from "../../components/parts.js";
import { Question } from "../../components/question.js";
import { managedBy } from "../../lib/external-source.js";
import { find, get } from "../../lib/http.js";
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

const MATCH = "/v1/connect/intentions/match";
/** How often the intentions of a denied upstream are read. "Allow" reads them again before it writes. */
const UPSTREAM_MS = 30_000;

/** @param {Link} link */
export function isDenied({ Intention }) {
  return !Intention.Allowed && !Intention.HasPermissions;
}

export class Connections {
  /** By destination. @private @type {Map<string, {allowed: boolean}>} */
  mayWrite = new Map();
  /** The intentions that apply to each destination. @private @type {Map<string, Matches>} */
  byDestination = new Map();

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
    this.inbound = context.live(MATCH, { by: "destination", name });
    this.byDestination.set(name, this.inbound);
    /** @type {Matches} */
    this.outbound = context.live(MATCH, { by: "source", name });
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
   * Offered for a denied connection, unless another program manages its intentions.
   * @param {Connection} connection
   * @param {import("../../lib/render.js").Props} [props]
   */
  allowButton(connection, props) {
    const { link, source, destination } = connection;
    if (!isDenied(link) || link.Intention.ExternalSource) {
      return null;
    }
    const right = this.mayWrite.get(destination) ?? this.context.right("intention", "write", destination);
    this.mayWrite.set(destination, right);
    if (!right.allowed) {
      return null;
    }
    const matches =
      this.byDestination.get(destination) ??
      this.context.live(MATCH, { by: "destination", name: destination }, UPSTREAM_MS);
    this.byDestination.set(destination, matches);
    return matches.data && !entryManager(Object.values(matches.data).flat(), destination)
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
        const { data } = await get(MATCH, { query: { dc: context.dc, by: "destination", name: destination } });
        checkAllowable(Object.values(data).flat(), source, destination);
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

/**
 * The program that manages the config entry of a destination; empty if none does.
 * @param {Intention[]} intentions
 * @param {string} destination
 */
function entryManager(intentions, destination) {
  // An intention without an id has the metadata of its config entry.
  return managedBy(intentions.find((one) => one.DestinationName === destination && !one.ID)?.Meta);
}

/**
 * Fails if allowing a connection would override another program or L7 permissions.
 * @param {Intention[]} intentions Those that apply to the destination, by precedence.
 * @param {string} source
 * @param {string} destination
 */
function checkAllowable(intentions, source, destination) {
  const intention = deciding(intentions, source, destination);
  const manager = managedBy(intention?.Meta) || entryManager(intentions, destination);
  if (manager) {
    throw new Error(`Not saved: ${manager} manages the intentions for ${destination}. Change them there.`);
  }
  if (intention?.Permissions?.length) {
    throw new Error("Not saved: L7 permissions now apply to this connection. Close this dialog and review them.");
  }
}
