/** A node: its checks and services, how far the others are, and what to do if it has failed. */

import { checkStatus } from "../components/checks.js";
import { command, copyable } from "../components/copy.js";
import { hidden, isPartial } from "../components/hidden.js";
import { metadata } from "../components/metadata.js";
import { facts, heading, loaded, notice } from "../components/parts.js";
import { lazy, tabs } from "../components/tabs.js";
import { config } from "../lib/config.js";
import { dnsName, NO_DNS_NAME } from "../lib/dns.js";
import { version } from "../lib/format.js";
import { path } from "../lib/http.js";
import { h } from "../lib/render.js";
import { quote } from "../lib/shell.js";
import { checks } from "./node/checks.js";
import { roundTrips } from "./node/round-trips.js";
import { services } from "./node/services.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/catalog.js").NodeInfo} NodeInfo */

/** The names are those in the addresses of Consul's interface. */
const CHECKS = "health-checks";
const SERVICES = "service-instances";
const ROUND_TRIPS = "round-trip-time";
const METADATA = "metadata";

/** The check that the leader keeps of every agent. */
const GOSSIP_CHECK = "serfHealth";

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function node(context) {
  const { name = "" } = context.params;
  /** @type {import("../lib/live.js").Live<NodeInfo>} */
  const live = context.live(path`/v1/internal/ui/node/${name}`, { release: true });
  /** @type {import("../lib/live.js").Live<unknown[]>} */
  const sessions = context.live(path`/v1/session/node/${name}`);
  const parts = lazy({
    [CHECKS]: () => checks(context, live),
    [SERVICES]: () => services(context, live),
    [ROUND_TRIPS]: () => roundTrips(context, name),
    [METADATA]: () => () =>
      metadata(live.data?.Meta ?? null) ?? h("p", { class: "empty" }, "This node has no metadata."),
  });
  return {
    title: () => name,
    view: () => [
      heading(name, { above: h("a", { href: context.link("nodes") }, "Nodes") }),
      loaded(
        live,
        (data) => {
          const all = [
            { name: CHECKS, label: "Checks", count: data.Checks.length },
            { name: SERVICES, label: "Services", count: data.Services.length },
            { name: ROUND_TRIPS, label: "Round-trip times" },
            { name: METADATA, label: "Metadata" },
          ];
          const current = all.find((tab) => tab.name === context.params.tab)?.name ?? CHECKS;
          return [
            hasFailed(data) ? remedy(context, data) : null,
            about(context, data, sessions),
            hidden(live, "services and checks", "service:read"),
            tabs(context, `Sections of ${name}`, ["nodes", name], all, current),
            parts(current),
          ];
        },
        `There is no node ${name} in the catalog${config.ACLsEnabled ? ", or your token lacks node:read for it" : ""}.`,
      ),
    ],
  };
}

/** @param {NodeInfo} node */
function hasFailed({ Checks }) {
  return Checks.some(({ CheckID, Status }) => CheckID === GOSSIP_CHECK && Status === "critical");
}

/**
 * @param {Context} context
 * @param {NodeInfo} node
 */
function remedy(context, { Node: name, Services }) {
  const title = h("p", null, h("strong", null, "The agent on this node is not responding."));
  // What helps a server depends on the quorum.
  if (Services.some(({ Service }) => Service === "consul")) {
    return notice(
      "critical",
      title,
      h(
        "p",
        null,
        "It is a server. Restart it, or see the ",
        h("a", { href: context.link("overview") }, "overview"),
        " for other remedies.",
      ),
    );
  }
  const separator = name.startsWith("-") ? "-- " : "";
  return notice(
    "critical",
    title,
    h("p", null, "Restart it. If it is gone for good, remove the node and its services from the cluster:"),
    command(context, `agent force-leave ${separator}${quote(name)}`),
  );
}

/**
 * @param {Context} context
 * @param {NodeInfo} node
 * @param {import("../lib/live.js").Live<unknown[]>} sessions
 */
function about(context, { Node, ID, Address, Release, Checks }, sessions) {
  const dns = dnsName(context.dc, "node", Node);
  const own = Checks.filter(({ ServiceID }) => ServiceID === "");
  return facts([
    ["Status", checkStatus(own)],
    ["Address", copyable(context, Address)],
    ["Version", version(Release)],
    ["DNS name", dns ? copyable(context, dns) : NO_DNS_NAME],
    ["Sessions", sessions.data ? sessionLink(context, Node, sessions.data.length, isPartial(sessions)) : null],
    ["ID", ID ? h("span", { class: "code" }, ID) : null],
  ]);
}

/**
 * @param {Context} context
 * @param {string} node
 * @param {number} count
 * @param {boolean} mayBeHidden
 */
function sessionLink(context, node, count, mayBeHidden) {
  if (count === 0 && mayBeHidden) {
    return ["none visible without ", h("code", null, "session:read")];
  }
  const href = `${context.link("sessions")}?search=${encodeURIComponent(node)}`;
  return count > 0 ? h("a", { href }, count) : "none";
}
