use serde_json::{Value, json};

use super::*;
use crate::observe::{Agent, Answers, Process, Running};

/// An operator that reconciles at given minutes.
struct Operator {
    progress: Progress,
    observed: Observed,
}

impl Operator {
    fn new() -> Self {
        Operator::with(&json!({}), &Value::Null)
    }

    fn with(spec: &Value, status: &Value) -> Self {
        let cluster = json!({"metadata": {"generation": 2}, "spec": spec, "status": status});
        Operator {
            progress: Progress::new(&serde_json::from_value(cluster).unwrap()),
            observed: Observed::default(),
        }
    }

    fn record(&mut self, minute: u32, step: &Step, outcome: Outcome) -> Report {
        self.progress
            .record(step, outcome, &self.observed, at(minute))
    }

    /// The reason of the stall that is reported for a step whose requests succeed.
    fn reason(&mut self, minute: u32, step: &Step) -> Option<&'static str> {
        reason(&self.record(minute, step, Outcome::Applied))
    }
}

fn at(minute: u32) -> Timestamp {
    after(Timestamp::UNIX_EPOCH, MINUTE * minute)
}

fn reason(report: &Report) -> Option<&'static str> {
    match &report.step {
        Step::Stalled(stall) => Some(stall.reason()),
        _ => None,
    }
}

fn pending(agent: &str, error: &str) -> Step {
    Step::blocked(Stall::Stuck {
        agent: agent.to_owned(),
        error: error.to_owned(),
    })
}

fn restart(server: &str) -> Step {
    Step::ReplaceServer {
        server: server.to_owned(),
    }
}

fn failed() -> Outcome {
    Outcome::Failed(Stall::request_failed(&restart("a"), "denied".to_owned()))
}

#[test]
fn the_deadline_for_a_down_agent_is_not_reset_when_the_cause_changes() {
    let mut operator = Operator::new();
    let silent = Step::Wait(Waiting::Answer("a".to_owned()));
    for (minute, step) in [
        (0, silent),
        (1, pending("a", "no node")),
        (9, pending("a", "no image")),
    ] {
        let report = operator.record(minute, &step, Outcome::Applied);
        assert_eq!((report.step, report.deadline), (step, Some(at(10))));
    }

    assert_eq!(
        operator.reason(10, &pending("a", "no image")),
        Some("Stuck")
    );
    assert_eq!(operator.reason(11, &pending("a", "no node")), Some("Stuck"));
}

#[test]
fn each_outage_of_each_agent_has_its_own_deadline() {
    let mut operator = Operator::new();
    assert_eq!(operator.reason(0, &pending("a", "")), None);
    assert_eq!(operator.reason(6, &pending("b", "")), None);

    let working = Agent {
        process: Process::Running(Running {
            uptime_seconds: 300.0,
            ..Running::default()
        }),
        answers: Some(Answers::default()),
        ..Agent::default()
    };
    operator.observed.servers.insert("a".to_owned(), working);
    assert_eq!(operator.reason(12, &pending("b", "")), None);

    operator.observed.servers.clear();
    assert_eq!(operator.reason(12, &pending("a", "")), None);
    assert_eq!(operator.reason(21, &pending("a", "")), None);
    assert_eq!(operator.reason(22, &pending("a", "")), Some("Stuck"));
}

#[test]
fn a_short_progress_deadline_does_not_shorten_the_wait_for_a_leader() {
    let spec = json!({"updatePolicy": {"progressDeadlineSeconds": 60}});
    for (step, expected) in [
        (pending("a", ""), Some("Stuck")),
        (Step::Wait(Waiting::Leader), None),
    ] {
        let mut operator = Operator::with(&spec, &Value::Null);
        assert_eq!(operator.reason(0, &step), None);
        assert_eq!(operator.reason(1, &step), expected);
    }
}

#[test]
fn waiting_past_the_deadline_stalls_the_cluster_unless_it_is_paused() {
    let mut operator = Operator::new();
    let agent = Agent {
        silence: "no response within 3 s".to_owned(),
        ..Agent::default()
    };
    operator.observed.servers.insert("a".to_owned(), agent);

    let silent = Step::Wait(Waiting::Answer("a".to_owned()));
    assert_eq!(operator.reason(0, &silent), None);
    let text = operator
        .record(10, &silent, Outcome::Applied)
        .step
        .to_string();
    let expected = "for more than 10 min, a does not respond yet: no response within 3 s; inspect";
    assert!(text.contains(expected), "{text}");

    let paused = Step::Wait(Waiting::Paused);
    assert_eq!(operator.reason(10, &paused), None);
    assert_eq!(operator.reason(10_000, &paused), None);
}

#[test]
fn repeating_a_step_does_not_count_as_progress() {
    let mut operator = Operator::new();
    let wait = Step::Wait(Waiting::Leader);
    for round in 0..10 {
        assert_eq!(operator.reason(2 * round, &restart("a")), None);
        assert_eq!(operator.reason(2 * round + 1, &wait), None);
    }
    assert_eq!(operator.reason(20, &restart("a")), Some("Overdue"));

    assert_eq!(operator.reason(21, &restart("b")), None);
    assert_eq!(operator.reason(22, &wait), None);
}

#[test]
fn failing_requests_become_a_stall_only_after_the_deadline() {
    let mut operator = Operator::new();
    let step = restart("a");
    assert_eq!(operator.record(0, &step, failed()).deadline, Some(at(10)));
    assert_eq!(operator.record(9, &step, failed()).deadline, Some(at(10)));
    for outcome in [failed(), Outcome::Interrupted] {
        assert_eq!(
            reason(&operator.record(10, &step, outcome)),
            Some("Refused")
        );
    }

    assert_eq!(operator.reason(11, &step), None);
    assert_eq!(operator.record(12, &step, failed()).deadline, Some(at(22)));
}

#[test]
fn overdue_cluster_is_reported_as_stuck_even_if_a_request_fails() {
    let mut operator = Operator::new();
    let step = pending("a", "");
    assert_eq!(operator.reason(0, &step), None);
    assert_eq!(reason(&operator.record(10, &step, failed())), Some("Stuck"));
}

#[test]
fn a_stall_survives_an_operator_restart_if_generation_and_reason_are_unchanged() {
    let restarted = |reason: &str, generation: i64| {
        let stalled = json!({
            "type": "Stalled", "status": "True", "reason": reason, "message": "",
            "observedGeneration": generation, "lastTransitionTime": "1970-01-01T00:00:00Z",
        });
        Operator::with(&json!({}), &json!({"conditions": [stalled]}))
    };
    let step = pending("a", "");

    let mut operator = restarted("Stuck", 2);
    assert_eq!(operator.reason(0, &step), Some("Stuck"));
    assert_eq!(operator.reason(1, &step), Some("Stuck"));
    assert_eq!(operator.reason(2, &pending("b", "")), None);

    let report = restarted("Refused", 2).record(0, &step, failed());
    assert_eq!(reason(&report), Some("Refused"));

    assert_eq!(restarted("Stuck", 1).reason(0, &step), None);
    assert_eq!(restarted("RolledBack", 2).reason(0, &step), None);
}

#[test]
fn daemon_set_is_not_overdue_while_its_number_of_ready_pods_grows() {
    let mut operator = Operator::new();
    for (minute, desired, ready) in [(0, 0, 0), (1, 9, 0), (9, 9, 3), (18, 9, 6)] {
        let step = Step::Wait(Waiting::DaemonSet {
            text: String::new(),
            desired,
            updated: desired,
            ready,
        });
        assert_eq!(operator.reason(minute, &step), None, "{minute}");
    }
}

#[test]
fn daemon_set_progress_resets_the_deadline_but_a_crash_loop_does_not() {
    let mut operator = Operator::new();
    for (minute, updated, ready, expected) in [
        (0, 9, 9, None),
        (9, 1, 7, None),
        (18, 2, 7, None),
        (27, 2, 8, None),
        // A crash loop.
        (30, 2, 7, None),
        (36, 2, 8, None),
        (37, 2, 7, Some("Overdue")),
        (38, 2, 9, None),
    ] {
        let step = Step::Wait(Waiting::DaemonSet {
            text: String::new(),
            desired: 9,
            updated,
            ready,
        });
        assert_eq!(operator.reason(minute, &step), expected, "{minute}");
    }
}
