//! Rebuilding the cluster's Secret after it was lost at any moment.

use super::*;
use crate::security::user_secrets::UserCertificate;

/// Checks the final state: all agents are connected and nothing is left over from before.
fn whole(world: &World, before: &ClusterSecrets) {
    let secrets = &world.secrets;
    let story = &world.story;
    assert_eq!(secrets.rebuild, RebuildState::Complete, "{story:?}");
    assert!(secrets.next.is_none() && secrets.gossip_old.is_none());
    assert!(secrets.signer.is_some() && secrets.signer != before.signer);
    assert_eq!(certificates(&secrets.authorities).len(), 1, "{story:?}");
    assert!(secrets.tokens == before.tokens, "{story:?}");
    assert_eq!(secrets.stages, before.stages);
    let only = (
        BTreeSet::from([secrets.gossip_key.clone()]),
        secrets.gossip_key.clone(),
    );
    for (agent, keys) in &world.keys {
        assert_eq!(*keys, only, "{agent}: {story:?}");
    }
}

#[test]
fn rebuilding_a_lost_secret_keeps_the_gossip_key_and_tokens_but_replaces_the_ca() {
    let mut world = World::settled("{}");
    let before = world.secrets.clone();
    world.lose(&before, &before);
    let again = &world.secrets;
    assert_eq!(again.rebuild, RebuildState::InProgress);
    assert_eq!(again.gossip_key, before.gossip_key);
    assert!(again.server == before.server && again.client == before.client);
    assert_eq!(again.authorities, before.authorities);
    assert_eq!(again.signer, None);
    world.settle();
    assert_eq!(world.secrets.gossip_key, before.gossip_key);
    whole(&world, &before);
    let because = "the private key of the CA was lost".to_owned();
    assert!(world.story.contains(&because), "{:?}", world.story);
}

#[test]
fn rebuilding_a_lost_secret_keeps_user_certificates() {
    let mut world = World::settled("{}");
    let before = world.secrets.clone();
    let spec =
        "{tls: {mode: Secret, secretRef: {name: servers}, clientSecretRef: {name: clients}}}";
    world.cluster = cluster(spec);
    let certified = |pair: &Pair| {
        Some(Ok(UserCertificate {
            authorities: before.authorities.clone(),
            pair: pair.clone(),
        }))
    };
    world.user_secrets.servers = certified(&before.server);
    world.user_secrets.clients = certified(before.client.as_ref().unwrap());
    world.lose(&before, &before);
    world.settle();
    assert_eq!(world.secrets.rebuild, RebuildState::Complete);
    assert!(world.secrets.server == before.server && world.secrets.client == before.client);
}

#[test]
fn lost_secret_is_rebuilt_at_any_stage_of_enabling_security() {
    let mut world = World::new("{gossip: {}, tls: {}, acl: {}}", Stages::default());
    while world.turn() {
        let mut other = world.clone();
        let mut secrets = other.secrets.clone();
        other.lose(&secrets, &secrets);
        other.settle();
        assert_eq!(other.secrets.stages, all(Stage::Full));
        secrets.stages = all(Stage::Full);
        whole(&other, &secrets);
    }
}

#[test]
fn a_rebuild_fails_if_a_mounted_secret_or_file_is_missing_or_invalid() {
    let cluster = cluster("{}");
    let secrets = made(&cluster, all(Stage::Full));
    let servers = rendered(&secrets, true);
    let clients = rendered(&secrets, false);
    let tried = |servers: Option<&Data>, clients: Option<&Data>| {
        let again = super::super::rebuild(&cluster, all(Stage::Full), servers, clients, now());
        again.map_err(|why| why.to_string())
    };
    assert!(tried(Some(&servers), Some(&clients)).is_ok());
    let why = tried(None, Some(&clients)).unwrap_err();
    assert_eq!(why, "Secret demo-server-secure is missing as well");
    let why = tried(Some(&servers), None).unwrap_err();
    assert_eq!(why, "Secret demo-client-secure is missing as well");
    let needed = [
        "ca.pem",
        "cert.pem",
        "key.pem",
        "gossip-full.json",
        "acl-full.json",
        "token",
    ];
    for file in needed {
        for wrong in [None, Some(&b"Zm9y Z2Vk"[..]), Some(b"{}"), Some(b"\xff")] {
            let spoil = |data: &Data| {
                let mut data = data.clone();
                match wrong {
                    None => drop(data.remove(file)),
                    Some(wrong) => drop(data.insert(file.to_owned(), wrong.to_vec())),
                }
                data
            };
            let mut all = vec![(spoil(&servers), clients.clone(), "demo-server-secure")];
            // The gossip key is read from the servers' Secret.
            if clients.contains_key(file) && file != "gossip-full.json" {
                all.push((servers.clone(), spoil(&clients), "demo-client-secure"));
            }
            for (servers, clients, name) in all {
                let why = tried(Some(&servers), Some(&clients)).unwrap_err();
                assert!(why.contains(name), "{file}: {why}");
                assert!(!why.contains("Z2Vk"), "{file}: {why}");
                assert!(!why.contains(&secrets.tokens.management), "{file}: {why}");
            }
        }
    }
    // A certificate from another point in time is valid, but does not match the CA.
    let other = rendered(&made(&cluster, all(Stage::Full)), true);
    let mut mixed = servers.clone();
    for file in ["cert.pem", "key.pem"] {
        mixed.insert(file.to_owned(), other[file].clone());
    }
    let why = tried(Some(&mixed), Some(&clients)).unwrap_err();
    assert!(
        why.contains("cert.pem: the certificate cannot be verified with ca.pem"),
        "{why}"
    );
}

#[test]
fn security_stages_can_be_parsed_back_from_the_agent_arguments() {
    use Stage::{Disabled, Full, Outgoing, Prepared};
    const STAGES: [Stage; 4] = [Disabled, Prepared, Outgoing, Full];
    for spec in ["{}", "{tls: {httpsOnly: false}}"] {
        let mut cluster = cluster(spec);
        for (gossip, tls) in STAGES
            .into_iter()
            .flat_map(|gossip| STAGES.map(|other| (gossip, other)))
        {
            let acl = gossip;
            let status = cluster.status.get_or_insert_default();
            let security = status.security.get_or_insert_default();
            security.gossip = gossip;
            security.tls = tls;
            security.acl = acl;
            let arguments = agent_files::arguments(&cluster);
            let seen = agent_files::stages_from_arguments(arguments.iter().map(String::as_str));
            assert_eq!(seen, Stages { gossip, tls, acl });
        }
    }
    let acl = |acl: Stage| Stages {
        acl,
        ..Stages::default()
    };
    assert!(acl(Prepared).is_near(acl(Full)));
    assert!(!acl(Disabled).is_near(acl(Full)));
    assert!(!all(Full).is_near(all(Prepared)));
    assert!(all(Full).is_near(all(Outgoing)));
}

mod nightly {
    use super::*;

    /// Includes the cases where a mounted Secret is one change behind.
    #[test]
    #[ignore = "make test-all"]
    fn losing_the_secret_during_any_rotation_disconnects_no_agent() {
        let annotations = [
            gossip_key::ROTATE_KEY,
            certificate_rotation::ROTATE_CERTIFICATES,
            certificate_rotation::ROTATE_AUTHORITY,
        ];
        let mut losses = 0;
        for annotation in annotations {
            let mut world = World::settled("{}");
            let before = world.secrets.clone();
            world.annotate(annotation, "1");
            let mut last = world.secrets.clone();
            while world.turn() {
                let now = world.secrets.clone();
                for (servers, clients) in [(&now, &now), (&now, &last), (&last, &last)] {
                    let mut other = world.clone();
                    other.lose(servers, clients);
                    other.settle();
                    whole(&other, &before);
                    losses += 1;
                }
                last = now;
            }
        }
        assert!(losses > 60, "{losses}");
    }
}
