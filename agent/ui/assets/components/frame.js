/** What surrounds every page: where one is, the way to the other pages, and whether the cluster answers. */

import { config } from "../lib/config.js";
import { h } from "../lib/render.js";
import { address } from "../lib/routes.js";
import { notice } from "./parts.js";

/** @typedef {import("../lib/render.js").Children} Children */

/** @type {[string, string[], boolean?][]} Name, address, and whether it is about ACLs. */
const PAGES = [
  ["Overview", ["overview"]],
  ["Services", ["services"]],
  ["Nodes", ["nodes"]],
  ["Key/Value", ["kv", ""]],
  ["Sessions", ["sessions"]],
  ["Intentions", ["intentions"]],
  ["Proxies", ["proxies"]],
  ["Config entries", ["config"]],
  ["Prepared queries", ["queries"]],
  ["Traffic", ["traffic"]],
  ["Tokens", ["acls", "tokens"], true],
  ["Policies", ["acls", "policies"], true],
  ["Roles", ["acls", "roles"], true],
  ["Auth methods", ["acls", "auth-methods"], true],
];

/**
 * @typedef {object} FrameState
 * @property {string} dc
 * @property {string[]} segments The page that is open.
 * @property {string[]} datacenters
 * @property {import("../lib/leader.js").Leader} leader
 * @property {import("./access.js").Access} access
 * @property {number} opened How many pages were opened: each has elements of its own, with nothing typed into them.
 * @property {{text: string, isError: boolean} | undefined} message The result of the last action.
 * @property {(address: string) => void} go
 */

/**
 * @param {FrameState} state
 * @param {Children} page
 */
export function frame(state, page) {
  return [
    h("a", { class: "skip", href: "#page" }, "Skip to content"),
    h(
      "header",
      { class: "bar" },
      h(
        "a",
        { class: "brand", href: address(state.dc) },
        h("img", { src: `${config.ContentPath}assets/icon.svg`, alt: "" }),
        "consulcluster",
      ),
      config.Release
        ? h("span", { class: "version", title: `Version of the agent ${config.NodeName}` }, config.Release)
        : null,
      datacenter(state),
      state.access.bar(state.dc),
    ),
    h(
      "nav",
      { class: "pages", "aria-label": "Pages" },
      h(
        "ul",
        null,
        PAGES.map((one) => entry(state, one)),
      ),
    ),
    h(
      "main",
      { id: "page", tabindex: "-1" },
      // Apart from the page, so that its elements stay the same when a notice comes or goes.
      h("div", { key: "notices" }, notices(state)),
      h("div", { key: state.opened }, page),
    ),
    h(
      "div",
      { class: "message", role: "status" },
      state.message ? h("p", { class: state.message.isError ? "critical" : "passing" }, state.message.text) : null,
    ),
  ];
}

/**
 * @param {FrameState} state
 * @param {[string, string[], boolean?]} entry
 */
function entry({ dc, segments, access }, [name, target, isAcl]) {
  if (isAcl && !(config.ACLsEnabled && access.canReadAcls)) {
    return null;
  }
  const isOpen = target.every((segment, at) => segment === "" || segment === segments[at]);
  return h(
    "li",
    { key: name },
    h("a", { href: address(dc, ...target), "aria-current": isOpen ? "page" : undefined }, name),
  );
}

/** @param {FrameState} state */
function datacenter({ dc, datacenters, go }) {
  if (datacenters.length < 2) {
    return h("span", { class: "datacenter" }, dc);
  }
  return h(
    "select",
    {
      class: "datacenter",
      "aria-label": "Datacenter",
      value: dc,
      onchange: (event) => go(address(event.currentTarget.value)),
    },
    datacenters.map((name) => h("option", { key: name, value: name }, name)),
  );
}

/** @param {FrameState} state */
function notices({ dc, segments, access, leader }) {
  return [outage(dc, leader, segments[0] === "overview"), segments[0] === "login" ? null : access.notice()];
}

/**
 * @param {string} dc
 * @param {FrameState["leader"]} leader
 * @param {boolean} isOverview The overview explains an outage itself.
 */
function outage(dc, { isAgentDown, isMissing, serverError }, isOverview) {
  if (isAgentDown) {
    return notice(
      "critical",
      h("strong", null, "The agent is not responding."),
      " Data on this page may be stale. Retrying…",
    );
  }
  if (isOverview || !(isMissing || serverError)) {
    return null;
  }
  return notice(
    "critical",
    serverError
      ? [h("strong", null, `No server of ${dc} can be reached.`), ` Data on this page may be stale (${serverError}). `]
      : [
          h("strong", null, "Stale data: the cluster has no leader."),
          " This is the last state that a server knows. Writes fail until a leader is elected. ",
        ],
    h("a", { href: address(dc, "overview") }, "See the overview"),
  );
}
