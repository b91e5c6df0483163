/** The servers of the Raft configuration. */

import { icon } from "../../components/icons.js";
import { health } from "../../components/parts.js";
import { table } from "../../components/table.js";
import { number, UNKNOWN, version } from "../../lib/format.js";
import { h } from "../../lib/render.js";

/**
 * @typedef {object} Server
 * @property {string} Name
 * @property {string} ID
 * @property {string} Address
 * @property {string} Version That of Consul's API; empty if gossip does not know the server.
 * @property {string} Release Its own version; empty if it announces none.
 * @property {"leader" | "voter" | "non-voter"} Status
 * @property {boolean} Healthy
 * @property {string} LastContact Empty if unknown.
 * @property {number | null} LastIndex
 * @property {boolean} Bootstrap
 */

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {import("../overview.js").Cluster} cluster
 * @param {import("../../components/table.js").TableState} state
 * @param {boolean} isStale Whether the cluster may have changed since.
 */
export function serverTable(context, { Servers, Restarting }, state, isStale) {
  const current = (/** @type {Server} */ server) =>
    Restarting.includes(server.Name) ? health("warning", "restarting") : serverHealth(server);
  return table({
    label: "Servers",
    rows: Servers,
    key: ({ Name, ID }) => `${Name} ${ID}`,
    empty: "This agent knows of no server.",
    state,
    columns: [
      {
        label: "Name",
        sort: ({ Name }) => Name,
        cell: ({ Name }) => h("a", { href: context.link("nodes", Name) }, Name),
      },
      {
        label: "Health",
        sort: ({ Healthy }) => Number(Healthy),
        cell: (server) => (isStale ? health("unknown") : current(server)),
      },
      { label: isStale ? "Last known role" : "Role", sort: ({ Status }) => Status, cell: role },
      {
        label: "Last contact",
        kind: "number",
        cell: ({ Status, LastContact }) => (!isStale && Status !== "leader" && LastContact) || UNKNOWN,
      },
      {
        label: "Last log index",
        kind: "number",
        sort: ({ LastIndex }) => LastIndex ?? -1,
        cell: ({ LastIndex }) => (LastIndex === null ? UNKNOWN : number(LastIndex)),
      },
      { label: "Version", sort: release, cell: release },
      { label: "Address", cell: ({ Address }) => h("span", { class: "code" }, Address) },
    ],
  });
}

/** @param {Server} server */
function serverHealth({ Healthy }) {
  return Healthy ? health("passing", "healthy") : health("critical", "unhealthy");
}

/** @param {Server} server */
function release({ Release }) {
  return version(Release);
}

/** @param {Server} server */
function role({ Status, Bootstrap }) {
  return [
    Status === "leader" ? h("span", { class: "health" }, icon("leader"), Status) : Status,
    Bootstrap ? [" ", h("span", { class: "tag warning" }, "-bootstrap")] : null,
  ];
}
