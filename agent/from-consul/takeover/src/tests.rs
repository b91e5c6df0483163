use serde_json::{Value, json};
use tempfile::TempDir;
use uuid::Uuid;

use super::consul_raft::{ConsulRaft, sample};
use super::plan::{Fence, Server};
use super::probe::Responder;
use super::progress::{Progress, Seen};
use super::*;
use agent_config::testing::load_text;

const SNAPSHOT: &[u8] = include_bytes!("../../../../tests/consul-snapshots/with-acls.snap");

/// The data directory of a stopped Consul agent, which as a server is in term 7.
struct Host {
    directory: TempDir,
    config: Config,
}

impl Host {
    fn new(server: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let text =
            json!({"server": server, "bind_addr": "127.0.0.1", "data_dir": directory.path()});
        let mut config = load_text("a.json", &text.to_string()).unwrap().config;
        config.ports.serf_lan = 0;
        let host = Self { directory, config };
        host.write(
            "serf/local.snapshot",
            "alive: a b 127.0.0.2:8301\nalive: c 127.0.0.3:8301\nnot-alive: c\n",
        );
        if server {
            host.write("raft/raft.db", sample(7, 4));
        }
        host
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn stored(&self, name: &str) -> Value {
        let bytes = fs::read(self.path().join(REGISTRATIONS).join(name));
        bytes.map_or(Value::Null, |bytes| serde_json::from_slice(&bytes).unwrap())
    }

    /// Prepares server `own` of the servers 1 to `count`, of which 1 leads.
    fn prepare(&self, own: u8, count: u8, saved: Option<Fence>) -> Plan {
        let plan = Plan {
            own: server(own).id,
            leader: server(1),
            followers: (2..=count).map(server).collect(),
            term: 7,
            saved,
            fenced_by: Vec::new(),
            non_voters: Vec::new(),
            has_formed: false,
        };
        plan.write(&Env::real(), self.path()).unwrap();
        plan::write_snapshot(&Env::real(), self.path(), SNAPSHOT).unwrap();
        plan
    }

    async fn start(&self) -> Result<Vec<SocketAddr>, Error> {
        at_start(&Env::real(), &self.config).await
    }
}

fn server(number: u8) -> Server {
    // Nothing can listen on port 0.
    let address = ([127, 0, 0, number], 0).into();
    Server {
        id: Uuid::from_u128(number.into()),
        name: format!("s{number}"),
        address,
        gossip: address,
    }
}

#[tokio::test]
async fn server_without_a_takeover_plan_starts_only_if_it_already_has_its_own_cluster() {
    let host = Host::new(true);
    assert!(matches!(host.start().await, Err(Error::NotPrepared(_))));
    assert!(!host.path().join(FORMER).exists());
    agent_raft::clone::write_empty(&Env::real(), &host.path().join(RAFT), Uuid::max()).unwrap();
    host.start().await.unwrap();
    assert_eq!(agent_data_dir::cluster(host.path()), Some(Uuid::max()));
}

#[tokio::test]
async fn follower_starts_only_if_consul_has_stopped_in_the_prepared_term() {
    let host = Host::new(true);
    let plan = host.prepare(2, 3, None);
    let running = ConsulRaft::find(host.path()).unwrap().lock().unwrap();
    assert!(matches!(host.start().await, Err(Error::Running(_))));
    drop(running);
    host.write("raft/raft.db", sample(8, 5));
    assert!(matches!(
        host.start().await,
        Err(Error::Election { found: 8, .. })
    ));
    host.write("raft/raft.db", sample(7, 5));
    assert_eq!(
        host.start().await.unwrap(),
        [server(1).gossip, server(3).gossip]
    );

    // A crash between the two renames.
    fs::rename(host.path().join(RAFT), host.path().join(server::UNFINISHED)).unwrap();
    host.start().await.unwrap();
    assert_eq!(agent_data_dir::cluster(host.path()), Some(plan.cluster()));

    host.write(LAST_SEEN, r#"{"last_seen_unix": 1}"#);
    undo(&Env::real(), host.path()).unwrap();
    assert!(!host.path().join(LAST_SEEN).exists());
    assert_eq!(
        fs::read(host.path().join("raft/raft.db")).unwrap(),
        sample(7, 5)
    );
    assert!(matches!(host.start().await, Err(Error::NotPrepared(_))));
}

#[tokio::test(start_paused = true)]
async fn consuls_last_leader_starts_only_if_its_snapshot_is_saved_and_its_followers_wait() {
    let host = Host::new(true);
    host.prepare(1, 3, None);
    assert!(matches!(host.start().await, Err(Error::NotSaved)));
    host.prepare(1, 3, Some(Fence::NoQuorum));
    assert!(matches!(host.start().await, Err(Error::NotWaiting(_))));
    assert!(ConsulRaft::find(host.path()).is_some());
}

#[tokio::test]
async fn single_server_starts_only_if_its_log_is_unchanged_since_the_snapshot() {
    let host = Host::new(true);
    let fingerprint = ConsulRaft::find(host.path())
        .unwrap()
        .fingerprint()
        .unwrap();
    host.prepare(1, 1, Some(Fence::SameLog(fingerprint)));
    host.write("raft/raft.db", sample(7, 5));
    assert!(matches!(host.start().await, Err(Error::Written)));
    host.write("raft/raft.db", sample(7, 4));
    host.start().await.unwrap();
    assert!(!may_have_writes(&Env::real(), host.path()).await);
    let last = agent_data_dir::clone::last_entry(&Env::real(), host.path()).await;
    assert!(
        last.unwrap().unwrap().index
            > agent_data_dir::consul_snapshot::read(SNAPSHOT)
                .unwrap()
                .about
                .index
    );
}

/// Runs the server ports of the first followers, which wait with the Raft ID 42. Updates their addresses in the plan.
async fn serve(plan: &mut Plan, followers: usize, config: &Config) {
    let mut listeners = Vec::new();
    for follower in &mut plan.followers[..followers] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        follower.address = listener.local_addr().unwrap();
        listeners.push((follower.id, listener));
    }
    let progress = Progress {
        cluster: plan.cluster(),
        is_serving: false,
    };
    for (node_id, listener) in listeners {
        let tls = agent_tls::Tls::load(config).unwrap();
        let config = config.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let own = || Responder {
                    node_id,
                    waiting_as: Some(42),
                    progress,
                };
                drop(probe::intercept(Box::new(stream), &config, &tls, own).await);
            }
        });
    }
}

#[tokio::test]
async fn follower_responds_only_to_a_leader_with_the_same_plan() {
    let host = Host::new(true);
    let mut plan = host.prepare(2, 3, None);
    serve(&mut plan, 1, &host.config).await;
    let later = Plan {
        term: 8,
        ..plan.clone()
    };
    for (asking, number, expected) in [(&plan, 2, Some(42)), (&later, 2, None), (&plan, 3, None)] {
        let asked = Server {
            address: plan.followers[0].address,
            ..server(number)
        };
        let response = probe::ask(&Env::real(), asking.cluster(), &asked).await;
        assert_eq!(response.ok(), expected);
    }
}

#[tokio::test]
async fn follower_with_a_later_term_starts_only_if_consul_cannot_have_elected_a_leader() {
    let host = Host::new(true);
    let mut plan = host.prepare(5, 5, None);
    serve(&mut plan, 3, &host.config).await;
    check_term(&Env::real(), &plan, 9).await.unwrap();
    plan.non_voters = vec![server(2).id, server(3).id];
    assert!(matches!(
        check_term(&Env::real(), &plan, 9).await,
        Err(Error::Election { .. })
    ));
}

#[tokio::test]
async fn leader_refuses_its_snapshot_if_a_follower_has_run_consul_since_it_was_saved() {
    let host = Host::new(true);
    let mut plan = host.prepare(1, 2, Some(Fence::NoQuorum));
    serve(&mut plan, 1, &host.config).await;
    for (raft_id, starts) in [(41, false), (42, true)] {
        plan.fenced_by = vec![raft_id];
        plan.write(&Env::real(), host.path()).unwrap();
        assert_eq!(host.start().await.is_ok(), starts);
    }
}

#[tokio::test]
async fn client_trusts_only_a_known_server_with_its_gossip_key() {
    let keyring = |letters: &[char]| {
        let keys = letters
            .iter()
            .map(|letter| format!("{letter}{}==", "A".repeat(21)));
        json!(keys.collect::<Vec<_>>()).to_string()
    };
    let host = Host::new(true);
    let client = Host::new(false);
    let env = Env::real();
    let mut plan = host.prepare(2, 3, None);
    serve(&mut plan, 1, &host.config).await;
    let known = &plan.followers[0];
    let believes = async |server| {
        matches!(
            progress::see(&env, &client.config, server).await,
            Seen::Agent(_)
        )
    };
    let unknown = Server {
        id: Uuid::max(),
        ..known.clone()
    };
    assert!(believes(known).await);
    assert!(!believes(&unknown).await);

    client.write("serf/local.keyring", keyring(&['a']));
    assert!(!believes(known).await);
    host.write("serf/local.keyring", keyring(&['b']));
    assert!(!believes(known).await);
    host.write("serf/local.keyring", keyring(&['b', 'a']));
    assert!(believes(known).await);
}

#[tokio::test]
async fn client_with_tls_trusts_only_a_server_of_its_ca() {
    let mut host = Host::new(true);
    let mut client = Host::new(false);
    for name in ["own", "other"] {
        let issued = rcgen::generate_simple_self_signed(["server.dc1.consul".to_owned()]).unwrap();
        host.write(name, issued.cert.pem());
        host.write(&format!("{name}.key"), issued.signing_key.serialize_pem());
    }
    client.config.tls.rpc.verify_outgoing = true;
    client.config.tls.rpc.ca_file = Some(host.path().join("own"));

    for name in [None, Some("other"), Some("own")] {
        host.config.tls.rpc.cert_file = name.map(|name| host.path().join(name));
        host.config.tls.rpc.key_file = name.map(|name| host.path().join(format!("{name}.key")));
        let mut plan = host.prepare(2, 3, None);
        serve(&mut plan, 1, &host.config).await;
        let seen = progress::see(&Env::real(), &client.config, &plan.followers[0]).await;
        assert_eq!(
            matches!(seen, Seen::Agent(_)),
            name == Some("own"),
            "{seen:?}"
        );
    }
}

#[test]
fn snapshot_of_an_earlier_attempt_is_kept() {
    let host = Host::new(true);
    for content in ["first", "second", "third"] {
        plan::write_snapshot(&Env::real(), host.path(), content.as_bytes()).unwrap();
    }
    let read = |name| fs::read_to_string(host.path().join(FORMER).join(name)).unwrap();
    assert_eq!(
        ["consul.snap.1", "consul.snap.2", "consul.snap"].map(read),
        ["first", "second", "third"]
    );
}

#[test]
fn node_is_kept_for_fifteen_minutes_while_its_agent_has_not_joined() {
    let store = server::first_state(SNAPSHOT, 0).unwrap();
    let node = store.gossip_nodes_after("").next().unwrap();
    assert!(awaited::is_awaited(&store, node, 899_000));
    assert!(!awaited::is_awaited(&store, node, 900_000));
    assert_ne!(store.acl().bootstrapped(), 0);
}

#[tokio::test]
async fn registrations_survive_a_takeover_an_undo_and_a_second_takeover() {
    let host = Host::new(false);
    for (name, file) in [
        (
            "services/1",
            json!({"Token": "t", "Service": {"ID": "web1", "Service": "web", "Tags": null,
            "Weights": {"Passing": 3, "Warning": 0}, "Proxy": {"Mode": "", "Expose": {}}, "CreateIndex": 0}}),
        ),
        (
            "services/2",
            json!({"Service": {"ID": "old", "Service": "old"}}),
        ),
        (
            "checks/1",
            json!({"Check": {"CheckID": "beat", "Name": "b", "ServiceID": "web1", "Status": "passing"},
            "ChkType": {"CheckID": "", "TTL": 9_000_000_000_u64, "Interval": 0, "Status": "passing"}}),
        ),
        (
            "checks/2",
            json!({"Check": {"CheckID": "_node_maintenance", "Notes": "why"}, "ChkType": null}),
        ),
        (
            "checks/state/1",
            json!({"CheckID": "beat", "Status": "warning", "Output": "o", "Expires": 5}),
        ),
    ] {
        host.write(name, file.to_string());
    }
    let assert_stored = || {
        let web = json!({"id": "web1", "name": "web", "token": "t", "weights": {"passing": 3, "warning": 0}});
        assert_eq!(host.stored("services/web1")["Definition"], web);
        assert_eq!(
            host.stored("checks/beat")["Definition"]["serviceid"],
            "web1"
        );
        assert_eq!(
            host.stored("checks/_node_maintenance")["Definition"]["notes"],
            "why"
        );
        let state =
            json!({"CheckID": "beat", "Status": "warning", "Output": "o", "ExpiresUnixMs": 5000});
        assert_eq!(host.stored("checks/state/beat"), state);
        assert_eq!(host.stored("services/old"), Value::Null);
    };
    assert_eq!(host.start().await.unwrap(), [([127, 0, 0, 2], 8301).into()]);
    fs::remove_file(host.path().join("registrations/services/old")).unwrap();
    assert_eq!(host.start().await.unwrap(), []);
    assert_stored();
    undo(&Env::real(), host.path()).unwrap();
    assert_eq!(host.start().await.unwrap().len(), 1);
    assert_stored();
    assert_eq!(host.stored("checks/beat")["Definition"]["token"], "t");
}

#[tokio::test]
async fn takeover_fails_if_a_check_has_an_unknown_type() {
    let host = Host::new(false);
    host.write(
        "checks/1",
        r#"{"Check": {"CheckID": "c", "Name": "c"}, "ChkType": {"NewKind": "x"}}"#,
    );
    assert!(matches!(host.start().await, Err(Error::Registrations(_))));
}

#[tokio::test]
async fn client_joins_the_prepared_servers_until_it_belongs_to_a_cluster() {
    let host = Host::new(false);
    let servers = [server(1).gossip];
    undo(&Env::real(), host.path()).unwrap();
    plan::write_servers(&Env::real(), host.path(), &servers).unwrap();
    assert!(host.start().await.unwrap().starts_with(&servers));
    assert_eq!(host.start().await.unwrap(), servers);
    host.write("serf/local.snapshot", r#"{"cluster": "c"}"#);
    assert_eq!(host.start().await.unwrap(), []);
}

#[test]
fn recovery_token_stored_by_consul_before_1_11_is_read() {
    let tokens: agent_config::Tokens = serde_json::from_str(r#"{"agent_master": "t"}"#).unwrap();
    assert_eq!(tokens.agent_recovery.0, "t");
}

#[test]
fn client_that_never_joined_can_return_to_consul() {
    let directory = tempfile::tempdir().unwrap();
    let refused = undo(&Env::real(), directory.path());
    assert!(matches!(refused, Err(Error::NotTakenOver(_))));
    undo_client(&Env::real(), directory.path()).unwrap();
}
