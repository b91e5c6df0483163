//! The CA of a secondary datacenter uses the root and the trust domain of the primary datacenter.

use serde_json::{Value, json};
use tests::{Agent, Cluster, SERVERS, eventually};

use super::{certs, leaf, roots, set_config, verify};

/// Faster than the defaults, so that a failure is detected soon.
const SETTINGS: &str = r#"primary_datacenter = "dc1"
    gossip_wan { probe_interval = "400ms" probe_timeout = "200ms" gossip_interval = "100ms" suspicion_mult = 2 }"#;

/// Start of the log line of a leader that requests an intermediate certificate. The reason follows.
const REQUESTS_INTERMEDIATE: &str =
    "requesting an intermediate certificate from the primary datacenter: ";

/// Three servers of dc2, whose primary is dc1.
fn secondary() -> Cluster {
    let mut cluster = Cluster::new();
    let first = cluster.address("A");
    for name in SERVERS {
        let flags = ["-server", "-bootstrap-expect", "3", "-retry-join", &first];
        let more = [
            "-datacenter",
            "dc2",
            "-retry-interval",
            "100ms",
            "-hcl",
            SETTINGS,
        ];
        cluster[name].start(&[&flags[..], &more].concat());
    }
    for name in SERVERS {
        cluster[name].wait_until_up();
    }
    cluster.wait_for_voters(&SERVERS);
    cluster
}

/// One server of dc1.
fn primary() -> Cluster {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", SETTINGS]);
    cluster["A"].wait_for_line("connect: initialized primary datacenter CA");
    cluster
}

fn join(primary: &Cluster, secondary: &Cluster) {
    let b = secondary.address("B");
    primary["A"].cli(&["join", "-wan", &b]).success();
}

/// Waits until `agent` reports the same roots as `other`, and returns them.
fn wait_for_root_of(agent: &Agent, other: &Agent) -> Value {
    eventually("the roots are the primary's", || {
        let found = roots(agent);
        let wanted = roots(other);
        let same = found["ActiveRootID"] == wanted["ActiveRootID"];
        if same && found["TrustDomain"] == wanted["TrustDomain"] && certs(&found) == certs(&wanted)
        {
            Ok(found)
        } else {
            Err(format!("{found} and not {wanted}"))
        }
    })
}

/// Intermediate certificates of the active root.
fn intermediates(agent: &Agent) -> Vec<Value> {
    let found = roots(agent);
    let all = found["Roots"].as_array().expect("a list");
    let active = all.iter().find(|root| root["Active"] == true);
    let certs = active.expect("one is")["IntermediateCerts"].as_array();
    certs.cloned().unwrap_or_default()
}

#[test]
fn services_of_both_datacenters_have_one_root_and_one_trust_domain() {
    let mut dc2 = secondary();
    let leader = dc2.leader_among(&SERVERS);
    // Without the primary datacenter, the leader waits and logs the reason. Creating its own root would create a second trust
    // domain.
    let why = "connect: failed to replicate the CA from datacenter dc1; keeping the current CA and retrying: No path to datacenter";
    dc2[leader.as_str()].wait_for_line(why);
    let reply = dc2["A"].get("/v1/agent/connect/ca/leaf/web");
    assert_eq!(reply.status, 500);
    assert!(
        reply.text().contains("CA is uninitialized"),
        "{}",
        reply.text()
    );

    let dc1 = primary();
    join(&dc1, &dc2);
    let both = wait_for_root_of(&dc2["C"], &dc1["A"]);
    dc2[leader.as_str()].wait_for_line("replication of the CA from datacenter dc1 resumed");
    let here = leaf(&dc1["A"], "web", "");
    let there = leaf(&dc2["B"], "web", "");
    let domain = both["TrustDomain"].as_str().expect("a name");
    for (leaf, datacenter) in [(&here, "dc1"), (&there, "dc2")] {
        let uri = format!("spiffe://{domain}/ns/default/dc/{datacenter}/svc/web");
        assert_eq!(leaf.uri, uri);
        assert_eq!(verify(&leaf.chain, &certs(&both)), Ok(()), "{datacenter}");
    }
    assert_eq!(there.chain.matches("BEGIN CERTIFICATE").count(), 2);
    assert_eq!(intermediates(&dc1["A"]), [""; 0]);
    for agent in [&dc1["A"], &dc2["C"]] {
        let chain = agent.json("/v1/discovery-chain/web").to_string();
        assert!(chain.contains(&format!(".internal.{domain}")), "{chain}");
    }
    let remote = dc2[leader.as_str()].json("/v1/discovery-chain/web?dc=dc1");
    assert_eq!(remote["Chain"]["Datacenter"], "dc1");

    // The secondary adopts a new root of the primary at once.
    set_config(&dc1["A"], &json!({"PrivateKeyBits": 384}));
    let rotated = wait_for_root_of(&dc2["A"], &dc1["A"]);
    // Each agent requests certificates with the roots that it knows.
    for name in SERVERS {
        wait_for_root_of(&dc2[name], &dc1["A"]);
    }
    assert_ne!(rotated["ActiveRootID"], both["ActiveRootID"]);
    let after = leaf(&dc2["B"], "web", "");
    assert_eq!(verify(&after.chain, &certs(&rotated)[..1]), Ok(()));
    assert_eq!(
        verify(&after.chain, &certs(&both)),
        Ok(()),
        "by the old root's signature"
    );

    // The secondary keeps working without the primary datacenter, even after a leader change.
    drop(dc1);
    dc2[leader.as_str()].kill();
    let remaining: Vec<&str> = SERVERS.into_iter().filter(|name| *name != leader).collect();
    dc2.leader_among(&remaining);
    let db = leaf(&dc2[remaining[0]], "db", "");
    assert_eq!(verify(&db.chain, &certs(&rotated)[..1]), Ok(()));
    let reply = dc2[remaining[0]].http().put(
        "/v1/connect/ca/configuration",
        json!({"Provider": "consul", "Config": {"PrivateKey": "x"}}).to_string(),
    );
    let reply = reply.expect("an answer");
    assert!(reply.text().contains("change it there"), "{}", reply.text());
}

#[test]
#[ignore = "make test-all"]
fn the_intermediate_certificate_is_renewed_before_it_expires() {
    let dc1 = primary();
    let dc2 = secondary();
    // `SkipValidate` allows a shorter lifetime than Consul's minimum.
    let short = json!({"IntermediateCertTTL": "10s", "SkipValidate": true});
    set_config(&dc1["A"], &short);
    join(&dc1, &dc2);
    let first = wait_for_root_of(&dc2["A"], &dc1["A"]);
    let leader = dc2.leader_among(&SERVERS);
    let agent = &dc2[leader.as_str()];
    let mut known = intermediates(agent);
    for _ in 0..2 {
        agent.wait_for_line(&format!(
            "{REQUESTS_INTERMEDIATE}half of the current certificate's validity has passed"
        ));
        known = eventually("another intermediate certificate", || {
            let now = intermediates(agent);
            if now.len() == 1 && now != known {
                Ok(now)
            } else {
                Err(format!("{now:?}"))
            }
        });
        // Certificates of services verify with the new intermediate certificate.
        let web = leaf(agent, "web", "");
        assert_eq!(verify(&web.chain, &certs(&first)), Ok(()));
    }
    assert_eq!(roots(agent)["ActiveRootID"], first["ActiveRootID"]);
}

#[test]
fn with_acls_an_intermediate_certificate_needs_operator_write() {
    let manager = "11111111-0000-0000-0000-000000000001";
    let acl = |tokens: &str| {
        format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ {tokens} }} }}")
    };
    let mut dc1 = Cluster::new();
    let own = acl(&format!(
        "initial_management = \"{manager}\" agent = \"{manager}\""
    ));
    dc1["A"].start(&["-server", "-bootstrap", "-hcl", SETTINGS, "-hcl", &own]);
    dc1["A"].wait_for_line("connect: initialized primary datacenter CA");
    let mut dc2 = Cluster::new();
    let a = dc1.address("A");
    let start = |dc2: &mut Cluster, more: &str, tokens: &str| {
        let tokens = acl(tokens);
        let flags = ["-server", "-datacenter", "dc2", "-retry-join-wan", &a];
        let hcl = ["-hcl", SETTINGS, "-hcl", &tokens];
        let more: &[&str] = if more.is_empty() { &[] } else { &[more] };
        dc2["A"].start(&[&flags[..], &hcl, more].concat());
    };
    let recovery = "11111111-0000-0000-0000-000000000002";
    let tokens = format!("agent_recovery = \"{recovery}\"");
    start(&mut dc2, "-bootstrap", &tokens);
    dc2["A"].wait_for_line("lacks permission 'operator:write'");
    let path = format!("/v1/agent/token/replication?token={recovery}");
    let reply = dc2["A"]
        .http()
        .put(&path, format!(r#"{{"Token":"{manager}"}}"#));
    let reply = reply.expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    wait_for_root_of(&dc2["A"], &dc1["A"]);
}
