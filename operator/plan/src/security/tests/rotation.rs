//! Rotation of keys, certificates and CAs while the agents run.

use super::*;

const DAY: i64 = 86_400;

#[test]
fn rotations_keep_all_agents_connected() {
    type Differ = fn(&ClusterSecrets, &ClusterSecrets) -> bool;
    let cases: [(&str, Differ); 3] = [
        (gossip_key::ROTATE_KEY, |a, b| a.gossip_key != b.gossip_key),
        (certificate_rotation::ROTATE_CERTIFICATES, |a, b| {
            a.server != b.server && a.signer == b.signer
        }),
        (certificate_rotation::ROTATE_AUTHORITY, |a, b| {
            a.signer != b.signer
        }),
    ];
    for (annotation, changed) in cases {
        let mut world = World::settled("{}");
        let before = world.secrets.clone();
        world.annotate(annotation, "2026-11");
        world.settle();
        assert!(
            changed(&before, &world.secrets),
            "{annotation}: {:?}",
            world.story
        );
        assert!(world.secrets.next.is_none() && world.secrets.gossip_old.is_none());
        let trusted = certificates(&world.secrets.authorities);
        assert_eq!(trusted.len(), 1, "{annotation}: the old authority is gone");
        // Applied only once.
        let after = world.secrets.clone();
        world.settle();
        assert_eq!(world.secrets, after);
    }
}

#[test]
fn old_keys_and_certificates_are_rotated() {
    let mut world = World::settled("{tls: {certificateDays: 90}, gossip: {rotateDays: 30}}");
    let first = world.secrets.clone();
    world.now += 29 * DAY;
    world.settle();
    assert_eq!(world.secrets, first);
    world.now += 2 * DAY;
    world.settle();
    assert_ne!(world.secrets.gossip_key, first.gossip_key);
    assert_eq!(world.secrets.server, first.server);

    world.now += 30 * DAY;
    world.settle();
    let renewed = pem::validity(&world.secrets.server.cert).unwrap();
    assert_eq!(renewed.ends, world.now + 90 * DAY);
}

#[test]
fn node_agents_with_an_expired_certificate_restart_only_once_a_valid_one_exists() {
    let world = World::settled("{tls: {certificateDays: 90}}");
    let pods = vec!["c-client-agent-x".to_owned()];
    for (days, restarts) in [(0, true), (91, false)] {
        let mut evidence = world.evidence();
        evidence.expired = pods.clone();
        evidence.now = world.now + days * DAY;
        let cluster = &world.cluster;
        let secrets = &world.secrets;
        let next = decide_renewal(
            cluster,
            secrets,
            &world.user_secrets,
            &evidence,
            &TestIssuer,
        );
        assert_eq!(next == Action::Restart(pods.clone()), restarts, "{next}");
    }
}

#[test]
fn certificates_are_renewed_while_the_cluster_is_hibernated() {
    let world = World::settled("{tls: {certificateDays: 90}}");
    let before = world.secrets.clone();
    let next = |secrets: &ClusterSecrets, now: i64| {
        decide_at_rest(
            &world.cluster,
            secrets,
            &world.user_secrets,
            now,
            &TestIssuer,
        )
    };
    assert!(next(&before, world.now) == Action::Nothing);
    let now = world.now + 61 * DAY;
    let mut secrets = before.clone();
    for _ in 0..10 {
        let Action::Save(updated, _) = next(&secrets, now) else {
            break;
        };
        secrets = *updated;
    }
    assert!(next(&secrets, now) == Action::Nothing);
    assert!(secrets.next.is_none() && secrets.server != before.server);
    assert_eq!(secrets.gossip_key, before.gossip_key);
}

#[test]
fn a_renewal_that_is_due_does_not_wait_for_an_absent_agent() {
    let world = World::settled("{tls: {certificateDays: 90}}");
    let evidence = Evidence {
        unknown: vec!["absent".to_owned()],
        now: world.now + 61 * DAY,
        ..world.evidence()
    };
    let mut secrets = world.secrets.clone();
    assert!(!is_renewing(&secrets, world.now) && is_renewing(&secrets, evidence.now));
    while secrets.server == world.secrets.server {
        match decide_renewal(
            &world.cluster,
            &secrets,
            &world.user_secrets,
            &evidence,
            &TestIssuer,
        ) {
            Action::Save(updated, _) => secrets = *updated,
            other => panic!("{other}"),
        }
    }
    assert_eq!(secrets.authorities, world.secrets.authorities);
}

#[test]
fn certificates_whose_ca_has_expired_are_replaced_although_no_agent_responds() {
    use operator_api::agent::tls::issue::Authority;
    let world = World::settled("{}");
    let asked = Authority {
        common_name: "Agents of prod/demo".to_owned(),
        lifetime: std::time::Duration::from_secs(3600),
        ..Authority::default()
    };
    let brief = TestIssuer.authority(&asked, world.now).unwrap();
    let old = issue::certificates(
        &world.cluster,
        &world.user_secrets,
        Some(&brief),
        world.now,
        &TestIssuer,
    )
    .unwrap();
    let mut secrets = ClusterSecrets {
        authorities: old.authorities,
        signer: None,
        server: old.server.clone(),
        ..world.secrets.clone()
    };
    let evidence = Evidence {
        unknown: vec!["absent".to_owned()],
        now: world.now + DAY,
        ..Evidence::default()
    };
    while secrets.server == old.server {
        match decide_renewal(
            &world.cluster,
            &secrets,
            &world.user_secrets,
            &evidence,
            &TestIssuer,
        ) {
            Action::Save(updated, _) => secrets = *updated,
            other => panic!("{other}"),
        }
        assert!(is_renewing(&secrets, evidence.now));
    }
    assert_eq!(
        pem::trusted_until(&secrets.authorities, &old.server.cert),
        Ok(pem::validity(&brief.cert).unwrap().ends),
        "the new CA has the same name"
    );
}

#[test]
fn certificates_are_reissued_when_the_cluster_domain_changes() {
    let mut world = World::new("{}", all(Stage::Full));
    world.cluster = cluster("{tls: {clusterDomain: k8s.example}}");
    world.settle();
    let name = "demo.prod.svc.k8s.example";
    assert!(pem::has_dns_name(&world.secrets.server.cert, name));
}

#[test]
fn ca_rotation_stops_waiting_for_applications_shortly_before_certificates_expire() {
    let mut world = World::settled("{tls: {certificateDays: 1, caBundle: {}}}");
    world.annotate(certificate_rotation::ROTATE_AUTHORITY, "1");
    assert!(world.waits().is_some());
    world.now += DAY - 600;
    assert_eq!(
        world.next_action().to_string(),
        "all agents trust the new CA"
    );
}

#[test]
fn a_private_key_in_the_ca_bundle_is_not_published() {
    let mut secrets = World::settled("{}").secrets;
    let certificate = secrets.authorities.clone();
    let key = &secrets.server.key;
    secrets.authorities = format!("{key}{certificate}{key}");
    assert_eq!(ca_bundle::text(&secrets), certificate);
}
