//! The permissions and the status of a catalog sync.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use operator::catalog_sync::Blocker;
use operator::catalog_sync::access::{Policy, acl_rules};
use operator::catalog_sync::status::{Progress, status, summary};
use operator::crd::ConsulCatalogSyncStatus;
use operator::crd::condition;
use serde_json::json;

use crate::world::typed;

#[test]
fn only_trusted_namespaces_may_sync_outside_their_namespace() {
    let policy = Policy {
        is_enabled: true,
        trusted_namespaces: vec!["platform".to_owned()],
        watched_namespace: None,
    };
    for (spec, needs_trust) in [
        (json!({"toConsul": {}, "toKubernetes": {}}), false),
        (
            json!({"toConsul": {"namespaces": ["shop"]}, "toKubernetes": {"namespace": "shop"}}),
            false,
        ),
        (json!({"toConsul": {"namespaces": ["*"]}}), true),
        (json!({"toConsul": {"namespaces": ["bank"]}}), true),
        (json!({"toConsul": {"namespaces": ["shop", "bank"]}}), true),
        (json!({"toKubernetes": {"namespace": "bank"}}), true),
        (json!({"toKubernetes": {"serviceType": "ClusterIP"}}), true),
        (
            json!({"toConsul": {}, "external": {"address": "http://consul"}}),
            true,
        ),
    ] {
        let reason = |policy: &Policy, namespace: &str| {
            policy
                .permit(namespace, &typed(&spec))
                .err()
                .map(|it| it.reason)
        };
        assert_eq!(
            reason(&policy, "shop"),
            needs_trust.then_some("NamespaceNotTrusted"),
            "{spec}"
        );
        assert_eq!(reason(&policy, "platform"), None, "{spec}");
        assert_eq!(reason(&Policy::default(), "platform"), Some("SyncDisabled"));
    }
}

#[test]
fn the_token_has_only_the_permissions_that_the_sync_directions_need() {
    let rules = |spec: serde_json::Value| acl_rules(&typed(&spec));
    assert_eq!(
        rules(json!({"toKubernetes": {}})),
        r#"service_prefix "" { policy = "read" }"#
    );
    assert_eq!(
        rules(json!({"toConsul": {"nodeName": "east"}})),
        "node \"east\" { policy = \"write\" }\nservice_prefix \"\" { policy = \"write\" }"
    );
}

#[test]
fn a_short_sync_interruption_changes_no_condition_but_a_long_one_is_reported() {
    let start = Timestamp::UNIX_EPOCH;
    let after = |before: &ConsulCatalogSyncStatus, progress: &Progress, seconds: i64| {
        let now = start + SignedDuration::from_secs(seconds);
        status(before, Some(1), [Some(progress), None], now)
    };
    let reason = |status: &ConsulCatalogSyncStatus| summary(status).unwrap().reason;
    let mut progress = Progress {
        behind_since: Some(start),
        ..Progress::default()
    };
    let starting = after(&ConsulCatalogSyncStatus::default(), &progress, 0);
    assert_eq!(reason(&starting), "Syncing");
    let done = Progress {
        count: Some(3),
        ..Progress::default()
    };
    let synced = after(&starting, &done, 1);
    assert_eq!((reason(&synced).as_str(), synced.instances), ("Synced", 3));
    assert_eq!(after(&synced, &done, 3600), synced);

    progress.blocker = Some(Blocker::waiting("ConsulUnavailable", "no leader"));
    assert_eq!(after(&synced, &progress, 5), synced);
    let behind = after(&synced, &progress, 11);
    assert_eq!(
        (reason(&behind).as_str(), behind.instances),
        ("ConsulUnavailable", 3)
    );
    assert_eq!(behind.behind_since.map(|since| since.0), Some(start));
    progress.blocker = Some(Blocker::stalled("NodeConflict", "taken"));
    assert_eq!(reason(&after(&synced, &progress, 0)), "NodeConflict");

    progress.blocker = Some(Blocker::blocked("SecretMissing", "create it"));
    let is_stalled = |status: &ConsulCatalogSyncStatus| {
        condition::is_true(&status.conditions, condition::STALLED)
    };
    let blocked = after(&synced, &progress, 100);
    assert_eq!(reason(&blocked), "SecretMissing");
    assert!(!is_stalled(&after(&blocked, &progress, 699)));
    let overdue = after(&blocked, &progress, 700);
    assert!(is_stalled(&overdue));
    assert!(!is_stalled(&after(&overdue, &done, 701)));
}
