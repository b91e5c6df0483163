/** The tags of a service, each with the name under which DNS finds the instances that have it. */

import { copyable } from "../../components/copy.js";
import { nothing } from "../../components/hidden.js";
import { loaded } from "../../components/parts.js";
import { TableState, table } from "../../components/table.js";
import { dnsName } from "../../lib/dns.js";
import { h } from "../../lib/render.js";

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {string} name
 * @param {import("./instances.js").Instances} instances
 */
export function tags(context, name, instances) {
  const state = new TableState(context.update);
  const all = context.link("services", name, "instances");
  return () =>
    loaded(instances.own, (own) => {
      /** @type {Map<string, number>} */
      const counts = new Map();
      for (const tag of own.flatMap(({ Service }) => [...new Set(Service.Tags)])) {
        counts.set(tag, (counts.get(tag) ?? 0) + 1);
      }
      return table({
        label: "Tags",
        rows: [...counts].toSorted(([a], [b]) => a.localeCompare(b)),
        key: ([tag]) => tag,
        empty: nothing(instances.own, "tags", "No instance has a tag."),
        state,
        columns: [
          { label: "Tag", sort: ([tag]) => tag, cell: ([tag]) => tag },
          {
            label: "Instances",
            kind: "number",
            sort: ([, count]) => count,
            cell: ([tag, count]) => h("a", { href: `${all}?search=${encodeURIComponent(tag)}` }, count),
          },
          {
            label: "DNS name",
            cell: ([tag]) => {
              const dns = dnsName(context.dc, "service", name, tag);
              return dns ? copyable(context, dns) : h("span", { class: "detail" }, "none");
            },
          },
        ],
      });
    });
}
