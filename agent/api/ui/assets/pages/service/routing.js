/** Where requests to a service go, by its routers, splitters and resolvers. */

import { diagram } from "../../components/diagram.js";
import { loaded, section } from "../../components/parts.js";
import { TableState, table } from "../../components/table.js";
import { path } from "../../lib/http.js";
import { describeMatch } from "../../lib/http-match.js";
import { h } from "../../lib/render.js";
import { address } from "../../lib/routes.js";

/** @typedef {import("../../lib/page.js").Context} Context */

/**
 * @typedef {object} Step
 * @property {{Definition?: {Match?: {HTTP?: import("../../lib/http-match.js").HttpMatch}}, NextNode: string}[]} [Routes]
 * @property {{Weight: number, NextNode: string}[]} [Splits]
 * @property {{Target: string, Default?: boolean, Failover?: {Targets: string[]}}} [Resolver]
 */

/** @typedef {{Service: string, ServiceSubset?: string, Datacenter: string}} Target */

/** @typedef {{StartNode: string, Nodes: Record<string, Step>, Targets: Record<string, Target>}} Chain */

/** @typedef {{weight: number, step: Step}} Share */

/**
 * @param {Context} context
 * @param {string} name
 */
export function routing(context, name) {
  /** @type {import("../../lib/live.js").Live<{Chain: Chain}>} */
  const chain = context.live(path`/v1/discovery-chain/${name}`);
  const state = new TableState(context.update);
  return () =>
    loaded(chain, ({ Chain }) => {
      const start = Chain.Nodes[Chain.StartNode];
      if (!start || start.Resolver?.Default) {
        return null;
      }
      const rows = (start.Routes ?? [{ NextNode: Chain.StartNode }]).map((route, at) => ({
        at,
        match: describeMatch(route.Definition?.Match?.HTTP) || (at > 0 ? "all other requests" : "all requests"),
        shares: shares(Chain, route.NextNode),
      }));
      return section(
        "Routing",
        diagram(
          context,
          "routing",
          stages(context, Chain, rows),
          table({
            label: "Routes",
            rows,
            key: ({ at }) => String(at),
            empty: null,
            state,
            columns: [
              { label: "Match", cell: ({ match }) => match },
              { label: "Destination", cell: ({ shares }) => shares.map((share) => goal(context, Chain, share)) },
            ],
          }),
        ),
      );
    });
}

/**
 * The columns of the diagram. Those without content are left out.
 * @param {Context} context
 * @param {Chain} chain
 * @param {{at: number, match: string, shares: Share[]}[]} routes
 * @returns {import("../../components/diagram.js").Column[]}
 */
function stages(context, chain, routes) {
  const splits = routes.flatMap(({ at, shares }) =>
    shares.map(({ weight, step }, index) => ({ route: at, id: `${at} ${index}`, weight, resolver: step.Resolver })),
  );
  const hasSplits = splits.length > routes.length;
  const targetOf = (/** @type {typeof splits[0]} */ split) => ({ id: split.resolver?.Target ?? "" });
  const failovers = new Map(splits.map((split) => [targetOf(split).id, split.resolver?.Failover?.Targets ?? []]));
  const columns = [
    {
      title: "Routes",
      boxes: routes.map(({ at, match }) => ({
        id: String(at),
        content: h("div", { class: "wrapped", title: match }, match),
        to: splits.filter(({ route }) => route === at).map((split) => (hasSplits ? { id: split.id } : targetOf(split))),
      })),
    },
    {
      title: "Splits",
      isNarrow: true,
      boxes: hasSplits
        ? splits.map((split) => ({ id: split.id, content: percent(split.weight), to: [targetOf(split)] }))
        : [],
    },
    {
      title: "Resolvers",
      boxes: [...failovers].map(([id, others]) => ({
        ...targetBox(context, chain, id),
        to: others.map((other) => ({ id: other, style: /** @type {const} */ ("conditional") })),
      })),
    },
    {
      title: "Failover",
      boxes: [...new Set([...failovers.values()].flat())].map((id) => targetBox(context, chain, id)),
    },
  ];
  return columns.filter(({ boxes }) => boxes.length > 0);
}

/**
 * @param {Context} context
 * @param {Chain} chain
 * @param {string} id
 */
function targetBox(context, chain, id) {
  const { Service = id, ServiceSubset, Datacenter } = chain.Targets[id] ?? {};
  const detail = [ServiceSubset && `subset ${ServiceSubset}`, Datacenter].filter(Boolean).join(", ");
  const href = address(Datacenter || context.dc, "services", Service);
  return {
    id,
    content: [
      h("div", { class: "line" }, h("a", { href, title: Service, tabindex: "-1" }, Service)),
      h("div", { class: "line detail" }, h("span", { title: detail }, detail)),
    ],
  };
}

/** @param {number} weight */
function percent(weight) {
  return `${Number(weight.toFixed(2))}%`;
}

/**
 * How a step divides the requests between resolvers.
 * @param {Chain} chain
 * @param {string} name
 * @param {number} [weight] In percent.
 * @returns {Share[]}
 */
function shares(chain, name, weight = 100) {
  const step = chain.Nodes[name];
  if (!step) {
    return [];
  }
  return step.Splits
    ? step.Splits.flatMap((split) => shares(chain, split.NextNode, (weight * split.Weight) / 100))
    : [{ weight, step }];
}

/**
 * @param {Context} context
 * @param {Chain} chain
 * @param {Share} share
 */
function goal(context, chain, { weight, step: { Resolver } }) {
  const failover = Resolver?.Failover?.Targets ?? [];
  return h(
    "div",
    null,
    weight < 100 ? `${percent(weight)} ` : null,
    target(context, chain, Resolver?.Target),
    failover.length > 0
      ? [", failover to ", failover.map((one, at) => [at > 0 ? ", " : "", target(context, chain, one)])]
      : null,
  );
}

/**
 * @param {Context} context
 * @param {Chain} chain
 * @param {string} [id]
 */
function target(context, chain, id = "") {
  const target = chain.Targets[id];
  if (!target) {
    return id;
  }
  const { Service, ServiceSubset, Datacenter } = target;
  return [
    h("a", { href: address(Datacenter || context.dc, "services", Service) }, Service),
    ServiceSubset ? `, subset ${ServiceSubset}` : null,
    Datacenter && Datacenter !== context.dc ? ` in ${Datacenter}` : null,
  ];
}
