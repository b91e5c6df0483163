/** The health of the cluster and of the catalog, each problem with its remedy, and the history of the servers. */

import { facts, heading, health, loaded, notice, section, time } from "../components/parts.js";
import { TableState } from "../components/table.js";
import { config } from "../lib/config.js";
import { number, UNKNOWN } from "../lib/format.js";
import { h } from "../lib/render.js";
import { loginAddress } from "../lib/routes.js";
import { token } from "../lib/token.js";
import { catalogCards, catalogVerdict } from "./overview/catalog.js";
import { Charts } from "./overview/charts.js";
import { History } from "./overview/history.js";
import { problemList } from "./overview/problems.js";
import { serverTable } from "./overview/servers.js";

/** @typedef {import("../lib/page.js").Context} Context */

/**
 * @typedef {object} Cluster
 * @property {string} ClusterID
 * @property {string} Datacenter
 * @property {string} Leader
 * @property {number} Voters
 * @property {number} LiveVoters
 * @property {number} Quorum
 * @property {number} FailureTolerance
 * @property {import("./overview/servers.js").Server[]} Servers
 * @property {import("./overview/catalog.js").Catalog | null} Catalog
 * @property {import("./overview/problems.js").Problem[]} Problems
 * @property {{Name: string, ExpiresAt: string}[]} Certificates
 * @property {import("./overview/lanes.js").ServerEvent[]} Timeline
 * @property {string[]} Restarting
 * @property {import("./overview/charts.js").Activity[]} [Activity]
 * @property {{Bytes: number} | null} State
 */

/**
 * The parts of the page that remember something.
 * @typedef {object} Parts
 * @property {TableState} servers
 * @property {History} history
 * @property {Charts} charts
 */

const REFRESH_MS = 2_000;

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function overview(context) {
  const title = () => "Overview";
  /** @type {import("../lib/live.js").Live<Cluster>} */
  const cluster = context.live("/v1/internal/ui/cluster", { activity: true }, REFRESH_MS);
  const parts = { servers: new TableState(context.update), history: new History(context), charts: new Charts() };
  return {
    title,
    view: () => [
      heading("Overview"),
      cluster.error?.status === 403 && !cluster.error.isUnknownToken
        ? forbidden(context)
        : loaded(cluster, (data) => show(context, data, parts, cluster.error)),
    ],
  };
}

/** @param {Context} context */
function forbidden(context) {
  const login = token() ? ", which your token lacks." : [". ", h("a", { href: loginAddress() }, "Log in")];
  return notice(
    "info",
    h("p", null, "The overview requires ", h("code", null, "operator:read"), login),
    elsewhere(context),
  );
}

/** @param {Context} context */
function elsewhere(context) {
  const link = (/** @type {string} */ page) => h("a", { href: context.link(page) }, page);
  return h("p", null, "You can still browse ", link("services"), " and ", link("nodes"), ".");
}

/**
 * @param {Context} context
 * @param {Cluster} cluster
 * @param {Parts} parts
 * @param {import("../lib/http.js").ApiError} [error] Of the last request, if `cluster` is older.
 */
function show(context, cluster, parts, error) {
  const isStale = error !== undefined;
  // An outdated diagnosis may advise a recovery that is no longer needed.
  const problems = isStale ? [] : cluster.Problems;
  const catalog = cluster.Catalog && { ...cluster.Catalog, Stale: cluster.Catalog.Stale || isStale };
  return [
    error && error.status >= 500
      ? notice("critical", `Stale data: this page cannot be updated (${error.message}).`)
      : null,
    cluster.Problems.length === 0 && !error ? verdict(cluster) : null,
    problemList(context, problems),
    context.dc !== config.LocalDatacenter && problems.some((problem) => problem.Steps.length > 0 && !problem.CausedBy)
      ? notice("info", `Run these commands with an agent of ${context.dc}.`)
      : null,
    h("div", { class: "cards", key: "cards" }, raftCard(cluster, isStale), catalogCards(context, catalog)),
    h(
      "div",
      { key: "sections" },
      section("History", parts.history.view(cluster, isStale)),
      section("Activity since this page was opened", parts.charts.view(cluster)),
      section("Servers", serverTable(context, cluster, parts.servers, isStale)),
      section(
        "Identity and certificates",
        facts([
          ["Cluster ID", cluster.ClusterID ? h("span", { class: "code" }, cluster.ClusterID) : UNKNOWN],
          ...cluster.Certificates.map(certificate),
        ]),
      ),
    ),
  ];
}

/**
 * Says what was judged when there is no problem.
 * @param {Cluster} cluster
 */
function verdict({ Catalog }) {
  return notice("info", health("passing", "All servers are healthy."), " ", catalogVerdict(Catalog));
}

/**
 * @param {Cluster} cluster
 * @param {boolean} isStale
 */
function raftCard({ Leader, Voters, LiveVoters, Quorum, FailureTolerance }, isStale) {
  return h(
    "section",
    { class: "tile" },
    h("h2", null, "Raft"),
    isStale
      ? h("p", { class: "detail" }, "The leader and the quorum are unknown while this page cannot be updated.")
      : facts([
          ["Leader", Leader || health("critical", "none")],
          ["Quorum", Voters > 0 ? `${LiveVoters} of ${Voters} voters alive, ${Quorum} needed` : UNKNOWN],
          ["Failure tolerance", Leader ? number(FailureTolerance) : UNKNOWN],
        ]),
  );
}

/**
 * @param {Cluster["Certificates"][0]} certificate
 * @returns {[string, import("../lib/render.js").Children]}
 */
function certificate({ Name, ExpiresAt }) {
  return [Name, [Date.parse(ExpiresAt) < Date.now() ? "expired " : "expires ", time(ExpiresAt)]];
}
