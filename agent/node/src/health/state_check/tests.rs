use std::collections::BTreeSet;

use super::*;
use agent_rpc::StateHash;
use agent_state::{AclCommand, AclToken, KvCommand, KvOp, KvWrite, Stamped};

fn hash_after(commands: Vec<Command>) -> StateHash {
    let mut store = Store::default();
    for (index, command) in (1..).zip(commands) {
        let unix_ms = 1;
        store.apply(index, &Stamped { unix_ms, command });
    }
    hash::of(&store)
}

fn put(value: &str) -> Command {
    let value = value.to_owned().into();
    Command::Kv(KvCommand {
        key: "k".into(),
        op: KvOp::Set(KvWrite { value, flags: 0 }),
    })
}

/// Builds a report for servers 0, 1, ... Each word is a server's KV value, optionally followed by `@RELEASE`, or `-` for no
/// response.
fn report_of(servers: &str) -> StateReport {
    let hash = |word: &str| {
        let (value, release) = word.split_once('@').unwrap_or((word, "1"));
        let mut hash = hash_after(vec![put(value)]);
        hash.release = release.to_owned();
        (word != "-").then_some(hash).ok_or(MissingHash::Timeout)
    };
    let hashes: Hashes = (0..).zip(servers.split(' ').map(hash)).collect();
    let peer = |id: &RaftId| PeerNode {
        name: format!("s{id}"),
        node_id: uuid::Uuid::nil(),
        addr: ([127, 0, 0, 1], 8300).into(),
    };
    let peers = hashes.keys().map(|id| (*id, peer(id))).collect();
    report(1, &peers, &hashes)
}

fn letter(verdict: &Verdict) -> char {
    match verdict {
        Verdict::Agrees => '=',
        Verdict::Differs(_) => '!',
        Verdict::NoMajority(_) => '?',
        Verdict::NotCompared(_) => '-',
    }
}

#[test]
fn state_is_compared_with_the_majority_of_servers_of_the_same_release() {
    for (servers, expected) in [
        ("a", "="),
        ("a a a", "==="),
        ("b a a", "!=="),
        ("a b -", "??-"),
        ("a b c", "???"),
        ("a a b b", "????"),
        ("a a b - -", "==!--"),
        ("a - -", "---"),
        ("a a b@2", "==-"),
        ("a a b@2 b@2 c@2", "====!"),
    ] {
        let report = report_of(servers);
        let verdicts = report.servers.iter().map(|server| letter(&server.verdict));
        assert_eq!(verdicts.collect::<String>(), expected, "{servers}");
    }
    let tables = vec!["kv".to_owned()];
    assert_eq!(
        report_of("b a a").servers[0].verdict,
        Verdict::Differs(tables)
    );
}

#[test]
fn mismatch_alarm_ends_only_when_the_server_agrees_with_a_majority_or_is_removed() {
    let mut known = Findings::new();
    let mut earlier = Vec::new();
    for (number, (servers, expected)) in (0..).zip([
        ("a a a b b", "===!!"),
        ("a a a - -", "===!!"),
        ("a a a b@2 b@2", "===!!"),
        ("a a - b b", "===!!"),
        ("a a a a b", "====!"),
        ("a a a a", "===="),
        ("a a b b", "????"),
        ("a a a a", "===="),
    ]) {
        let report = report_of(servers);
        let is_peer = |id: &RaftId| *id < report.servers.len() as u64;
        let news = verdict::conclusive(&report, (1, number), &known);
        verdict::merge(&mut known, news, is_peer);
        // Merging older findings from another server must not change the result.
        for findings in earlier.clone() {
            verdict::merge(&mut known, findings, is_peer);
        }
        earlier.push(known.clone());
        let verdicts = known.values().map(|finding| letter(&finding.verdict));
        assert_eq!(verdicts.collect::<String>(), expected, "{servers}");
        let alarms = known.values().filter_map(verdict::alarm).count();
        assert_eq!(alarms, expected.matches(['!', '?']).count());
    }
}

#[test]
fn table_hashes_depend_on_the_acl_token_secrets() {
    let with_secret = |secret: &str| {
        let token = AclToken {
            accessor: uuid::Uuid::from_u128(9),
            secret: secret.into(),
            ..AclToken::default()
        };
        let token = Command::Acl(AclCommand::set_token(Box::new(token), 0));
        hash_after(vec![put("password"), token])
    };
    let first = with_secret("one");
    let second = with_secret("other");
    assert_ne!(first.tables["kv"], second.tables["kv"]);
    assert_eq!(hash::differing_tables(&[&first, &second]), ["acl"]);
}

#[test]
fn state_comparisons_are_spaced_so_that_hashing_takes_at_most_one_percent_of_the_time() {
    let holders = |generation| (1, BTreeSet::from([(1, generation)]));
    for (covered, hash_seconds, generation, seconds, expected) in [
        (Some(7), 0, 1, 9999, false),
        (Some(6), 0, 1, 299, false),
        (Some(6), 0, 1, 300, true),
        (None, 0, 1, 300, true),
        (Some(7), 0, 2, 10, true),
        (Some(6), 5, 2, 499, false),
        (Some(6), 5, 2, 500, true),
    ] {
        let last = LastCheck {
            holders: holders(1),
            index: covered,
            hash_time: Duration::from_secs(hash_seconds),
        };
        let is_due = last.is_outdated(&holders(generation), 7, Duration::from_secs(seconds));
        assert_eq!(is_due, expected, "{covered:?} after {seconds} s");
    }
}
