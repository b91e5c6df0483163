/**
 * Draws the lanes of the servers.
 *
 * The time axis keeps the order of events, but is not linear: a bootstrap takes a second, and the next event may come a
 * month later.
 */

import { dateTime } from "../../lib/format.js";
import { h } from "../../lib/render.js";

/** @typedef {import("./lanes.js").ServerEvent} ServerEvent */
/** @typedef {import("./lanes.js").Lane} Lane */
/** @typedef {import("./lanes.js").Episode} Episode */
/** @typedef {(position: number) => number} Scale The x coordinate of a position. */
/** @typedef {{x: number, text: string, kind?: string}} Label */

/** Sizes in pixels. `overview.css` gives the names the same heights. */
const HEAD = 28;
const LANE = 46;
const BAR = 22;
const AXIS = 22;
const MARGIN = 10;
const CHARACTER = 6.6;

/** The distance between two events is measured in steps. The timeline scrolls rather than make them narrower. */
const STEP_WIDTH_MIN = 8;
const PAUSE_STEPS_MAX = 5;
/** Leaves room for the word "restarting". */
const ABSENCE_STEPS = 8;
/** Leaves room for the title "No leader". */
const OUTAGE_STEPS = 10;

const clock = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });
const day = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });

/**
 * @param {object} history
 * @param {ServerEvent[]} history.events
 * @param {Lane[]} history.lanes
 * @param {Episode[]} history.episodes
 * @param {number} history.end The time of the right edge.
 * @param {boolean} history.isStale Whether that is the last update instead of now.
 * @param {number} visibleWidth In pixels.
 */
export function drawing({ events, lanes, episodes, end, isStale }, visibleWidth) {
  const times = [...events.map((event) => event.UnixMilliseconds), end];
  const steps = stepsOf(events, lanes, times);
  const total = steps.at(-1) ?? 1;
  const step = Math.max((visibleWidth - 2 * MARGIN) / total, STEP_WIDTH_MIN);
  /** @type {Scale} */
  const x = (position) => Math.round(MARGIN + step * (steps[position] ?? 0));
  const now = x(events.length);
  const bottom = HEAD + lanes.length * LANE;

  return h(
    "svg",
    { width: now + MARGIN, height: bottom + AXIS, "aria-hidden": "true" },
    episodes.map(({ from, to, isOutage }) =>
      h("rect", {
        class: isOutage ? "episode no-leader" : "episode",
        x: x(from) - 4,
        width: x(to) - x(from) + 8,
        height: bottom,
        rx: 6,
      }),
    ),
    titles(episodes, x, now).map((label) => h("text", { class: "title", x: label.x, y: 18 }, label.text)),
    axis(events, x, bottom, isStale ? "last update" : "now"),
    lanes.map((lane, row) =>
      h("g", { key: lane.name, transform: `translate(0 ${HEAD + row * LANE})` }, laneParts(lane, events, x)),
    ),
    h("line", { class: "now", x1: now, x2: now, y1: HEAD - 6, y2: bottom }),
    isStale ? null : h("circle", { class: "pulse", cx: now, cy: HEAD - 8, r: 4 }),
  );
}

/**
 * The titles that have room. Those of outages come first.
 * @param {Episode[]} episodes
 * @param {Scale} x
 * @param {number} end
 */
function titles(episodes, x, end) {
  const label = (/** @type {Episode} */ { from, title }) => ({
    x: Math.min(x(from) + 2, end - textWidth(title)),
    text: title,
  });
  const outages = withoutOverlap(episodes.filter(({ isOutage }) => isOutage).map(label));
  const isFree = (/** @type {Label} */ title) =>
    outages.every((outage) => withoutOverlap([title, outage].sort((left, right) => left.x - right.x)).length === 2);
  return [
    ...outages,
    ...withoutOverlap(
      episodes
        .filter(({ isOutage }) => !isOutage)
        .map(label)
        .filter(isFree),
    ),
  ];
}

/**
 * The distance of each event, and of now, from the first event.
 * @param {ServerEvent[]} events
 * @param {Lane[]} lanes
 * @param {number[]} times
 */
function stepsOf(events, lanes, times) {
  const spans = lanes.flatMap((lane) => lane.spans);
  const absences = spans.filter(({ state }) => state === "restarting" || state === "down");
  const changes = new Set(spans.flatMap(({ from, to }) => [from, to]));
  const steps = [0];
  for (const at of events.keys()) {
    const seconds = Math.max(0, (times[at + 1] ?? 0) - (times[at] ?? 0)) / 1_000;
    const pause = Math.log2(1 + seconds);
    // The last distance keeps growing, so that the picture moves.
    const isLast = at === events.length - 1;
    let distance = isLast ? 2 + pause : Math.min(pause, PAUSE_STEPS_MAX) + (changes.has(at) ? 1.5 : 0);
    if (absences.some(({ from }) => from === at)) {
      distance = Math.max(distance, ABSENCE_STEPS);
    }
    if (events[at]?.Event === "outage") {
      distance = Math.max(distance, OUTAGE_STEPS);
    }
    steps.push((steps[at] ?? 0) + distance);
  }
  return steps;
}

/**
 * @param {Lane} lane
 * @param {ServerEvent[]} events
 * @param {Scale} x
 */
function laneParts({ spans, marks, bootstrap }, events, x) {
  /** @type {Label[]} */
  const notes = marks.map(({ at, kind, text }) => ({ x: x(at), text, kind }));
  if (bootstrap) {
    notes.unshift({ x: x(0), text: "-bootstrap", kind: "flag" });
  }
  return [
    spans.map(({ state, from, to }) => {
      const width = Math.max(x(to) - x(from) - 1, 1);
      const since = hasUnknownStart(events[from]) ? "from before" : "from";
      return h(
        "g",
        { class: `span ${state}` },
        h("title", null, `${state} ${since} ${dateTime(events[from]?.UnixMilliseconds ?? 0)}`),
        h("rect", { x: x(from), width, height: BAR, rx: 3 }),
        textWidth(state) + 4 <= width ? h("text", { x: x(from) + 6, y: 15 }, state) : null,
      );
    }),
    bootstrap ? h("rect", { class: "flag", x: x(0), y: BAR + 1, width: x(bootstrap.to) - x(0) - 1, height: 3 }) : null,
    marks
      .filter(({ kind }) => kind !== "release")
      .map(({ at, kind }) => h("path", { class: `mark ${kind}`, d: `M${x(at)} ${BAR - 6}l6 6-6 6-6-6z` })),
    sideBySide(notes, x(events.length)).map((note) =>
      h("text", { class: `note ${note.kind}`, x: note.x, y: BAR + 16 }, note.text),
    ),
  ];
}

/**
 * The times of those events that have room for one, and the name of the right edge.
 * @param {ServerEvent[]} events
 * @param {Scale} x
 * @param {number} y
 * @param {string} edge
 */
function axis(events, x, y, edge) {
  const now = x(events.length);
  const today = day.format(Date.now());
  const text = (/** @type {number} */ time) =>
    day.format(time) === today ? clock.format(time) : `${day.format(time)} ${clock.format(time)}`;
  const labels = events.flatMap((event, at) =>
    hasUnknownStart(event) ? [] : { x: x(at), text: text(event.UnixMilliseconds) },
  );
  const distinct = labels.filter((label, at) => label.text !== labels[at - 1]?.text);
  const shown = withoutOverlap(distinct).filter((label) => label.x + textWidth(`${label.text} ${edge} `) < now);
  return h(
    "g",
    { class: "axis" },
    shown.map((label) => [
      h("line", { x1: label.x, x2: label.x, y1: y, y2: y + 5 }),
      h("text", { x: label.x, y: y + 17 }, label.text),
    ]),
    h("text", { x: now + 4, y: y + 17, "text-anchor": "end" }, edge),
  );
}

/**
 * Leaves out each label that would touch the one before it.
 * @param {Label[]} labels From left to right.
 */
function withoutOverlap(labels) {
  let free = Number.NEGATIVE_INFINITY;
  return labels.filter((label) => {
    const fits = label.x >= free;
    if (fits) {
      free = label.x + textWidth(label.text) + 12;
    }
    return fits;
  });
}

/**
 * Moves labels apart, so that none touches another or reaches beyond `end`.
 * @param {Label[]} labels From left to right.
 * @param {number} end
 */
function sideBySide(labels, end) {
  const moved = labels.map((label) => ({ ...label }));
  let free = 0;
  for (const label of moved) {
    label.x = Math.max(label.x, free);
    free = label.x + textWidth(label.text) + 8;
  }
  let limit = end;
  for (const label of moved.toReversed()) {
    label.x = Math.min(label.x, limit - textWidth(label.text));
    limit = label.x - 6;
  }
  return moved;
}

/** @param {ServerEvent | undefined} event */
function hasUnknownStart(event) {
  return event?.Event === "outage" && event.SinceUnixMilliseconds === undefined;
}

/** @param {string} text */
function textWidth(text) {
  return text.length * CHARACTER;
}
