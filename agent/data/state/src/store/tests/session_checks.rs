//! Checks of type `session` follow the sessions that they name.

use super::*;

/// A check that names a session.
fn check_of(id: &str, session: &str, status: CheckStatus) -> Check {
    Check {
        check_id: id.into(),
        kind: "session".into(),
        status,
        definition: format!(r#"{{"SessionName":"{session}"}}"#),
        ..Check::default()
    }
}

/// The status and the output of a check of node `n`.
fn found(f: &Fixture, id: &str) -> (CheckStatus, String) {
    match f.store.query(&Query::NodeChecks { node: "n".into() }) {
        Answer::Checks(checks) => {
            let check = checks.iter().find(|check| check.check_id == id).unwrap();
            (check.status, check.output.clone())
        }
        other => panic!("{other:?}"),
    }
}

fn start(f: &mut Fixture, id: u128, name: &str, checks: &[&str]) -> Outcome {
    let session = Session {
        name: name.into(),
        ..new_session(Uuid::from_u128(id), "N", Behavior::Release, checks)
    };
    f.apply(Command::SessionCreate(Box::new(session)))
}

fn end(f: &mut Fixture, id: u128) {
    let id = Uuid::from_u128(id);
    assert_eq!(f.apply(Command::SessionDestroy { id }), Outcome::Done);
}

#[test]
fn a_check_passes_while_its_session_exists() {
    let mut f = Fixture::new();
    let critical = CheckStatus::Critical;
    let checks = vec![
        check_of("own", "monitor", critical),
        check_of("other", "monitor2", critical),
    ];
    assert!(!f.store.needs_session_checks());
    f.register("n", vec![], checks);
    assert!(f.store.needs_session_checks());
    f.apply(Command::BeginSessionChecks);
    assert!(f.store.has_session_checks() && !f.store.needs_session_checks());
    // The session's own check is critical before the session is created, but does not prevent its creation.
    let first = Uuid::from_u128(1);
    let second = Uuid::from_u128(2);
    let started = start(&mut f, 1, "monitor", &["own"]);
    assert_eq!(started, Outcome::SessionId(first));
    let (status, output) = found(&f, "own");
    assert_eq!(status, CheckStatus::Passing);
    assert_eq!(output, format!("Session '{first}' in force"));
    assert_eq!(found(&f, "other").0, critical);
    // A session cannot depend on the check of another session that does not exist yet.
    let refused = start(&mut f, 3, "dependent", &["other"]);
    assert_eq!(refusal(&refused).0, Refusal::CriticalCheck);
    // The second session depends on the check, and therefore on the first session.
    let started = start(&mut f, 2, "dependent", &["own"]);
    assert_eq!(started, Outcome::SessionId(second));
    end(&mut f, 1);
    let (status, output) = found(&f, "own");
    assert_eq!(status, critical);
    assert_eq!(output, format!("Session '{first}' is invalid"));
    assert_eq!(f.store.session(&second), None);
}

#[test]
fn session_check_becomes_critical_for_every_way_that_its_session_can_end() {
    let mut f = Fixture::new();
    f.node("n");
    f.register(
        "n",
        vec![],
        vec![check_of("own", "m", CheckStatus::Critical)],
    );
    f.apply(Command::BeginSessionChecks);
    start(&mut f, 1, "m", &[SERF_HEALTH]);
    assert_eq!(found(&f, "own").0, CheckStatus::Passing);
    f.register("n", vec![], vec![serf(CheckStatus::Critical)]);
    assert_eq!(found(&f, "own").0, CheckStatus::Critical);
    // After the check is registered with another session name, it no longer follows the old name.
    f.register(
        "n",
        vec![],
        vec![check_of("own", "x", CheckStatus::Critical)],
    );
    start(&mut f, 2, "m", &[]);
    assert_eq!(found(&f, "own").0, CheckStatus::Critical);
    f.apply(Command::Deregister(Deregister::Node { node: "n".into() }));
    assert!(f.store.tables.catalog.session_checks.is_empty());
}

/// Replaying an old log must give the same state as before.
#[test]
fn checks_do_not_follow_sessions_before_the_leader_enables_the_feature() {
    let mut f = Fixture::new();
    let passing = CheckStatus::Passing;
    f.register("n", vec![], vec![check_of("own", "m", passing)]);
    start(&mut f, 1, "m", &[]);
    end(&mut f, 1);
    assert_eq!(found(&f, "own"), (passing, String::new()));
    f.register(
        "n",
        vec![],
        vec![check_of("own", "m", CheckStatus::Critical)],
    );
    let outcome = start(&mut f, 2, "m", &["own"]);
    assert_eq!(refusal(&outcome).0, Refusal::CriticalCheck);
    // A session that already exists when the feature is enabled makes its check pass.
    start(&mut f, 3, "m", &[]);
    assert_eq!(found(&f, "own").0, CheckStatus::Critical);
    f.apply(Command::BeginSessionChecks);
    assert_eq!(found(&f, "own").0, passing);
}

#[test]
fn session_check_flag_is_neither_saved_nor_reset_by_a_restore() {
    let mut f = Fixture::new();
    f.register(
        "n",
        vec![],
        vec![check_of("own", "m", CheckStatus::Critical)],
    );
    let before = f.store.encode();
    f.apply(Command::BeginSessionChecks);
    assert!(f.store.encode().len() > before.len());
    assert_eq!(f.store.without_history().encode().len(), before.len());
    // A restore does not disable the feature.
    let file = f.store.without_history().encode();
    assert_eq!(super::restore::restore(&mut f, 1, &file), Outcome::Done);
    assert!(f.store.has_session_checks());
}
