/** The services that run on a node. */

import { checkSummary } from "../../components/checks.js";
import { nothing } from "../../components/hidden.js";
import { narrow } from "../../components/narrow.js";
import { SharedTableState, table } from "../../components/table.js";
import { tagList } from "../../components/tags.js";
import { hostPort } from "../../lib/catalog.js";
import { count, urgency, worst } from "../../lib/health.js";
import { h } from "../../lib/render.js";

/** @typedef {import("../../lib/catalog.js").Service} Service */
/** @typedef {{service: Service, counts: import("../../lib/health.js").Counts}} Row */

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {import("../../lib/live.js").Live<import("../../lib/catalog.js").NodeInfo>} node
 */
export function services(context, node) {
  const state = new SharedTableState(context, "Status");
  return () => {
    const { controls, rows } = narrow(context, {
      label: "Search services",
      hint: "Name, ID or tag",
      rows: node.data ? rowsOf(node.data) : [],
      texts: ({ service }) => [service.Service, service.ID, ...(service.Tags ?? [])],
      stateOf: (row) => worst(row.counts),
    });
    return [
      controls,
      table({
        label: "Services",
        rows,
        key: ({ service }) => service.ID,
        empty: node.data?.Services.length
          ? "No service matches."
          : nothing(node, "services", "No services are registered on this node."),
        state,
        columns: [
          {
            label: "Service",
            sort: ({ service }) => service.Service,
            cell: ({ service }) => h("a", { href: context.link("services", service.Service) }, service.Service),
          },
          { label: "Status", sort: ({ counts }) => urgency(worst(counts)), cell: ({ counts }) => checkSummary(counts) },
          { label: "ID", sort: ({ service }) => service.ID, cell: ({ service }) => service.ID },
          {
            label: "Address",
            cell: ({ service }) =>
              h(
                "span",
                { class: "code" },
                service.SocketPath || hostPort(service.Address || (node.data?.Address ?? ""), service.Port),
              ),
          },
          { label: "Tags", cell: ({ service }) => tagList(service.Tags) },
        ],
      }),
    ];
  };
}

/**
 * Each service with its own checks.
 * @param {import("../../lib/catalog.js").NodeInfo} node
 * @returns {Row[]}
 */
function rowsOf({ Services, Checks }) {
  const byService = Map.groupBy(Checks, (check) => check.ServiceID);
  return Services.map((service) => ({ service, counts: count(byService.get(service.ID) ?? []) }));
}
