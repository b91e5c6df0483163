use std::collections::{BTreeMap, BTreeSet};

use operator_api::agent::SeededRandom;
use operator_api::agent::tls::digest_of;
use operator_api::agent::tls::issue::Pair;
use operator_api::agent::tls::pem;

use super::*;
use operator_api::crd::{ConsulCluster, Stage};

mod external_agents;
mod foreign_tokens;
mod issuer;
mod rebuild;
mod rotation;
mod upkeep;
mod user_secrets;

pub(super) use issuer::TestIssuer;

pub(super) fn now() -> i64 {
    1_700_000_000
}

pub(super) fn cluster(spec: &str) -> ConsulCluster {
    let head = "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata: {name: demo, namespace: prod}\n";
    operator_api::crd::read(&format!("{head}spec: {spec}")).unwrap()
}

fn made(cluster: &ConsulCluster, stages: Stages) -> ClusterSecrets {
    let random = SeededRandom::new(7);
    issue(
        cluster,
        &UserSecrets::default(),
        stages,
        now(),
        &random,
        &TestIssuer,
    )
    .unwrap()
}

fn all(stage: Stage) -> Stages {
    Stages {
        gossip: stage,
        tls: stage,
        acl: stage,
    }
}

fn read(secrets: &ClusterSecrets) -> Result<ClusterSecrets, InvalidSecret> {
    let (annotations, data) = written(secrets);
    ClusterSecrets::read(&annotations, &data)
}

fn written(secrets: &ClusterSecrets) -> (BTreeMap<String, String>, Data) {
    let data = secrets.data().into_iter().map(|(key, text)| (key, text.0));
    (secrets.annotations(), data.collect())
}

fn rendered(secrets: &ClusterSecrets, server: bool) -> Data {
    let data = agent_files::data(secrets, server).into_iter();
    data.map(|(key, bytes)| (key, bytes.0)).collect()
}

/// A model of the agents: the certificates, gossip keys and tokens that they use.
#[derive(Clone)]
struct World {
    cluster: ConsulCluster,
    secrets: ClusterSecrets,
    user_secrets: UserSecrets,
    now: i64,
    files: BTreeMap<String, (bool, String, Pair)>,
    keys: BTreeMap<String, (BTreeSet<String>, String)>,
    tokens: bool,
    /// External agents.
    outside: BTreeSet<String>,
    story: Vec<String>,
}

const AGENTS: [(&str, bool); 4] = [("s0", true), ("s1", true), ("s2", true), ("c0", false)];

impl World {
    fn new(spec: &str, stages: Stages) -> Self {
        let cluster = cluster(spec);
        let secrets = made(&cluster, stages);
        let mut world = World {
            cluster,
            secrets,
            user_secrets: UserSecrets::default(),
            now: now(),
            files: BTreeMap::new(),
            keys: BTreeMap::new(),
            tokens: false,
            outside: BTreeSet::new(),
            story: Vec::new(),
        };
        world.start_agents();
        world
    }

    /// A cluster with all features enforced, in which nothing is left to do.
    fn settled(spec: &str) -> Self {
        let mut world = World::new(spec, all(Stage::Full));
        world.settle();
        world
    }

    fn start_agents(&mut self) {
        for (name, _) in AGENTS {
            self.load(name);
            let key = self.secrets.gossip_key.clone();
            let keys = (BTreeSet::from([key.clone()]), key);
            self.keys.insert(name.to_owned(), keys);
        }
    }

    fn load(&mut self, name: &str) {
        let (_, server) = AGENTS.into_iter().find(|(n, _)| *n == name).unwrap();
        let pair = if server {
            self.secrets.server.clone()
        } else {
            self.secrets.client.clone().unwrap()
        };
        let trusted = self.secrets.authorities.clone();
        self.files.insert(name.to_owned(), (server, trusted, pair));
    }

    fn evidence(&self) -> Evidence {
        let files = self.files.iter();
        let files = files.map(|(name, (server, trusted, pair))| {
            let digest = digest_of(Some(trusted), Some(&pair.cert));
            (name.clone(), (*server, digest))
        });
        let mut pool = Keyring {
            num_nodes: AGENTS.len() as u64,
            ..Keyring::default()
        };
        for (keys, primary) in self.keys.values() {
            for key in keys {
                *pool.keys.entry(key.clone()).or_default() += 1;
            }
            *pool.primary_keys.entry(primary.clone()).or_default() += 1;
        }
        Evidence {
            files: files.collect(),
            outside: self.outside.clone(),
            tokens_known: self.tokens,
            keyring: Some(vec![pool]),
            now: self.now,
            ..Evidence::default()
        }
    }

    /// Checks that all agents can talk to each other.
    fn check(&self) {
        for (name, (server, _, pair)) in &self.files {
            for (other, (_, trusted, _)) in &self.files {
                let names = [certificate_name(&self.cluster, *server)];
                let fine = pem::check(trusted, pair, &names, self.now);
                assert_eq!(fine, Ok(()), "{name} at {other}: {:?}", self.story);
            }
        }
        for (name, (keys, primary)) in &self.keys {
            for (other, (known, _)) in &self.keys {
                assert!(
                    known.contains(primary),
                    "{name} at {other}: {:?}",
                    self.story
                );
            }
            // An agent that starts now only has the key in the Secret.
            assert!(keys.contains(&self.secrets.gossip_key), "{:?}", self.story);
            let is_primary = *primary == self.secrets.gossip_key;
            let rest = gossip_key::rotation_in_progress(&self.secrets);
            assert!(rest || is_primary, "{:?}", self.story);
        }
    }

    fn next_action(&self) -> Action {
        let random = SeededRandom::new(self.story.len() as u64);
        let evidence = self.evidence();
        decide(
            &self.cluster,
            &self.secrets,
            &self.user_secrets,
            &evidence,
            &random,
            &TestIssuer,
        )
    }

    /// Carries out one action. A request reaches one agent at a time.
    fn turn(&mut self) -> bool {
        let next = self.next_action();
        match next {
            Action::Nothing => return false,
            Action::Wait(what) => panic!("waits for {what}: {:?}", self.story),
            Action::Publish(_) => panic!("there is no federation"),
            Action::Restart(_) => panic!("there is no DaemonSet"),
            Action::Token(_) => panic!("the management tokens are unknown"),
            Action::CreateTokens => {
                self.tokens = true;
                self.story.push("tokens".into());
            }
            Action::Reload(agents) => {
                self.story.push(format!("reload {agents:?}"));
                self.load(&agents[0]);
            }
            Action::Save(secrets, why) => {
                self.story.push(why);
                // The stored Secret can be read again.
                assert_eq!(read(&secrets), Ok((*secrets).clone()));
                self.secrets = *secrets;
            }
            Action::Keyring(op, key) => {
                self.story.push(format!("{op:?}"));
                let lacks = |(keys, primary): &(BTreeSet<String>, String)| match op {
                    KeyOp::Install => !keys.contains(&key),
                    KeyOp::Use => *primary != key,
                    KeyOp::Remove => keys.contains(&key),
                };
                let found = self.keys.values_mut().find(|keyring| lacks(keyring));
                let (keys, primary) = found.expect("an agent needs this operation");
                match op {
                    KeyOp::Install => drop(keys.insert(key)),
                    KeyOp::Use => *primary = key,
                    KeyOp::Remove => drop(keys.remove(&key)),
                }
            }
        }
        self.check();
        true
    }

    /// Runs all possible actions, and returns the wait that follows. None if nothing is left to do.
    fn waits(&mut self) -> Option<String> {
        loop {
            let next = self.next_action();
            if let Action::Wait(_) = next {
                return Some(next.to_string());
            }
            if !self.turn() {
                return None;
            }
        }
    }

    fn settle(&mut self) {
        for _ in 0..200 {
            if !self.turn() {
                return;
            }
        }
        panic!("did not converge: {:?}", self.story);
    }

    /// Deletes the Secret and rebuilds it from the given versions of the mounted ones.
    fn lose(&mut self, servers: &ClusterSecrets, clients: &ClusterSecrets) {
        let servers = rendered(servers, true);
        let clients = rendered(clients, false);
        let stages = self.secrets.stages;
        let again = super::rebuild(
            &self.cluster,
            stages,
            Some(&servers),
            Some(&clients),
            self.now,
        );
        self.secrets = again.unwrap_or_else(|why| panic!("{why}: {:?}", self.story));
        self.story.push("lost".into());
        self.check();
        assert_eq!(read(&self.secrets), Ok(self.secrets.clone()));
    }

    fn annotate(&mut self, annotation: &str, value: &str) {
        let all = self.cluster.metadata.annotations.get_or_insert_default();
        all.insert(annotation.to_owned(), value.to_owned());
    }
}

#[test]
fn security_features_are_enabled_by_default_only_in_new_clusters() {
    let spec = |text: &str| cluster(text).spec;
    assert_eq!(Stages::initial(&spec("{}")), all(Stage::Full));
    let off = "{gossip: {enabled: false}, tls: {mode: Disabled}, acl: {enabled: false}}";
    assert_eq!(Stages::initial(&spec(off)), Stages::default());
    assert_eq!(next(&spec("{}"), Stages::default()), None);
    assert_eq!(next(&spec("{}"), all(Stage::Full)), None);
}

#[test]
fn security_features_advance_one_stage_at_a_time() {
    use Stage::{Disabled, Full, Outgoing, Prepared};

    let way = |text: &str, from: Stages| {
        let spec = cluster(text).spec;
        let mut seen = vec![from];
        while let Some(stages) = next(&spec, *seen.last().unwrap()) {
            seen.push(stages);
        }
        seen
    };
    let on = "{gossip: {}, tls: {}, acl: {}}";
    let up = way(on, Stages::default());
    let tls: Vec<_> = up.iter().map(|stages| stages.tls).collect();
    assert_eq!(tls, [Disabled, Prepared, Outgoing, Full]);
    let acl: Vec<_> = up.iter().map(|stages| stages.acl).collect();
    assert_eq!(acl, [Disabled, Prepared, Full, Full]);
    let off = "{gossip: {enabled: false}, tls: {mode: Disabled}, acl: {enabled: false}}";
    let down = way(off, all(Full));
    let tls: Vec<_> = down.iter().map(|stages| stages.tls).collect();
    assert_eq!(tls, [Full, Outgoing, Prepared, Disabled]);
    let acl: Vec<_> = down.iter().map(|stages| stages.acl).collect();
    assert_eq!(acl, [Full, Prepared, Disabled, Disabled]);
    // The data directories contain the key.
    assert!(down.iter().all(|stages| stages.gossip == Full));
}

#[test]
fn the_error_for_a_damaged_secret_names_the_key_but_not_its_value() {
    let secrets = made(&cluster("{}"), all(Stage::Full));
    assert_eq!(read(&secrets), Ok(secrets.clone()));
    let (annotations, data) = written(&secrets);
    let error = |data: &Data| {
        ClusterSecrets::read(&annotations, data)
            .unwrap_err()
            .to_string()
    };
    for key in data.keys() {
        let mut less = data.clone();
        less.remove(key);
        let optional =
            key.starts_with("signer") || key.starts_with("client.crt") || key == "tokens.json";
        match ClusterSecrets::read(&annotations, &less) {
            Ok(_) => assert!(optional, "{key}"),
            Err(why) => assert!(why.to_string().contains(key.as_str()), "{key}: {why}"),
        }
        less.insert(key.clone(), vec![0xff, 0xfe]);
        let why = error(&less);
        assert!(why.contains(key.as_str()), "{key}: {why}");

        let mut wrong = data.clone();
        wrong.insert(key.clone(), b"Zm9y Z2Vk".to_vec());
        let why = error(&wrong);
        assert!(why.contains(key.as_str()), "{key}: {why}");
        assert!(!why.contains("Z2Vk"), "{key}: {why}");
    }
    // The certificate and the key are both valid, but do not match.
    let mut mixed = data.clone();
    mixed.insert("server.key".into(), data["client.key"].clone());
    let why = error(&mixed);
    assert!(
        why.contains("server.crt and server.key do not match"),
        "{why}"
    );
    assert!(ClusterSecrets::read(&BTreeMap::new(), &data).is_err());
    assert!(!format!("{secrets:?}").contains(&secrets.tokens.management));
}

#[test]
fn enabling_gossip_encryption_tls_and_acls_at_once_ends_with_all_enforced() {
    let mut world = World::new("{gossip: {}, tls: {}, acl: {}}", Stages::default());
    world.settle();
    assert_eq!(world.secrets.stages, all(Stage::Full));
    assert!(world.tokens);
    // Tokens exist before requests without one are denied.
    let first = &world.story[..3];
    assert!(first.contains(&"tokens".to_owned()), "{:?}", world.story);
    let before = world.secrets.clone();
    world.settle();
    assert_eq!(world.secrets, before);
}

#[test]
fn every_stage_has_valid_configuration_files() {
    let cluster = cluster("{}");
    let secrets = made(&cluster, all(Stage::Full));
    let text = |server: bool, file: &str| {
        String::from_utf8(rendered(&secrets, server)[file].clone()).unwrap()
    };
    for server in [true, false] {
        let files = rendered(&secrets, server);
        for file in files.keys().filter(|file| file.ends_with(".json")) {
            let value: serde_json::Value = serde_json::from_str(&text(server, file)).unwrap();
            assert!(value.is_object(), "{file}");
        }
        let acl = text(server, "acl-full.json");
        assert_eq!(acl.contains(&secrets.tokens.management), server);
        assert_eq!(acl.contains(&secrets.tokens.recovery), server);
        // Clients have neither the CA's key nor the servers' key.
        let pems = files.keys().filter(|file| file.ends_with(".pem"));
        let all: String = pems.map(|file| text(server, file)).collect();
        assert!(!all.contains(&secrets.signer.as_ref().unwrap().key));
        assert_eq!(all.contains(&secrets.server.key), server);
    }
    assert_eq!(text(true, agent_files::TOKEN), secrets.tokens.management);
}
