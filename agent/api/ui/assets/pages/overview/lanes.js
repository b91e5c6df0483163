/**
 * Turns the events of the servers into a lane for each server, and finds bootstraps and rollouts among them.
 *
 * Positions are indexes into the events. The length of the list stands for now.
 */

/**
 * @typedef {object} ServerEvent
 * @property {number} UnixMilliseconds
 * @property {string} Event
 * @property {string} Node
 * @property {string} RaftID
 * @property {string | null} Release
 * @property {string} Text
 * @property {string} Evidence
 * @property {number} [SinceUnixMilliseconds] The start of an `outage`, if it is known.
 * @property {string[]} [Away] The servers that were missing in an `outage`. Added by `outages.js`.
 */

/** @typedef {"joined" | "voter" | "leader" | "restarting" | "down"} State */
/** @typedef {{from: number, to: number}} Range */
/** @typedef {Range & {state: State}} Span */
/** @typedef {{at: number, kind: "release" | "repaired" | "crash", text: string}} Mark */
/** @typedef {{name: string, spans: Span[], marks: Mark[], bootstrap?: Range}} Lane */
/** @typedef {Range & {title: string, isOutage?: boolean}} Episode */
/** @typedef {Range & {node: string, upgrade?: string}} Restart */

/** Longest pause between two restarts of one rollout. */
const ROLLOUT_PAUSE_MAX_MS = 10 * 60_000;

/** The state of a server after an event. Only voters have events about their processes. @type {Record<string, State>} */
const STATE_AFTER = {
  bootstrapped: "voter",
  formed: "voter",
  joined: "joined",
  voter: "voter",
  running: "voter",
  stopped: "restarting",
  failed: "down",
};

/**
 * The lanes, sorted by name.
 * @param {ServerEvent[]} events The oldest first.
 * @param {string[]} restarting The servers that are restarting now.
 * @returns {Lane[]}
 */
export function lanesOf(events, restarting) {
  const names = [...new Set(events.map((event) => event.Node))].filter(Boolean);
  return names.sort(new Intl.Collator("en", { numeric: true }).compare).map((name) => ({
    name,
    spans: spansOf(events, name, restarting.includes(name)),
    marks: marksOf(events, name),
    bootstrap: events[0]?.Event === "bootstrapped" && events[0].Node === name ? flagRange(events) : undefined,
  }));
}

/**
 * The bootstrap, the rollouts and the outages, each kind the oldest first.
 * @param {ServerEvent[]} events
 * @returns {Episode[]}
 */
export function episodesOf(events) {
  /** @type {Restart[][]} */
  const rollouts = [];
  for (const restart of restartsOf(events)) {
    const rollout = rollouts.at(-1);
    if (rollout && continues(events, rollout, restart)) {
      rollout.push(restart);
    } else {
      rollouts.push([restart]);
    }
  }
  const bootstrap = bootstrapOf(events);
  return [
    ...(bootstrap ? [bootstrap] : []),
    ...rollouts.filter((rollout) => rollout.length > 1).map(rolloutEpisode),
    ...events.flatMap(({ Event }, at) =>
      Event === "outage" ? { title: "No leader", from: at, to: at + 1, isOutage: true } : [],
    ),
  ];
}

/**
 * @param {ServerEvent[]} events
 * @param {string} name
 * @param {boolean} isRestarting
 */
function spansOf(events, name, isRestarting) {
  /** @type {Span[]} */
  const spans = [];
  /** @type {State | undefined} */
  let own;
  let raftId = "";
  let leads = false;
  for (const [at, { Event, Node, RaftID, Away }] of events.entries()) {
    if (Event === "leader" || Event === "bootstrapped") {
      leads = Node === name;
    }
    if (Away?.includes(name) && own !== "restarting") {
      own = "down";
    } else if (Node === name && STATE_AFTER[Event]) {
      own = STATE_AFTER[Event];
      raftId = RaftID;
    } else if (Node === name && RaftID === raftId && (Event === "left" || Event === "removed")) {
      // After a repair, the old Raft ID may be removed when the new one has already joined.
      const returns = isRestarting || rejoinOf(events, name, at) >= 0;
      own = at === flagLeave(events) && returns ? "restarting" : undefined;
    }

    const state = own === "voter" && leads && Event !== "outage" ? "leader" : own;
    const last = spans.at(-1);
    if (last && last.to === at && last.state === state) {
      last.to = at + 1;
    } else if (state) {
      spans.push({ state, from: at, to: at + 1 });
    }
  }
  return spans;
}

/**
 * @param {ServerEvent[]} events
 * @param {string} name
 */
function marksOf(events, name) {
  /** @type {Mark[]} */
  const marks = [];
  let release = "";
  for (const [at, { Event, Node, Release }] of events.entries()) {
    if (Node !== name) {
      continue;
    }
    if (Event === "repaired") {
      marks.push({ at, kind: "repaired", text: "repaired" });
    }
    const before = previousRun(events, at);
    if (Event === "running" && before?.Event === "running" && before.Release === Release) {
      marks.push({ at, kind: "crash", text: "crash" });
    }
    if (Release && Release !== release) {
      marks.push({ at, kind: "release", text: Release });
      release = Release;
    }
  }
  return marks;
}

/**
 * The event about the same server's process before a position, unless the server has joined in between. Two events
 * `running` in a row mean that the server announced no stop, and was away too briefly for gossip to notice.
 * @param {ServerEvent[]} events
 * @param {number} at
 */
function previousRun(events, at) {
  const name = events[at]?.Node ?? "";
  const before = events.slice(0, at).filter(({ Node, Away }) => Node === name || Away?.includes(name));
  const last = before.findLast(({ Event, Release }) => Release !== null || ["joined", "outage"].includes(Event));
  return last?.Event === "joined" ? undefined : last;
}

/**
 * The time in which the first server ran with `-bootstrap`.
 * @param {ServerEvent[]} events
 * @returns {Range}
 */
function flagRange(events) {
  const ends = [flagLeave(events), events.findIndex((event) => event.Event === "bootstrap-ended")];
  return { from: 0, to: Math.min(events.length, ...ends.filter((at) => at >= 0)) };
}

/**
 * The position at which the first server left with `-bootstrap`, or -1.
 * @param {ServerEvent[]} events
 */
function flagLeave(events) {
  const [first] = events;
  const at = events.findIndex(
    ({ Event, Node }) => Node === first?.Node && ["left", "removed", "bootstrap-ended"].includes(Event),
  );
  return first?.Event === "bootstrapped" && events[at]?.Event !== "bootstrap-ended" ? at : -1;
}

/**
 * The position at which a server joined again, or -1.
 * @param {ServerEvent[]} events
 * @param {string} name
 * @param {number} after
 */
function rejoinOf(events, name, after) {
  return events.findIndex(({ Event, Node }, at) => at > after && Node === name && Event === "joined");
}

/**
 * @param {ServerEvent[]} events
 * @returns {Episode | undefined}
 */
function bootstrapOf(events) {
  const [first] = events;
  if (first?.Event === "formed") {
    const elected = events.findIndex((event) => !["formed", "voter"].includes(event.Event));
    return { title: "Bootstrap", from: 0, to: elected < 0 ? events.length : elected };
  }
  if (first?.Event !== "bootstrapped" || events.every((event) => !event.Node || event.Node === first.Node)) {
    return undefined;
  }
  const ended = events.findIndex((event) => event.Event === "bootstrap-ended");
  const left = flagLeave(events);
  const votesAgain = events.findIndex(({ Event, Node }, at) => at > left && Node === first.Node && Event === "voter");
  const to = ended < 0 ? events.length : Math.max(ended, left < 0 ? -1 : votesAgain);
  return { title: "Manual bootstrap", from: 0, to };
}

/**
 * The graceful restarts, in the order of their stops.
 * @param {ServerEvent[]} events
 * @returns {Restart[]}
 */
function restartsOf(events) {
  return events.flatMap((event, from) => {
    const before = previousRun(events, from);
    // A change of the release shows a restart even if no stop was recorded.
    if (event.Event === "running" && before?.Event === "running" && before.Release !== event.Release) {
      return [{ node: event.Node, from, to: from, upgrade: event.Release || undefined }];
    }
    if (event.Event !== "stopped") {
      return [];
    }
    const to = events.findIndex(({ Event, Node }, at) => at > from && Node === event.Node && Event === "running");
    const release = events[to]?.Release;
    const upgrade = release && release !== event.Release ? release : undefined;
    return [{ node: event.Node, from, to: to < 0 ? events.length : to, upgrade }];
  });
}

/**
 * Whether a restart is the next one of a rollout: of another server, and soon after the last one has ended.
 * @param {ServerEvent[]} events
 * @param {Restart[]} rollout
 * @param {Restart} restart
 */
function continues(events, rollout, restart) {
  const end = rollout.at(-1)?.to ?? 0;
  const pause = (events[restart.from]?.UnixMilliseconds ?? 0) - (events[end]?.UnixMilliseconds ?? 0);
  return end < restart.from && pause <= ROLLOUT_PAUSE_MAX_MS && rollout.every(({ node }) => node !== restart.node);
}

/**
 * @param {Restart[]} rollout
 * @returns {Episode}
 */
function rolloutEpisode(rollout) {
  const upgrade = rollout.findLast((restart) => restart.upgrade)?.upgrade;
  return {
    title: upgrade ? `Rollout of ${upgrade}` : "Rolling restart",
    from: rollout[0]?.from ?? 0,
    to: rollout.at(-1)?.to ?? 0,
  };
}
