/** The estimated round-trip times from a node to all others. */

import { hidden, nothing } from "../../components/hidden.js";
import { narrow } from "../../components/narrow.js";
import { loaded } from "../../components/parts.js";
import { SharedTableState, table } from "../../components/table.js";
import { roundTrip } from "../../lib/coordinates.js";
import { milliseconds } from "../../lib/format.js";
import { h } from "../../lib/render.js";

/** @typedef {{Node: string, Segment: string, Coord: import("../../lib/coordinates.js").Coordinate}} Entry */

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {string} name
 */
export function roundTrips(context, name) {
  /** @type {import("../../lib/live.js").Live<Entry[]>} */
  const entries = context.live("/v1/coordinate/nodes");
  const state = new SharedTableState(context, "Round-trip time");
  return () =>
    loaded(entries, (all) => {
      const own = all.find((entry) => entry.Node === name);
      if (!own) {
        return h(
          "p",
          { class: "empty" },
          "This node has no network coordinate yet. Agents report theirs shortly after joining.",
        );
      }
      const others = all.filter((entry) => entry.Node !== name && entry.Segment === own.Segment);
      const { controls, rows } = narrow(context, {
        label: "Search nodes",
        hint: "Name",
        rows: others.map(({ Node, Coord }) => ({ node: Node, seconds: roundTrip(own.Coord, Coord) })),
        texts: ({ node }) => [node],
      });
      return [
        hidden(entries, "nodes", "node:read"),
        controls,
        table({
          label: "Round-trip times",
          rows,
          key: ({ node }) => node,
          empty:
            others.length > 0
              ? "No node matches."
              : nothing(entries, "other nodes", "No other node has a network coordinate."),
          state,
          columns: [
            {
              label: "Node",
              sort: ({ node }) => node,
              cell: ({ node }) => h("a", { href: context.link("nodes", node) }, node),
            },
            {
              label: "Round-trip time",
              kind: "number",
              sort: ({ seconds }) => seconds,
              cell: ({ seconds }) => milliseconds(seconds),
            },
          ],
        }),
      ];
    });
}
