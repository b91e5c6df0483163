use std::sync::Arc;

use super::*;
use agent_client::Client;
use agent_env::SeededRandom;
use agent_testing::{ScriptedAnswer, ScriptedServer};

struct Silent;

impl Observer for Silent {
    fn progress(&self, _: Kind, _: usize, _: usize) {}
    fn note(&self, _: &str) {}
}

/// Copies all keys between clusters that give these answers. Returns the result, and the requests to the new side.
async fn copy(old: &[ScriptedAnswer], new: &[ScriptedAnswer]) -> (Tally, Vec<String>) {
    let old = ScriptedServer::start(old).await;
    let new = ScriptedServer::start(new).await;
    let client = |server: &ScriptedServer| Client::new(&server.address).expect("an address");
    let keys = Keys {
        old: &ReadOnly::new(client(&old), Side::Old, Arc::new(SeededRandom::new(1))),
        new: &Target::new(client(&new), Arc::new(SeededRandom::new(2))),
        prefix: "",
        is_followed: false,
        prunes: false,
        is_preview: false,
        observer: &Silent,
    };
    let (_, plan) = keys.plan().await.expect("both sides answer");
    let (tally, _) = keys.copy(plan).await.expect("the copy goes on");
    (tally, new.lines())
}

#[tokio::test]
async fn key_whose_name_consul_refuses_in_urls_is_copied() {
    let entries = r#"[{"Key": "a", "Flags": 0}, {"Key": "a\u0001", "Flags": 7, "Value": "eA=="}]"#;
    let old = [(200, r#"["a\u0001"]"#), (400, ""), (200, entries)];
    let new = [(404, ""), (400, ""), (404, ""), (400, ""), (200, "{}")];
    let (tally, requests) = copy(&old, &new).await;
    assert_eq!(tally.created.first, ["a\u{1}"]);
    assert_eq!(tally.failed, []);
    let writes = ["PUT /v1/kv/a%01?flags=7", "PUT /v1/txn?exact"];
    assert_eq!(requests[3..], writes);
}

#[tokio::test]
async fn key_is_written_in_a_transaction_if_its_url_is_redirected() {
    let old = [
        (200, r#"["a//b"]"#),
        (200, r#"[{"Key": "a//b", "Flags": 0}]"#),
    ];
    let (tally, _) = copy(&old, &[(404, ""), (404, ""), (301, ""), (200, "{}")]).await;
    assert_eq!(tally.created.first, ["a//b"]);
}

#[tokio::test]
async fn keys_are_read_with_a_shorter_prefix_if_the_url_of_their_prefix_is_redirected() {
    let entries = r#"[{"Key": "app/.env", "Flags": 0}, {"Key": "app/.git", "Flags": 0}]"#;
    let list = r#"["app/.env", "app/.git"]"#;
    let old = [(200, list), (301, ""), (200, entries)];
    let (tally, _) = copy(&old, &[(404, ""), (404, ""), (200, "{}")]).await;
    assert_eq!(tally.created.first, ["app/.env", "app/.git"]);
}

#[tokio::test]
async fn unreadable_key_is_reported_and_the_others_are_copied() {
    let large: &str = "x".repeat(PIECE_BYTES_MAX + 1).leak();
    let list = r#"["a", "b\u0001"]"#;
    let a = r#"[{"Key": "a", "Flags": 0, "Value": "eA=="}]"#;
    // The keys are read together first, and then one by one in reverse order.
    let old = [(200, list), (200, large), (400, ""), (200, large), (200, a)];
    let new = [(404, ""), (404, ""), (404, ""), (404, ""), (200, "true")];
    let (tally, requests) = copy(&old, &new).await;
    assert_eq!(tally.created.first, ["a"]);
    assert_eq!(requests[4..], ["PUT /v1/kv/a?flags=0"]);
    let failed: Vec<_> = tally
        .failed
        .iter()
        .map(|omission| omission.name.as_str())
        .collect();
    assert_eq!(failed, ["b\u{1}"]);
}

#[tokio::test]
async fn key_whose_name_is_not_utf8_is_reported() {
    let old = [(200, r#"["caf\ufffd"]"#), (404, ""), (404, "")];
    let (tally, _) = copy(&old, &[(404, ""), (404, "")]).await;
    assert_eq!(tally.failed.len(), 1);
}

#[tokio::test]
async fn key_deletion_is_propagated_after_a_partly_failed_copy() {
    let large: &str = "x".repeat(PIECE_BYTES_MAX + 1).leak();
    let b = (200, r#"[{"Key": "b", "Flags": 0}]"#);
    let done = (200, "true");
    // Both keys together, then `b`, then `a`, which fails.
    let old = [
        (200, r#"["a", "b"]"#),
        (200, large),
        b,
        (403, "no"),
        (200, "[]"),
    ];
    let old = ScriptedServer::start(&old).await;
    let new = ScriptedServer::start(&[done, b, b, done]).await;
    let client = |server: &ScriptedServer| Client::new(&server.address).expect("an address");
    let keys = Keys {
        old: &ReadOnly::new(client(&old), Side::Old, Arc::new(SeededRandom::new(1))),
        new: &Target::new(client(&new), Arc::new(SeededRandom::new(2))),
        prefix: "",
        is_followed: true,
        prunes: false,
        is_preview: false,
        observer: &Silent,
    };
    let mut last = LastCopy::default();
    assert!(keys.update(&mut last, true).await.is_err());
    let tally = keys.update(&mut last, true).await.unwrap();
    assert_eq!(tally.deleted.first, ["b"]);
}

#[tokio::test]
async fn http_404_from_a_proxy_is_not_treated_as_an_empty_kv_store() {
    let server = ScriptedServer::start(&[(404, "no such page")]).await;
    let client = Client::new(&server.address).expect("an address");
    let old = ReadOnly::new(client, Side::Old, Arc::new(SeededRandom::new(1)));
    assert!(matches!(list(&old, "").await, Err(Error::Read { .. })));
}

#[test]
fn sorted_key_list_is_searched_by_exact_key_or_by_prefix() {
    let keys = ["a", "app/1", "app/2", "b"].map(str::to_owned);
    assert!(has_keys_of(&keys, "app/", true));
    assert!(!has_keys_of(&keys, "app/", false));
    assert!(has_keys_of(&keys, "b", false));
    assert!(!has_keys_of(&keys, "c", true));
    assert_eq!(missing(&keys, &keys[..3]).first, ["b"]);
}
