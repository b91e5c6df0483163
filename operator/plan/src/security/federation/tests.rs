//! Simulates the operators of several datacenters, which share only the records and the keyring.

use kube_core::ResourceExt as _;
use operator_api::agent::tls::digest_of as files_digest;
use operator_api::agent::tls::issue::Pair;
use operator_api::agent::{Random as _, SeededRandom};

use super::*;
use crate::security::tests::{TestIssuer, now};
use crate::security::{
    Data, IssueError, KeyOp, Keyring, Stages, certificate_name, decide, decide_at_rest, issue,
};

const TOKEN: &str = "8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11";

fn cluster(datacenter: &str) -> ConsulCluster {
    let secret = if datacenter == "dc1" {
        ""
    } else {
        "secretName: exported"
    };
    let spec = format!(
        "{{datacenter: {datacenter}, externalAccess: {{type: HostPort}}, federation: {{primaryDatacenter: dc1, {secret}}}}}"
    );
    crate::security::tests::cluster(&spec)
}

struct Site {
    cluster: ConsulCluster,
    secrets: ClusterSecrets,
    /// The CAs and the certificate that the site's servers have loaded.
    files: (String, Pair),
}

struct World {
    sites: Vec<Site>,
    records: BTreeMap<String, Record>,
    /// The keyring of all agents, with the key in use first.
    keys: Vec<String>,
    random: SeededRandom,
    /// A datacenter that gossip has reaped.
    away: &'static str,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = World {
            sites: Vec::new(),
            records: BTreeMap::new(),
            keys: Vec::new(),
            random: SeededRandom::new(seed),
            away: "",
        };
        world.create("dc1", &BTreeMap::new()).unwrap();
        world.keys.push(world.sites[0].secrets.gossip_key.clone());
        world
    }

    fn with_secondary() -> Self {
        let mut world = World::new(1);
        world.add("dc2");
        world.settle(&[0, 1]);
        world
    }

    fn export(&mut self, datacenter: &str) -> BTreeMap<String, Data> {
        let primary = &self.sites[0];
        let address = "192.0.2.1:8302".parse().unwrap();
        let mut export = Export::new(
            &primary.cluster,
            &primary.secrets,
            datacenter,
            &[address],
            now(),
            &TestIssuer,
        )
        .unwrap();
        export.replication_token = TOKEN.to_owned();
        let policy = export.expected_record(now()).policy(datacenter, "dc1");
        let policy = serde_json::to_value(policy).unwrap();
        self.records
            .insert(datacenter.to_owned(), Record::of_policy(&policy).unwrap());
        [("exported".to_owned(), export.data())].into()
    }

    fn create(
        &mut self,
        datacenter: &str,
        secrets: &BTreeMap<String, Data>,
    ) -> Result<(), IssueError> {
        let cluster = cluster(datacenter);
        let user = UserSecrets::read(&cluster, secrets, now());
        let stages = Stages::initial(&cluster.spec);
        let secrets = issue(&cluster, &user, stages, now(), &self.random, &TestIssuer)?;
        let files = (secrets.server_authorities(), secrets.server.clone());
        self.sites.push(Site {
            cluster,
            secrets,
            files,
        });
        Ok(())
    }

    fn add(&mut self, datacenter: &str) {
        let exported = self.export(datacenter);
        self.create(datacenter, &exported).unwrap();
    }

    fn request(&mut self, site: usize, what: &str) {
        let annotations = self.sites[site].cluster.annotations_mut();
        annotations.insert(format!("consulcluster.dev/rotate-{what}"), "1".to_owned());
    }

    /// One reconcile of one operator.
    fn turn(&mut self, site: usize) -> Action {
        let alive = self
            .sites
            .iter()
            .map(|site| site.cluster.spec.agent_datacenter())
            .filter(|name| name != self.away)
            .collect();
        let Site {
            cluster,
            secrets,
            files,
        } = &mut self.sites[site];
        let evidence = Evidence {
            files: [(
                "s".to_owned(),
                (true, files_digest(Some(&files.0), Some(&files.1.cert))),
            )]
            .into(),
            tokens_known: true,
            keyring: Some(vec![Keyring {
                keys: self.keys.iter().map(|key| (key.clone(), 1)).collect(),
                primary_keys: [(self.keys[0].clone(), 1)].into(),
                num_nodes: 1,
                ..Keyring::default()
            }]),
            records: Some(Records {
                all: self.records.clone(),
                alive,
                is_writable: true,
            }),
            now: now(),
            ..Evidence::default()
        };
        let action = decide(
            cluster,
            secrets,
            &UserSecrets::default(),
            &evidence,
            &self.random,
            &TestIssuer,
        );
        match action.clone() {
            Action::Save(saved, _) => *secrets = *saved,
            Action::Reload(_) => *files = (secrets.server_authorities(), secrets.server.clone()),
            Action::Publish(record) => {
                drop(self.records.insert(cluster.spec.agent_datacenter(), record))
            }
            Action::Keyring(KeyOp::Install, key) => self.keys.push(key),
            Action::Keyring(KeyOp::Use, key) => self.keys.sort_by_key(|known| *known != key),
            Action::Keyring(KeyOp::Remove, key) => self.keys.retain(|known| *known != key),
            Action::Token(_) => panic!("the management tokens are unknown"),
            Action::Nothing | Action::Wait(_) | Action::CreateTokens | Action::Restart(_) => {}
        }
        self.check();
        action
    }

    /// Asserts that all servers accept each other's certificates, and that each datacenter's startup key is in the keyring.
    fn check(&self) {
        for site in &self.sites {
            let name = [certificate_name(&site.cluster, true)];
            for other in &self.sites {
                let accepted = pem::check(&other.files.0, &site.files.1, &name, now());
                assert_eq!(
                    accepted,
                    Ok(()),
                    "{name:?} at {}",
                    other.cluster.spec.datacenter
                );
            }
            assert!(self.keys.contains(&site.secrets.gossip_key), "{name:?}");
        }
    }

    /// Lets these operators run in a random order until none acts. Returns what they wait for.
    fn settle(&mut self, sites: &[usize]) -> String {
        for _ in 0..100 {
            for _ in 0..self.random.below(6) {
                let site = sites[self.random.below(sites.len() as u64) as usize];
                self.turn(site);
            }
            let mut actions: Vec<Action> = sites.iter().map(|site| self.turn(*site)).collect();
            actions.retain(|action| *action != Action::Nothing);
            if actions.iter().all(|next| matches!(next, Action::Wait(_))) {
                return actions.iter().map(Action::to_string).collect();
            }
        }
        panic!("the operators never converge")
    }
}

#[test]
#[ignore = "make test-e2e"]
fn rotations_in_any_order_keep_the_federation_connected_and_retire_old_keys() {
    for seed in 0..2 {
        let mut world = World::new(seed);
        let key = world.keys[0].clone();
        let authority = world.sites[0].secrets.authorities.clone();
        world.add("dc2");
        world.add("dc3");
        assert_eq!(world.settle(&[0, 1, 2]), "");
        assert!(world.sites.iter().all(|site| site.secrets.signer.is_some()));
        for (site, what) in [
            (0, "authority"),
            (0, "gossip-key"),
            (1, "authority"),
            (1, "gossip-key"),
            (2, "certificates"),
        ] {
            world.request(site, what);
        }
        assert_eq!(world.settle(&[0, 1, 2]), "");
        assert!(world.keys.len() == 1 && world.keys[0] != key);
        for site in &world.sites {
            assert_eq!(certificates(&site.files.0).len(), 3);
            assert!(!holds_all(&site.files.0, &authority));
        }
    }
}

#[test]
fn rotation_waits_until_each_exported_datacenter_has_joined_or_is_removed() {
    for what in ["authority", "gossip-key"] {
        let mut world = World::new(1);
        let exported = world.export("dc2");
        world.export("dc3");
        world.request(0, what);
        let waits = world.settle(&[0]);
        assert!(
            waits.contains("delete the ACL policy consul-operator-federation-dc2"),
            "{waits}"
        );
        world.create("dc2", &exported).unwrap();
        assert!(world.settle(&[0, 1]).contains("datacenter dc3"));
        assert!(world.sites[1].secrets.signer.is_some());
        world.records.remove("dc3");
        assert_eq!(world.settle(&[0, 1]), "");
    }
}

#[test]
fn an_unavailable_datacenter_does_not_block_certificate_renewal() {
    let mut world = World::with_secondary();
    let before = world.sites[0].files.1.cert.clone();
    world.request(0, "gossip-key");
    world.settle(&[0]);
    world.request(0, "certificates");
    assert!(world.settle(&[0]).contains("new gossip key"));
    assert_ne!(world.sites[0].files.1.cert, before);
}

#[test]
fn old_or_missing_records_do_not_remove_trusted_cas() {
    let mut world = World::new(1);
    world.add("dc2");
    let old = world.records.clone();
    world.settle(&[0, 1]);
    for restored in [old, BTreeMap::new()] {
        world.records = restored;
        world.settle(&[0]);
        assert_eq!(world.settle(&[0, 1]), "");
    }
}

#[test]
fn hibernated_datacenter_does_not_switch_to_a_ca_that_other_datacenters_do_not_trust() {
    let mut world = World::with_secondary();
    world.request(0, "authority");
    let site = &mut world.sites[0];
    let user = UserSecrets::default();
    while let Action::Save(saved, _) =
        decide_at_rest(&site.cluster, &site.secrets, &user, now(), &TestIssuer)
    {
        site.secrets = *saved;
    }
    assert_eq!(site.secrets.server.cert, site.files.1.cert);
}

#[test]
fn federation_secret_omits_the_ca_key_and_is_valid_for_only_one_datacenter() {
    let mut world = World::new(1);
    let exported = world.export("dc2");
    let signer = world.sites[0].secrets.signer.clone().unwrap();
    assert!(
        exported["exported"]
            .values()
            .all(|value| *value != signer.key.as_bytes())
    );
    let error = world.create("dc3", &exported).unwrap_err().to_string();
    assert!(error.contains("exported for datacenter \"dc2\""), "{error}");
    let error = world
        .create("dc2", &BTreeMap::new())
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("Secret exported is missing"), "{error}");
}

#[test]
fn no_datacenter_stores_a_new_gossip_key_until_all_have_accepted_it() {
    let mut world = World::new(1);
    world.add("dc2");
    world.export("dc3");
    world.request(0, "gossip-key");
    assert!(world.settle(&[0, 1]).contains("datacenter dc3"));
    assert_eq!(world.keys.len(), 2);
    assert_eq!(world.sites[1].secrets.gossip_key, world.keys[0]);
}

#[test]
fn old_gossip_key_is_not_removed_while_a_datacenter_is_down() {
    let mut world = World::with_secondary();
    let old = world.keys[0].clone();
    world.request(0, "gossip-key");
    for site in [1, 0].into_iter().cycle().take(100) {
        if world.sites[0].secrets.gossip_old.is_none() {
            world.turn(site);
        }
    }
    world.away = "dc2";
    assert!(world.settle(&[0]).contains("datacenter dc2"));
    assert_eq!(world.keys[0], old);
    world.away = "";
    assert_eq!(world.settle(&[0, 1]), "");
    assert!(!world.keys.contains(&old));
}

#[test]
fn a_primary_keeps_its_secondaries_when_spec_federation_is_removed() {
    let mut world = World::with_secondary();
    world.sites[0].cluster.spec.federation = None;
    world.request(0, "authority");
    assert!(world.settle(&[0]).contains("dc2 to trust the new CA"));
    world.sites.pop();
    world.records.remove("dc2");
    assert_eq!(world.settle(&[0]), "");
    assert!(!is_active(
        &world.sites[0].cluster,
        Some(&world.sites[0].secrets)
    ));
}

#[test]
fn federation_secret_conflicts_only_if_it_is_newer_and_has_an_unknown_gossip_key() {
    let mut world = World::new(1);
    let first = world.export("dc2");
    world.create("dc2", &first).unwrap();
    let retained = world.sites[1].secrets.clone();
    world.request(0, "gossip-key");
    world.settle(&[0, 1]);
    let current = world.sites[1].secrets.clone();
    let second = world.export("dc2");
    let read =
        |data: &BTreeMap<String, Data>| Export::read(&cluster("dc2"), &data["exported"]).unwrap();
    assert!(!read(&first).has_other_key(&current) && !read(&second).has_other_key(&current));
    assert!(read(&second).has_other_key(&retained));
}
