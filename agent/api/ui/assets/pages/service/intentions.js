/** The intentions that decide about the connections of a service. */

import { nothing } from "../../components/hidden.js";
import { health, loaded, section } from "../../components/parts.js";
import { TableState, table } from "../../components/table.js";
import { describeRequests, hasStraySpaces, serviceName } from "../../lib/intentions.js";
import { h } from "../../lib/render.js";
import { NO_EFFECT } from "../intentions/decision.js";

/** @typedef {import("../../lib/intentions.js").Intention} Intention */
/** @typedef {import("../../lib/page.js").Context} Context */

/**
 * @param {Context} context
 * @param {string} name
 */
export function intentions(context, name) {
  const to = matching(context, name, "destination");
  const from = matching(context, name, "source");
  return () => [
    h(
      "p",
      null,
      "Listed by precedence: the first match applies. Without a match, the default policy applies. ",
      h("a", { href: context.link("intentions") }, "All intentions"),
    ),
    section(`Connections to ${name}`, to()),
    section(`Connections from ${name}`, from()),
  ];
}

/**
 * @param {Context} context
 * @param {string} name
 * @param {"source" | "destination"} by
 */
function matching(context, name, by) {
  /** @type {import("../../lib/live.js").Live<Record<string, Intention[]>>} */
  const found = context.live("/v1/connect/intentions/match", { by, name });
  const state = new TableState(context.update);
  return () =>
    loaded(found, (byName) =>
      table({
        label: `Intentions with ${name} as the ${by}`,
        rows: Object.values(byName).flat(),
        key: ({ SourceName, DestinationName }) => `${SourceName} ${DestinationName}`,
        empty: nothing(found, "intentions", "No intention matches. The default policy applies."),
        state,
        columns: [
          { label: "Source", cell: ({ SourceName }) => party(context, SourceName) },
          { label: "Destination", cell: ({ DestinationName }) => party(context, DestinationName) },
          { label: "Connections", cell: decision },
          { label: "Description", cell: ({ Description }) => Description },
          { label: "Intention", cell: (intention) => link(context, intention) },
        ],
      }),
    );
}

/**
 * @param {Context} context
 * @param {string} name
 */
function party(context, name) {
  return name === "*"
    ? "all services"
    : h("a", { href: context.link("services", name, "intentions") }, serviceName(name));
}

/**
 * @param {Context} context
 * @param {Intention} intention
 */
function link(context, { SourceName, DestinationName }) {
  const [from, to] = [SourceName, DestinationName].map(encodeURIComponent);
  // The address is that of Consul's interface, with partition and namespace before each name.
  const href = context.link("intentions", `default:default:${from}:default:default:${to}`);
  return h("a", { href, "aria-label": `Open the intention from ${SourceName} to ${DestinationName}` }, "Open");
}

/** @param {Intention} intention */
function decision(intention) {
  const { Action, Permissions = [] } = intention;
  if (hasStraySpaces(intention)) {
    return NO_EFFECT;
  }
  if (Permissions.length === 0) {
    return outcome(Action);
  }
  return Permissions.map((permission) =>
    h("div", null, outcome(permission.Action), ` ${describeRequests(permission)}`),
  );
}

/** @param {Intention["Action"]} action */
function outcome(action) {
  return action === "allow" ? health("passing", "allowed") : health("critical", "denied");
}
