/** A service: its instances, what it connects to, its intentions, and its names in DNS. */

import { checkSummary } from "../components/checks.js";
import { copyable } from "../components/copy.js";
import { isPartial } from "../components/hidden.js";
import { facts, heading } from "../components/parts.js";
import { lazy, tabs } from "../components/tabs.js";
import { kindName, SIDECAR } from "../lib/catalog.js";
import { dashboardLink } from "../lib/dashboard.js";
import { dnsName, NO_DNS_NAME } from "../lib/dns.js";
import { count } from "../lib/health.js";
import { h } from "../lib/render.js";
import { exposed } from "./service/exposed.js";
import { Instances, instanceList, unique } from "./service/instances.js";
import { intentions } from "./service/intentions.js";
import { tags } from "./service/tags.js";
import { topology } from "./service/topology.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../components/tabs.js").Tab} Tab */

/** The parts by their address. Two belong to others here than in Consul's interface. @type {Record<string, string>} */
const PARTS = {
  instances: "instances",
  topology: "topology",
  routing: "topology",
  services: "services",
  upstreams: "services",
  intentions: "intentions",
  tags: "tags",
};

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function service(context) {
  const { name = "" } = context.params;
  const instances = new Instances(context, name);
  const parts = lazy({
    instances: () => instanceList(context, name, instances),
    topology: () => topology(context, name),
    services: () => exposed(context, name),
    intentions: () => intentions(context, name),
    tags: () => tags(context, name, instances),
  });
  return {
    title: () => name,
    view: () => {
      const current = PARTS[context.params.tab?.split("/")[0] ?? ""] ?? "instances";
      return [
        heading(name, {
          above: h("a", { href: context.link("services") }, "Services"),
          actions: dashboard(context, name),
        }),
        about(context, name, instances),
        tabs(context, `Sections of ${name}`, ["services", name], available(instances), current),
        parts(current),
      ];
    },
  };
}

/**
 * @param {Context} context
 * @param {string} name
 */
function dashboard(context, name) {
  const link = dashboardLink(context.dc, name);
  return link ? h("a", { class: "button", href: link, target: "_blank", rel: "noreferrer" }, "Dashboard") : null;
}

/**
 * @param {Context} context
 * @param {string} name
 * @param {Instances} instances
 */
function about(context, name, instances) {
  const dns = dnsName(context.dc, "service", name);
  const destination = instances.proxyOf;
  return facts([
    ["Status", instances.all.length > 0 ? checkSummary(count(unique(instances.all))) : null],
    ["Kind", instances.kind ? kindName(instances.kind) : null],
    ["Proxy of", destination ? h("a", { href: context.link("services", destination) }, destination) : null],
    ["DNS name", dns ? copyable(context, dns) : NO_DNS_NAME],
  ]);
}

/**
 * The parts that a service of this kind has.
 * @param {Instances} instances
 * @returns {Tab[]}
 */
function available({ all, kind, own }) {
  /** @type {Tab} */
  const first = {
    name: "instances",
    label: "Instances",
    count: all.length > 0 || (own.data && !isPartial(own)) ? all.length : undefined,
  };
  /** @type {Tab} */
  const last = { name: "tags", label: "Tags" };
  if (kind === SIDECAR || kind === "mesh-gateway") {
    return [first, last];
  }
  const links = kind ? { name: "services", label: "Services" } : { name: "topology", label: "Topology" };
  return [first, links, { name: "intentions", label: "Intentions" }, last];
}
