/** The services that a gateway exposes. */

import { checkSummary } from "../../components/checks.js";
import { nothing } from "../../components/hidden.js";
import { loaded } from "../../components/parts.js";
import { TableState, table } from "../../components/table.js";
import { checksOf } from "../../lib/catalog.js";
import { path } from "../../lib/http.js";
import { h } from "../../lib/render.js";

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {string} name
 */
export function exposed(context, name) {
  /** @type {import("../../lib/live.js").Live<import("../../lib/catalog.js").ServiceSummary[]>} */
  const services = context.live(path`/v1/internal/ui/gateway-services-nodes/${name}`);
  const state = new TableState(context.update);
  return () =>
    loaded(services, (rows) =>
      table({
        label: "Services behind the gateway",
        rows,
        key: ({ Name }) => Name,
        empty: nothing(
          services,
          "linked services",
          "No services are linked to this gateway. Add them to its config entry.",
        ),
        state,
        columns: [
          {
            label: "Service",
            sort: ({ Name }) => Name,
            cell: ({ Name }) => h("a", { href: context.link("services", Name) }, Name),
          },
          { label: "Status", cell: (service) => checkSummary(checksOf(service)) },
          {
            label: "Addresses",
            cell: ({ GatewayConfig }) =>
              (GatewayConfig.Addresses ?? []).map((address) => h("div", { class: "code" }, address)),
          },
        ],
      }),
    );
}
