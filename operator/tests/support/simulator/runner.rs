//! Runs operators round by round on a Kubernetes in memory, keeps a log, and checks what must hold in every simulation.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::jiff::Timestamp;

use super::copies::{Before, Copies};
use crate::fake_kube::{FakeKube, Operator, Reconciled};
use crate::support::cluster::ended;

/// Number of write requests at the end of a log.
const LOGGED_WRITES: usize = 25;

pub(crate) struct Runner {
    platform: FakeKube,
    /// While a request of one operator is parked, the other one takes over.
    operators: [Operator; 2],
    start: Timestamp,
    lines: Vec<String>,
    /// The last line about each subject, without digits.
    told: BTreeMap<&'static str, String>,
    counts: Counts,
    copies: Option<Copies>,
}

/// How often each kind of event has happened.
#[derive(Clone, Default)]
pub(crate) struct Counts(BTreeMap<String, usize>);

impl Counts {
    pub(crate) fn kinds(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(super) fn add_all(&mut self, other: &Counts) {
        for (kind, times) in &other.0 {
            *self.0.entry(kind.clone()).or_default() += times;
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.0.iter().map(|(kind, times)| format!("{times} {kind}"));
        f.write_str(&all.collect::<Vec<_>>().join(", "))
    }
}

impl Runner {
    pub(crate) fn new(platform: &FakeKube) -> Self {
        let start = platform.world().now;
        Runner {
            platform: platform.clone(),
            operators: [platform.operator(), platform.operator()],
            start,
            lines: Vec::new(),
            told: BTreeMap::new(),
            counts: Counts::default(),
            copies: None,
        }
    }

    /// Checks rule 30 in every further round. Scripted tests do without, because they destroy data on purpose.
    pub(crate) fn check_copies(&mut self) {
        self.copies = Some(Copies::default());
    }

    /// The operator that [`Runner::round`] runs.
    pub(crate) fn operator(&self) -> &Operator {
        &self.operators[0]
    }

    pub(crate) fn restart_operator(&mut self) {
        self.operators[0] = self.platform.operator();
    }

    /// One reconcile, and one turn of everything else. An operator that ends is started again.
    pub(crate) async fn round(&mut self) -> Reconciled {
        self.round_of(0).await
    }

    /// A round of the first or the second operator.
    pub(crate) async fn round_of(&mut self, active: usize) -> Reconciled {
        let before = Before::of(&self.platform.world());
        let [operator, other] = [active, 1 - active].map(|index| &self.operators[index]);
        let reconciled = self.platform.round_beside(operator, other).await;
        self.count("reconciles");
        self.note_change(["A", "B"][active], &format!("{reconciled:?}"));

        if let Some(copies) = &mut self.copies {
            let events = copies.check(&before, &self.platform.world(), &reconciled);
            events.into_iter().for_each(|event| self.count(event));
        }
        if reconciled == Reconciled::Died {
            self.operators[active] = self.platform.operator();
        }
        reconciled
    }

    /// Asserts that one cluster with this many servers is ready, and has every acknowledged write.
    pub(crate) fn check_end(&self, servers: usize) {
        ended(&self.platform, servers, "the end");

        let world = self.platform.world();
        assert_eq!(world.cluster()["status"]["phase"], "Running");
        assert!(
            world.agents.lost().is_empty(),
            "an acknowledged write was lost"
        );
        assert!(
            !world.agents.has_lost_address(),
            "Ready with a lost address"
        );
        let majority = u32::try_from(servers / 2 + 1).unwrap();
        assert_eq!(world.agents.min_quorum(), majority, "autopilot's MinQuorum");
    }

    /// Seconds since the start, or since [`Runner::reset_seconds`].
    pub(crate) fn seconds(&self) -> i64 {
        let now = self.platform.world().now;
        now.duration_since(self.start).as_secs()
    }

    pub(crate) fn reset_seconds(&mut self) {
        self.start = self.platform.world().now;
    }

    /// Adds an event to the log.
    pub(crate) fn note(&mut self, event: &str) {
        self.lines.push(format!("{:4} s  {event}", self.seconds()));
    }

    /// Logs the state of a subject, unless only digits have changed. True if it was logged.
    pub(crate) fn note_change(&mut self, subject: &'static str, state: &str) -> bool {
        let words = state.replace(|c: char| c.is_ascii_digit(), "");
        let has_changed = self.told.get(subject) != Some(&words);
        if has_changed {
            self.note(&format!("  {subject}: {state}"));
            self.told.insert(subject, words);
        }
        has_changed
    }

    pub(crate) fn count(&mut self, kind: &str) {
        *self.counts.0.entry(kind.to_owned()).or_default() += 1;
    }

    pub(super) fn counts(&self) -> &Counts {
        &self.counts
    }

    /// The log and the last state, to print for a failure.
    pub(crate) fn log(&self) -> String {
        let seconds = self.seconds();
        let world = self.platform.world();
        let writes = &world.writes[world.writes.len().saturating_sub(LOGGED_WRITES)..];
        format!(
            "{}\n{seconds:4} s  Stalled: {}\nlast writes: {writes:?}",
            self.lines.join("\n"),
            world.condition("Stalled")
        )
    }
}
