/** The checks of a node and of its services. */

import { checkOutput } from "../../components/checks.js";
import { nothing } from "../../components/hidden.js";
import { narrow } from "../../components/narrow.js";
import { health } from "../../components/parts.js";
import { SharedTableState, table } from "../../components/table.js";
import { urgency } from "../../lib/health.js";
import { h } from "../../lib/render.js";

/** @typedef {import("../../lib/health.js").Check} Check */

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {import("../../lib/live.js").Live<import("../../lib/catalog.js").NodeInfo>} node
 */
export function checks(context, node) {
  const state = new SharedTableState(context, "Status");
  return () => {
    const { controls, rows } = narrow(context, {
      label: "Search checks",
      hint: "Name, service or output",
      rows: node.data?.Checks ?? [],
      texts: ({ Name, CheckID, ServiceName, Output }) => [Name, CheckID, ServiceName, Output],
      stateOf: (check) => check.Status,
    });
    return [
      controls,
      table({
        label: "Checks",
        rows,
        key: (check) => check.CheckID,
        empty: node.data?.Checks.length ? "No check matches." : nothing(node, "checks", "This node has no checks."),
        state,
        columns: [
          { label: "Check", sort: nameOf, cell: nameOf },
          { label: "Status", sort: (check) => urgency(check.Status), cell: (check) => health(check.Status) },
          {
            label: "Service",
            sort: (check) => check.ServiceName,
            cell: ({ ServiceName }) =>
              ServiceName ? h("a", { href: context.link("services", ServiceName) }, ServiceName) : "node check",
          },
          {
            label: "Output",
            cell: (check) => [check.Notes ? h("p", null, check.Notes) : null, checkOutput(check.Output)],
          },
        ],
      }),
    ];
  };
}

/** @param {Check} check */
function nameOf({ Name, CheckID }) {
  return Name || CheckID;
}
