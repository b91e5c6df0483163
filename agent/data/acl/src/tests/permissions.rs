//! Tests of authorization decisions for commands, and of callers without a resolved token.

use super::*;
use crate::{Access, Decision, Permissions, Resource, RowUse, RowUses, UnfilteredOutcome};
use agent_state::{CatalogVerb, Refusal};

const WEB: &str = r#"service "web" { policy = "write" }"#;

fn permissions(rules: &str) -> Permissions {
    Permissions::Token(holder(rules).into())
}

fn check(id: &str, service_id: &str) -> Check {
    Check {
        node: "n1".into(),
        check_id: id.into(),
        service_id: service_id.into(),
        ..Check::default()
    }
}

fn with_check(check: Check) -> Command {
    Command::Register(Box::new(register("n1", Vec::new(), vec![check])))
}

fn service_op(verb: CatalogVerb, id: &str) -> TxnOp {
    let service = Box::new(Service {
        id: id.into(),
        service: "web".into(),
        ..Service::default()
    });
    TxnOp::Service {
        verb,
        node: "n1".into(),
        service,
    }
}

fn check_op(verb: CatalogVerb, check: Check) -> TxnOp {
    TxnOp::Check {
        verb,
        check: check.into(),
    }
}

#[test]
fn unresolved_permissions_allow_nothing() {
    for (permissions, is_allowed) in [
        (Permissions::Unresolved, false),
        (Permissions::Unrestricted, true),
    ] {
        for resource in Resource::ALL {
            assert_eq!(permissions.may(resource, "a", Access::Read), is_allowed);
        }
        assert_eq!(
            permissions
                .authorize(&store(), &mut Command::Kv(set("a")))
                .is_ok(),
            is_allowed
        );
        assert_eq!(
            permissions.answer(&store(), &Query::Sessions).0 != Answer::Sessions(Vec::new()),
            is_allowed
        );

        let written = apply(&mut store(), Command::Txn(vec![TxnOp::Kv(set("a"))]));
        let shown = UnfilteredOutcome::from(written).filter(|| permissions);
        assert_eq!(shown != Outcome::Txn(Vec::new()), is_allowed);
    }
}

#[test]
fn write_to_a_missing_service_or_session_is_answered_without_a_raft_proposal() {
    let respond = |mut command| match permissions("").authorize(&store(), &mut command) {
        Ok(Decision::Respond(outcome)) => outcome.filter(|| Permissions::Unresolved),
        _ => panic!("{command:?} gets no response"),
    };
    let orphan = check("up", "missing");
    assert!(matches!(
        respond(with_check(orphan.clone())),
        Outcome::Error {
            code: Refusal::MissingService,
            ..
        }
    ));
    assert!(matches!(
        respond(Command::Txn(vec![check_op(CatalogVerb::Set, orphan)])),
        Outcome::TxnFailed(_)
    ));
    assert_eq!(
        respond(Command::SessionDestroy { id: Uuid::max() }),
        Outcome::Done
    );
}

#[test]
fn transaction_operations_are_authorized_against_the_state_after_earlier_ones() {
    use CatalogVerb::{Delete, Set};
    for (ops, is_allowed) in [
        (
            [service_op(Set, "new"), check_op(Set, check("up", "new"))],
            true,
        ),
        (
            [
                service_op(Set, "new"),
                check_op(Set, check("serfHealth", "new")),
            ],
            false,
        ),
        (
            [
                service_op(Delete, "web1"),
                check_op(Delete, check("of-web", "")),
            ],
            true,
        ),
        ([service_op(Set, "new"), service_op(Delete, "db1")], false),
    ] {
        assert_eq!(may(WEB, &Command::Txn(ops.to_vec())), is_allowed, "{ops:?}");
    }
}

#[test]
fn reserved_check_ids_and_session_checks_need_additional_permissions() {
    let node = r#"node "n1" { policy = "write" }"#;
    let follows_session = Check {
        kind: "session".into(),
        ..check("lock", "web1")
    };
    for (check, rule) in [
        (check("serfHealth", "web1"), node),
        (check("_node_maintenance", "web1"), node),
        (check("_service_maintenance:later", "web1"), node),
        (
            check("_service_maintenance:db1", "web1"),
            r#"service "db" { policy = "write" }"#,
        ),
        (follows_session, r#"session "n1" { policy = "read" }"#),
    ] {
        let command = with_check(check);
        assert!(!may(WEB, &command), "{command:?}");
        assert!(may(&format!("{WEB} {rule}"), &command), "{command:?}");
    }
    assert!(may(
        WEB,
        &with_check(check("_service_maintenance:web1", "web1"))
    ));
}

#[test]
fn denial_names_the_node_of_a_session_only_if_the_token_may_read_the_session() {
    for (rules, is_named) in [("", false), (r#"session "n1" { policy = "read" }"#, true)] {
        let denied = holder(rules).check_command(
            &store(),
            &Command::SessionDestroy {
                id: Uuid::from_u128(7),
            },
        );
        assert_eq!(denied.unwrap_err().to_string().contains("n1"), is_named);
    }
}

#[test]
fn exclusive_lock_is_taken_only_if_a_command_changes_which_acl_rule_covers_an_object() {
    for (command, is_exclusive) in [
        (with_check(check("of-web", "web1")), false),
        (
            Command::Deregister(Deregister::Node { node: "n1".into() }),
            true,
        ),
        (
            Command::Deregister(Deregister::Node {
                node: "gone".into(),
            }),
            false,
        ),
        (with_check(check("of-web", "db1")), true),
        (
            Command::Txn(vec![service_op(CatalogVerb::Set, "web1")]),
            false,
        ),
        (
            Command::Txn(vec![service_op(CatalogVerb::Set, "db1")]),
            true,
        ),
        (
            Command::Register(register("N1", Vec::new(), Vec::new()).into()),
            true,
        ),
    ] {
        let uses = RowUses::of(&store(), &command);
        assert_eq!(
            uses.iter()
                .any(|(_, row_use)| row_use == RowUse::ChangesOwner),
            is_exclusive,
            "{uses:?}"
        );
    }
}
