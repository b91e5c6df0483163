/**
 * Puts the outages of a history where they happened.
 *
 * Nothing can be written without a leader. So the next leader records an outage after its own election, together with the
 * restarts and failures that it has missed.
 */

/** @typedef {import("./lanes.js").ServerEvent} ServerEvent */

/** A new leader learns from gossip within this time which servers have restarted or failed. */
const REPORT_MS_MAX = 5_000;

/**
 * The events, with each outage before everything that was recorded at its end.
 * @param {ServerEvent[]} events The oldest first.
 * @returns {ServerEvent[]}
 */
export function withOutagesInOrder(events) {
  return events.flatMap((event, at) => {
    const end = event.UnixMilliseconds;
    const isFirst = events[at - 1]?.UnixMilliseconds !== end;
    const outage = isFirst && events.find((other) => other.Event === "outage" && other.UnixMilliseconds === end);
    const own = event.Event === "outage" ? [] : [event];
    if (!outage) {
      return own;
    }
    const UnixMilliseconds = outage.SinceUnixMilliseconds ?? end;
    return [{ ...outage, UnixMilliseconds, Node: "", Away: awayUntil(end, events.slice(at)) }, ...own];
  });
}

/**
 * The servers whose first report after an outage is a return or a failure.
 * @param {number} end
 * @param {ServerEvent[]} after
 */
function awayUntil(end, after) {
  const next = after.find(({ Event, UnixMilliseconds }) => Event === "outage" && UnixMilliseconds !== end);
  const limit = Math.min(end + REPORT_MS_MAX, next?.UnixMilliseconds ?? Number.POSITIVE_INFINITY);
  const reports = after.filter(({ Release, UnixMilliseconds }) => Release !== null && UnixMilliseconds < limit);
  return reports
    .filter((report) => report === reports.find(({ Node }) => Node === report.Node) && report.Event !== "stopped")
    .map(({ Node }) => Node);
}
