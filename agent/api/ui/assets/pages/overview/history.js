/** The history of the servers: a timeline with a lane for each server, and the same as text. */

import { exactTime } from "../../components/parts.js";
import { plural } from "../../lib/format.js";
import { h } from "../../lib/render.js";
import { episodesOf, lanesOf } from "./lanes.js";
import { withOutagesInOrder } from "./outages.js";
import { drawing } from "./timeline.js";

/** @typedef {import("../overview.js").Cluster} Cluster */
/** @typedef {import("./lanes.js").ServerEvent} ServerEvent */
/** @typedef {import("./lanes.js").Lane} Lane */

const LEGEND = ["joined", "voter", "leader", "restarting", "down", "crash", "repaired", "no leader"];

/** The section of the overview. It keeps the width that the timeline may use. */
export class History {
  /** In pixels; 0 until it is measured. @private */
  width = 0;
  /** The last time at which the data was current. @private */
  currentAt = Date.now();

  /** @param {import("../../lib/page.js").Context} context */
  constructor(context) {
    /** @private */
    this.observer = new ResizeObserver(([entry]) => {
      this.width = Math.floor(entry?.contentRect.width ?? 0);
      // Drawing inside the observer would change the size again in the same frame.
      requestAnimationFrame(context.update);
    });
    context.signal.addEventListener("abort", () => this.observer.disconnect());
  }

  /**
   * @param {Cluster} cluster
   * @param {boolean} isStale Whether the cluster may have changed since. The timeline then ends at the last update.
   */
  view(cluster, isStale) {
    if (!isStale) {
      this.currentAt = Date.now();
    }
    const recorded = withOutagesInOrder(cluster.Timeline);
    if (recorded.length === 0) {
      return h("p", { class: "empty" }, "No events are recorded.");
    }
    const events = [...recorded, ...unrecorded(cluster, this.currentAt)];
    const lanes = lanesOf(events, cluster.Restarting);
    const episodes = episodesOf(events);
    return h(
      "div",
      { class: "history" },
      h(
        "div",
        { class: "lanes" },
        h(
          "ul",
          { class: "names", "aria-label": "States of each server" },
          lanes.map((lane) =>
            h("li", { title: lane.name }, lane.name, h("span", { class: "spoken" }, `: ${laneText(lane)}.`)),
          ),
        ),
        h(
          "div",
          {
            class: "drawing",
            role: "img",
            tabindex: "0",
            "aria-label": ["Timeline of the servers", ...episodes.map(({ title }) => title)].join(". "),
            created: (element) => this.observer.observe(element),
          },
          this.width > 0 ? drawing({ events, lanes, episodes, end: this.currentAt, isStale }, this.width) : null,
        ),
      ),
      h(
        "p",
        { class: "states-key", "aria-hidden": "true" },
        LEGEND.map((state) => h("span", { class: state.replace(" ", "-") }, state)),
        "Time is not to scale.",
      ),
      h(
        "details",
        null,
        h("summary", null, `Details of ${plural(recorded.length, "event")}`),
        eventList(recorded, lanes),
      ),
    );
  }
}

/**
 * The events that the history lacks because there is no leader to record them.
 * @param {Cluster} cluster
 * @param {number} now
 * @returns {ServerEvent[]}
 */
function unrecorded({ Leader, Servers, Restarting }, now) {
  if (Leader) {
    return [];
  }
  /** @type {(Event: string, Node: string) => ServerEvent} */
  const event = (Event, Node) => {
    return { UnixMilliseconds: now, Event, Node, RaftID: "", Release: null, Text: "", Evidence: "" };
  };
  const absent = Servers.filter((server) => !server.Healthy);
  return [
    ...absent.filter(({ Name }) => Restarting.includes(Name)).map(({ Name }) => event("stopped", Name)),
    { ...event("outage", ""), Away: absent.map(({ Name }) => Name) },
  ];
}

/**
 * A lane in words, such as "joined, voter, release 0.7.0, restarting, voter".
 * @param {Lane} lane
 */
function laneText({ spans, marks, bootstrap }) {
  const parts = [
    ...(bootstrap ? [{ at: 0, text: "started with -bootstrap" }] : []),
    ...spans.map(({ from, state }) => ({ at: from, text: state })),
    ...marks.map(({ at, kind, text }) => ({ at, text: kind === "release" ? `release ${text}` : text })),
  ];
  return parts
    .sort((left, right) => left.at - right.at)
    .map(({ text }) => text)
    .join(", ");
}

/**
 * @param {ServerEvent[]} events
 * @param {Lane[]} lanes
 */
function eventList(events, lanes) {
  const crashes = lanes.flatMap(({ marks }) => marks.filter(({ kind }) => kind === "crash").map(({ at }) => at));
  return h(
    "ol",
    { class: "timeline" },
    events.map(({ UnixMilliseconds, Text, Evidence }, at) =>
      h(
        "li",
        null,
        exactTime(UnixMilliseconds),
        h("p", null, Text),
        Evidence ? h("p", { class: "detail" }, Evidence) : null,
        crashes.includes(at)
          ? h("p", { class: "detail" }, "It had crashed or was killed: it announced no stop.")
          : null,
      ),
    ),
  );
}
