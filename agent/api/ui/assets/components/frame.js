/** What surrounds every page: where one is, the way to the other pages, and whether the cluster answers. */

import { config } from "../lib/config.js";
import { plural } from "../lib/format.js";
import { h } from "../lib/render.js";
import { address } from "../lib/routes.js";
import { dismissWarnings, warnings } from "../lib/warnings.js";
import { button, notice } from "./parts.js";

/** @typedef {import("../lib/render.js").Children} Children */

/** @typedef {[string, string[]]} Entry The name and the address of a page. */

/** @type {{title: string, needsAcls?: boolean, pages: Entry[]}[]} */
const GROUPS = [
  {
    title: "Cluster",
    pages: [
      ["Overview", ["overview"]],
      ["Traffic", ["traffic"]],
    ],
  },
  {
    title: "Catalog",
    pages: [
      ["Services", ["services"]],
      ["Nodes", ["nodes"]],
      ["Prepared queries", ["queries"]],
    ],
  },
  {
    title: "Data",
    pages: [
      ["Key/Value", ["kv", ""]],
      ["Sessions", ["sessions"]],
    ],
  },
  {
    title: "Service mesh",
    pages: [
      ["Intentions", ["intentions"]],
      ["Proxies", ["proxies"]],
      ["Config entries", ["config"]],
    ],
  },
  {
    title: "Access control",
    needsAcls: true,
    pages: [
      ["Tokens", ["acls", "tokens"]],
      ["Policies", ["acls", "policies"]],
      ["Roles", ["acls", "roles"]],
      ["Auth methods", ["acls", "auth-methods"]],
    ],
  },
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
        "div",
        null,
        GROUPS.map((pages) => group(state, pages)),
      ),
    ),
    h(
      "main",
      { id: "page", tabindex: "-1" },
      // Apart from the page, so that its elements stay the same when a notice comes or goes.
      h("div", { key: "notices" }, notices(state)),
      warningNotice(),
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
 * @param {(typeof GROUPS)[0]} group
 */
function group(state, { title, needsAcls, pages }) {
  if (needsAcls && !(config.ACLsEnabled && state.access.canReadAcls)) {
    return null;
  }
  return [
    h("p", { "aria-hidden": "true" }, title),
    h(
      "ul",
      { "aria-label": title },
      pages.map((page) => entry(state, page)),
    ),
  ];
}

/**
 * @param {FrameState} state
 * @param {Entry} entry
 */
function entry({ dc, segments }, [name, target]) {
  const isOpen = target.every((segment, at) => segment === "" || segment === segments[at]);
  return h(
    "li",
    { key: name },
    h("a", { href: address(dc, ...target), "aria-current": isOpen ? "page" : undefined, created: reveal }, name),
  );
}

/**
 * On a phone, scrolls the menu to the link of the open page.
 * @param {HTMLElement} link
 */
function reveal(link) {
  if (link.ariaCurrent) {
    link.closest("nav")?.scrollTo({ left: link.offsetLeft - (innerWidth - link.offsetWidth) / 2 });
  }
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

/** The warnings of the API. They stay in view, because the button that saves may be far down the page. */
function warningNotice() {
  const lines = warnings().map(({ text, requests: [first, ...others] }) => [
    h("p", null, h("strong", null, "Warning: "), text),
    h("p", { class: "detail" }, first, others.length > 0 ? ` and ${plural(others.length, "more request")}` : null),
  ]);
  return h(
    "div",
    { key: "warnings", class: "warnings", "aria-live": "polite" },
    lines.length > 0 ? notice("warning", lines, button("Dismiss", { onclick: dismissWarnings })) : null,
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
function outage(dc, { isAgentDown, isMissing, serverError, serverHosts }, isOverview) {
  if (isAgentDown) {
    return notice(
      "critical",
      h("strong", null, "The agent is not responding."),
      " Data on this page may be stale. Retrying…",
      otherServers(serverHosts),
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

/**
 * Links to this page on the servers. Their HTTP ports are not known, so the links keep the port of this page.
 * @param {string[]} hosts
 */
function otherServers(hosts) {
  const links = hosts
    .filter((host) => host !== location.hostname)
    .map((host, at) => {
      const url = new URL(location.href);
      url.hostname = host;
      return [at > 0 ? ", " : null, h("a", { href: url.href }, url.host)];
    });
  return links.length > 0 ? h("p", null, "These servers may serve the interface too: ", links) : null;
}
