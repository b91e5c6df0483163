//! Runs an operator through minutes of simulated time in few rounds, and records when each server is updated.

use std::collections::BTreeMap;

use operator::plan::Step;
use serde_json::Value;

use super::simulator::Runner;
use crate::fake_kube::{FakeKube, Reconciled, World};

/// The shortest trial of the first server.
const TRIAL_SECONDS_MIN: i64 = 15;

/// The longest pause between two rounds of an idle operator.
const PAUSE_SECONDS_MAX: usize = 48;

pub(crate) struct Timeline {
    platform: FakeKube,
    pub(crate) runner: Runner,
    last: Option<Reconciled>,
    /// The number of consecutive rounds with the same result (ignoring digits), and that result.
    idle: (usize, String),
    /// The settings of the servers that have not had their turn.
    unchanged: BTreeMap<String, [Value; 3]>,
    /// The second at which each server got its new settings, in order.
    pub(crate) turns: Vec<i64>,
}

/// The parts of a server that a restart, a resize and a reload change. None while the pod has no agent.
fn settings<'a>(world: &'a World, server: &str) -> Option<[&'a Value; 3]> {
    let pod = world.get("pods", server)?;
    Some([
        &pod["metadata"]["labels"]["consulcluster.dev/revision"],
        &pod["spec"]["containers"][0]["resources"],
        &world.loaded_files(pod)?["agent.json"],
    ])
}

impl Timeline {
    pub(crate) fn new(platform: &FakeKube) -> Self {
        let runner = Runner::new(platform);
        let world = platform.world();
        let servers =
            (0..world.agents.desired.servers).map(|ordinal| format!("demo-server-{ordinal}"));
        let unchanged = servers.filter_map(|server| {
            Some((server.clone(), settings(&world, &server)?.map(Value::clone)))
        });
        Timeline {
            platform: platform.clone(),
            runner,
            last: None,
            idle: (0, String::new()),
            unchanged: unchanged.collect(),
            turns: Vec::new(),
        }
    }

    /// Time since the start.
    pub(crate) fn seconds(&self) -> i64 {
        self.runner.seconds()
    }

    /// The step of the last round.
    pub(crate) fn step(&self) -> Option<&Step> {
        match &self.last {
            Some(Reconciled::Step(step)) => Some(step),
            _ => None,
        }
    }

    /// Adds an event to the story. The next round follows without a pause.
    pub(crate) fn note(&mut self, event: &str) {
        self.runner.note(event);
        self.idle.0 = 0;
    }

    /// The log of the run, to print for a failed test.
    pub(crate) fn story(&self) -> String {
        self.runner.log()
    }

    pub(crate) async fn round(&mut self) {
        let reconciled = self.runner.round().await;
        self.record_turns();

        let kind = format!("{reconciled:?}").replace(|c: char| c.is_ascii_digit(), "");
        if kind == self.idle.1 {
            self.idle.0 += 1;
        } else {
            self.idle = (0, kind);
        }
        self.last = Some(reconciled);
    }

    /// Lets time pass without a reconcile.
    pub(crate) fn skip(&mut self, seconds: usize) {
        for _ in 0..seconds {
            self.platform.world().turn();
            self.record_turns();
        }
    }

    /// Skips time, and skips more with each round that repeats its step.
    pub(crate) fn skip_if_idle(&mut self) {
        self.skip(self.idle.0.pow(2).min(PAUSE_SECONDS_MAX));
    }

    /// Runs at least one round, and further ones until the condition holds.
    pub(crate) async fn until(
        &mut self,
        what: &str,
        seconds_max: i64,
        holds: impl Fn(&World) -> bool,
    ) {
        self.note(&format!("waiting for {what}"));
        let deadline = self.seconds() + seconds_max;
        loop {
            self.round().await;
            if holds(&self.platform.world()) {
                return;
            }
            assert!(
                self.seconds() < deadline,
                "not in {seconds_max} s: {what}\n{}",
                self.story()
            );
            self.skip_if_idle();
        }
    }

    /// Runs rounds for that long. The condition must hold after each one.
    pub(crate) async fn during(
        &mut self,
        what: &str,
        seconds: i64,
        holds: impl Fn(&World) -> bool,
    ) {
        let end = self.seconds() + seconds;
        while self.seconds() < end {
            self.skip_if_idle();
            self.round().await;
            let is_kept = holds(&self.platform.world());
            assert!(is_kept, "not for {seconds} s: {what}\n{}", self.story());
        }
    }

    /// Asserts that each server had its full trial time before the next server was updated.
    pub(crate) fn assert_distance(&self, min_ready_seconds: i64) {
        let mut distance = min_ready_seconds.max(TRIAL_SECONDS_MIN);
        for pair in self.turns.windows(2) {
            assert!(
                pair[1] - pair[0] >= distance,
                "turns are less than {distance} s apart: {:?}",
                self.turns
            );
            distance = min_ready_seconds;
        }
    }

    fn record_turns(&mut self) {
        let now = self.seconds();
        let world = self.platform.world();
        self.unchanged.retain(|server, before| {
            let is_same = settings(&world, server).is_none_or(|found| found == before.each_ref());
            if !is_same {
                self.turns.push(now);
            }
            is_same
        });
    }
}
