import assert from "node:assert/strict";
import { test } from "node:test";
import { episodesOf, lanesOf } from "../assets/pages/overview/lanes.js";
import { withOutagesInOrder } from "../assets/pages/overview/outages.js";

const BOOTSTRAP = `bootstrapped a, running a 1.0, joined b, voter b, running b 1.0, leader b,
  left a, bootstrap-ended a, joined a, voter a, running a 1.0`;

/**
 * Events that are a second apart, unless `&` joins them.
 * @param {string} script Such as `stopped a 1.0, removed b#2`, with the release and the Raft ID.
 */
function eventsOf(script) {
  const lines = script.split(",").flatMap((batch, at) => batch.split("&").map((line) => ({ line, at })));
  return lines.map(({ line, at }) => {
    const [Event = "", server = "", Release = null] = line.trim().split(" ");
    const [Node = "", RaftID = "1"] = server.split("#");
    return { UnixMilliseconds: at * 1_000, Event, Node, RaftID, Release, Text: line, Evidence: "" };
  });
}

/**
 * The states of each lane.
 * @param {string} script
 * @param {string[]} [restarting]
 */
function states(script, restarting = []) {
  return lanesOf(eventsOf(script), restarting).map(({ spans }) => spans.map(({ state }) => state).join(" "));
}

/** @param {string} script What happens after the bootstrap. */
function rollouts(script) {
  return episodesOf(eventsOf(`${BOOTSTRAP}, ${script}`))
    .slice(1)
    .map(({ title }) => title);
}

test("the manual bootstrap lasts until the first server votes again", () => {
  assert.deepEqual(states(BOOTSTRAP), ["leader voter restarting joined voter", "joined voter leader"]);
  assert.deepEqual(episodesOf(eventsOf(BOOTSTRAP)), [{ title: "Manual bootstrap", from: 0, to: 9 }]);
  assert.deepEqual(lanesOf(eventsOf(BOOTSTRAP), [])[0]?.bootstrap, { from: 0, to: 6 });
  assert.deepEqual(lanesOf(eventsOf(BOOTSTRAP), [])[0]?.marks, [{ at: 1, kind: "release", text: "1.0" }]);
});

test("a server that has left is restarting only if it is expected back", () => {
  const left = "bootstrapped a, joined b, voter b, leader b, left a";
  assert.equal(states(left, ["a"])[0], "leader voter restarting");
  assert.equal(states(left)[0], "leader voter");
});

test("a repaired server keeps its lane when its old Raft ID is removed", () => {
  const events = eventsOf("formed a, voter b, failed b 1.0, joined b#2, removed b, voter b#2, repaired b#2");
  const lane = lanesOf(events, [])[1];
  assert.deepEqual(lane?.spans.at(-2), { state: "joined", from: 3, to: 5 });
  assert.deepEqual(lane?.marks.at(-1), { at: 6, kind: "repaired", text: "repaired" });
});

test("a rollout restarts different servers, one after the other", () => {
  assert.deepEqual(rollouts("stopped a 1.0, running a 1.0, stopped b 1.0"), ["Rolling restart"]);
  assert.deepEqual(rollouts("stopped a 1.0, running a 1.1, stopped b 1.0, running b 1.1"), ["Rollout of 1.1"]);
  assert.deepEqual(rollouts("running a 1.1, running b 1.1"), ["Rollout of 1.1"]);
  assert.deepEqual(rollouts("stopped a 1.0, running a 1.0, stopped a 1.0, running a 1.0"), []);
  assert.deepEqual(rollouts("stopped a 1.0, stopped b 1.0, running a 1.0, running b 1.0"), []);
  assert.deepEqual(rollouts("failed a 1.0, running a 1.0, failed b 1.0, running b 1.0"), []);
});

const THREE = "formed a & voter b & voter c & leader a & running a 1.0 & running b 1.0 & running c 1.0";

test("during an outage nobody leads, and the missing servers are down", () => {
  const recorded = eventsOf(`${THREE}, leader b & outage b & running c 1.0, failed a 1.0, stopped b 1.0`);
  const events = withOutagesInOrder(recorded);
  const lanes = lanesOf(events, []).map(({ spans }) => spans.map(({ state }) => state).join(" "));
  assert.deepEqual(lanes, ["voter leader down", "voter leader restarting", "voter down voter"]);
  assert.deepEqual(episodesOf(events).at(-1), { title: "No leader", from: 7, to: 8, isOutage: true });
});

test("a leader that outlasts an outage leads again after it", () => {
  const recorded = eventsOf(`${THREE}, outage a & running b 1.0, outage a & running a 1.0`);
  const [lane] = lanesOf(withOutagesInOrder(recorded), []);
  assert.equal(lane?.spans.map(({ state }) => state).join(" "), "voter leader voter leader down leader");
});

test("only a restart without an announced stop is marked as a crash", () => {
  const crashes = (/** @type {string} */ script) =>
    lanesOf(withOutagesInOrder(eventsOf(`${THREE}, ${script}`)), []).flatMap(({ name, marks }) =>
      marks.filter(({ kind }) => kind === "crash").map(() => name),
    );
  assert.deepEqual(crashes("running b 1.0"), ["b"]);
  assert.deepEqual(crashes("stopped b 1.0, running b 1.0"), []);
  // Without a leader, a stop cannot be recorded.
  assert.deepEqual(crashes("outage a & running a 1.0 & running b 1.0, running c 1.0"), []);
});
