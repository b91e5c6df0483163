//! Which tokens of a restored snapshot are removed, and which stay.

use serde_json::{Value, json};

use super::*;
use crate::security::foreign_tokens::{AclListing, FOREIGN_TOKEN, removals};
use crate::security::token_rotation::{MANAGEMENT_POLICY, TokenOp, description};

/// A token's name in these tests, its description and its policy. The name is both its accessor ID and its secret ID.
type Token<'a> = (&'a str, &'a str, &'a str);

const INITIAL: &str = "Initial Management Token";
const OPERATOR: &str = "Operator of ConsulCluster old/c in datacenter dc1";
const SYNC: &str = "Catalog sync old/c, managed by the operator";
const OWN_SYNC: &str = "Catalog sync prod/c, managed by the operator";
const WEST_SYNC: &str = "Catalog sync west/c, managed by the operator";
const WEST_OPERATOR: &str = "Operator of ConsulCluster west/c in datacenter west";
const WEST_DNS: &str = "Agents of this cluster answer DNS in datacenter west";

/// Tokens of Consul, of its chart, of people and of applications.
const OTHERS: [Token<'_>; 5] = [
    ("consul", INITIAL, MANAGEMENT_POLICY),
    (
        "chart",
        "Bootstrap Token (Global Management)",
        MANAGEMENT_POLICY,
    ),
    ("admin", "Alice", MANAGEMENT_POLICY),
    ("vm", "Agent vm-1", AGENT_POLICY),
    ("app", "ConsulACLToken old/app", "app"),
];
const SOURCE: [Token<'_>; 5] = [
    ("management", INITIAL, MANAGEMENT_POLICY),
    ("operator", OPERATOR, MANAGEMENT_POLICY),
    ("agent", AGENT_TOKEN, AGENT_POLICY),
    ("dns", DNS_TOKEN, DNS_POLICY),
    ("sync", SYNC, "sync"),
];
const WEST: [Token<'_>; 5] = [
    (
        "replication",
        "Replication to datacenter west",
        "consul-operator-federation-west",
    ),
    ("west-management", WEST_OPERATOR, MANAGEMENT_POLICY),
    ("west-operator", WEST_OPERATOR, MANAGEMENT_POLICY),
    ("west-dns", WEST_DNS, DNS_POLICY),
    ("west-sync", WEST_SYNC, "west-sync"),
];
const OWN: [Token<'_>; 2] = [
    ("own", INITIAL, MANAGEMENT_POLICY),
    ("own-sync", OWN_SYNC, "own-sync"),
];

/// Checks which tokens stay, whichever change the operator crashes after. `tokens` are in the order of their creation.
#[track_caller]
fn assert_left(spec: &str, primary: &str, tokens: &[&[Token<'_>]], left: &[&[Token<'_>]]) {
    let cluster = cluster(spec);
    let mut secrets = made(&super::cluster("{}"), all(Stage::Full));
    secrets.tokens.management = "own".to_owned();
    secrets.tokens.agent = "own-agent".to_owned();
    let policies = json!([
        {"Name": "sync", "Description": SYNC, "Datacenters": ["dc1"]},
        {"Name": "own-sync", "Description": OWN_SYNC, "Datacenters": ["dc1"]},
        {"Name": "west-sync", "Description": WEST_SYNC, "Datacenters": ["west"]},
    ]);
    let render = |(second, (name, description, policy)): (usize, Token<'_>)| {
        json!({
            "AccessorID": name, "SecretID": name, "Description": description, "Policies": [{"Name": policy}],
            "CreateTime": format!("2026-11-23T12:00:{second:02}Z"),
        })
    };

    for changes_before_crash in [1, 2, usize::MAX] {
        let mut stored: Vec<Value> = tokens
            .concat()
            .into_iter()
            .enumerate()
            .map(render)
            .collect();
        stored.sort_by_key(|token| token["AccessorID"].to_string());
        for _ in 0..20 {
            let listing = AclListing {
                tokens: json!(stored),
                policies: policies.clone(),
                replication: json!({"SourceDatacenter": primary}),
            };
            for op in removals(&cluster, &secrets, &listing)
                .into_iter()
                .take(changes_before_crash)
            {
                match op {
                    TokenOp::Delete(id) => stored.retain(|token| token["AccessorID"] != id),
                    TokenOp::MarkForeign(id) => {
                        let token = stored.iter_mut().find(|token| token["AccessorID"] == id);
                        token.unwrap()["Description"] = json!(FOREIGN_TOKEN);
                    }
                    TokenOp::MarkOwn(id) => {
                        assert_eq!(id, "own");
                        let token = stored.iter_mut().find(|token| token["AccessorID"] == id);
                        token.unwrap()["Description"] = json!(description(&cluster));
                    }
                    TokenOp::Create(_) | TokenOp::Revoke(_) => panic!("not a removal"),
                }
            }
        }
        let is_unmarked =
            |token: &Value| token["SecretID"] == "own" && token["Description"] == INITIAL;
        let is_idle =
            !primary.is_empty() || stored.iter().any(|token| token["SecretID"] == "own-agent");
        assert_eq!(stored.iter().any(is_unmarked), is_idle);

        let found: BTreeSet<_> = stored
            .iter()
            .map(|token| token["AccessorID"].as_str().unwrap())
            .collect();
        let wanted: BTreeSet<_> = left.concat().into_iter().map(|(name, ..)| name).collect();
        assert_eq!(
            found, wanted,
            "crashing after {changes_before_crash} changes"
        );
    }
}

#[test]
fn only_the_tokens_of_another_operator_are_removed() {
    assert_left("{}", "", &[&OTHERS, &SOURCE, &OWN], &[&OTHERS, &OWN]);
    assert_left("{}", "", &[&OTHERS, &OWN], &[&OTHERS, &OWN]);

    // The source has copied Consul's data after its own bootstrap, or a person has cloned its management token.
    let clone = [("clone", INITIAL, MANAGEMENT_POLICY)];
    assert_left("{}", "", &[&SOURCE, &clone, &OWN], &[&clone, &OWN]);

    // The source ran in a namespace with the same name.
    let sync = [("former-sync", OWN_SYNC, "own-sync")];
    assert_left("{}", "", &[&SOURCE, &sync, &OWN], &[&OWN]);
}

#[test]
fn management_token_is_identified_in_every_history_of_the_source() {
    let [management, operator, agent, dns, _] = SOURCE;
    let rotated = ("rotated", OPERATOR, MANAGEMENT_POLICY);
    let recreated = ("recreated", INITIAL, MANAGEMENT_POLICY);
    let second = ("second", OPERATOR, MANAGEMENT_POLICY);
    for source in [
        // Without an operator token, and with one that was added later.
        &[management, agent, dns][..],
        &[management, agent, dns, operator],
        // During and after a rotation.
        &[management, operator, agent, rotated, second],
        &[agent, rotated, second],
        // A marked management token needs no order, which `agent migrate` does not keep.
        &[operator, dns, rotated, agent],
        // The source was itself restored, and has kept the tokens of its own source.
        &[management, operator, agent, recreated, second],
    ] {
        assert_left("{}", "", &[&OTHERS, source, &OWN], &[&OTHERS, &OWN]);
    }
}

#[test]
fn management_token_that_both_clusters_were_given_stays() {
    assert_left(
        "{}",
        "",
        &[&OTHERS, &OWN[..1], &SOURCE[1..]],
        &[&OTHERS, &OWN[..1]],
    );
}

#[test]
fn nothing_is_removed_while_the_agents_have_their_token() {
    let agent = [("own-agent", AGENT_TOKEN, AGENT_POLICY)];
    assert_left("{}", "", &[&OWN, &agent, &SOURCE], &[&OWN, &agent, &SOURCE]);
}

#[test]
fn tokens_of_other_datacenters_stay_only_in_a_federation() {
    let tokens = [&OTHERS[..], &SOURCE, &WEST, &OWN];
    let primary = "{externalAccess: {type: HostPort}, federation: {primaryDatacenter: dc1}}";
    assert_left(primary, "", &tokens, &[&OTHERS, &WEST, &OWN]);
    assert_left("{}", "", &tokens, &[&OTHERS, &OWN]);

    // A secondary removes only the tokens of its own predecessor.
    assert_left("{datacenter: north}", "dc1", &tokens, &tokens);
    assert_left(
        "{datacenter: west}",
        "dc1",
        &tokens,
        &[&OTHERS, &SOURCE, &WEST[..1], &OWN],
    );
}
