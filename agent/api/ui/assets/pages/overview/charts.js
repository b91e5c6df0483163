/** Small charts of requests, commit time and the size of the state, since the page was opened. */

import { milliseconds, number, size, UNKNOWN } from "../../lib/format.js";
import { h } from "../../lib/render.js";

/** @typedef {import("../overview.js").Cluster} Cluster */

/**
 * The totals of one server since its start.
 * @typedef {object} Activity
 * @property {string} Name
 * @property {number} UptimeMilliseconds
 * @property {number} Requests
 * @property {number} Commits
 * @property {number} CommitMicroseconds
 */

/** @typedef {{at: number, value: number | undefined}} Point */

/** Above this number, every second point is dropped. */
const POINTS_MAX = 600;
/** The shortest time that the width of a chart stands for. */
const SPAN_MIN_MS = 30_000;
const WIDTH = 300;
const HEIGHT = 48;

/** Collects a point for each chart from every response. */
export class Charts {
  /** @private @type {Record<"requests" | "commit" | "state", Point[]>} */
  series = { requests: [], commit: [], state: [] };
  /** @private @type {Cluster | undefined} */
  last;

  /** @param {Cluster} cluster The latest response. */
  view(cluster) {
    if (cluster !== this.last) {
      this.add(cluster);
    }
    const { requests, commit, state } = this.series;
    const silent = cluster.Servers.filter(({ Name }) => !cluster.Activity?.some((server) => server.Name === Name));
    return [
      h(
        "div",
        { class: "cards" },
        chart("Requests", requests, (rate) => `${number(Number(rate.toFixed(rate < 10 ? 1 : 0)))}/s`),
        chart("Commit time", commit, milliseconds, silent.length === 0 ? "no writes" : UNKNOWN),
        chart("Size of the state", state, size),
      ),
      silent.length > 0
        ? h("p", { class: "detail uncounted" }, `Not counted: ${silent.map(({ Name }) => Name).join(", ")}.`)
        : null,
    ];
  }

  /**
   * @private
   * @param {Cluster} cluster
   */
  add(cluster) {
    const values = { ...rates(this.last?.Activity ?? [], cluster.Activity ?? []), state: cluster.State?.Bytes };
    for (const name of /** @type {const} */ (["requests", "commit", "state"])) {
      const points = [...this.series[name], { at: performance.now(), value: values[name] }];
      this.series[name] = points.length > POINTS_MAX ? points.filter((_, at) => at % 2 === 0) : points;
    }
    this.last = cluster;
  }
}

/**
 * Requests per second and the mean commit time in seconds between two readings. A server that has restarted in between is
 * left out.
 * @param {Activity[]} before
 * @param {Activity[]} after
 * @returns {{requests?: number, commit?: number}}
 */
function rates(before, after) {
  /** @type {number | undefined} */
  let requests;
  let commits = 0;
  let microseconds = 0;
  for (const now of after) {
    const old = before.find(({ Name }) => Name === now.Name);
    if (old && now.UptimeMilliseconds > old.UptimeMilliseconds && now.Requests >= old.Requests) {
      const seconds = (now.UptimeMilliseconds - old.UptimeMilliseconds) / 1_000;
      requests = (requests ?? 0) + (now.Requests - old.Requests) / seconds;
      commits += now.Commits - old.Commits;
      microseconds += now.CommitMicroseconds - old.CommitMicroseconds;
    }
  }
  return { requests, commit: commits > 0 ? microseconds / commits / 1e6 : undefined };
}

/**
 * @param {string} title
 * @param {Point[]} points
 * @param {(value: number) => string} format
 * @param {string} [missing] Stands for the latest value if there is none.
 */
function chart(title, points, format, missing = UNKNOWN) {
  const values = points.flatMap(({ value }) => value ?? []);
  const peak = Math.max(0, ...values);
  const latest = points.at(-1)?.value;
  const absent = points.length > 1 ? missing : UNKNOWN;
  return h(
    "section",
    { class: "tile chart" },
    h("h3", null, title),
    h(
      "p",
      null,
      h("strong", null, latest === undefined ? absent : format(latest)),
      values.length > 0 ? [" ", h("span", { class: "detail" }, `peak ${format(peak)}`)] : null,
    ),
    h(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
      h("path", { d: line(points, peak) }),
    ),
  );
}

/**
 * The path through the points, with a gap where a value is missing. The axis of the values starts at 0.
 * @param {Point[]} points
 * @param {number} peak
 */
function line(points, peak) {
  const start = points[0]?.at ?? 0;
  const span = Math.max((points.at(-1)?.at ?? 0) - start, SPAN_MIN_MS);
  const parts = points.map(({ at, value }, index) => {
    if (value === undefined) {
      return "";
    }
    const x = (((at - start) / span) * WIDTH).toFixed(1);
    const y = (HEIGHT * (1 - (0.9 * value) / (peak || 1))).toFixed(1);
    // `h0` makes a point without neighbours visible.
    return points[index - 1]?.value === undefined ? `M${x} ${y}h0` : `L${x} ${y}`;
  });
  return parts.join("");
}
