//! Tests of [`Local`] with an in-memory disk that survives agent restarts.

mod aliases;
mod check_ids;
mod expired_tokens;
mod restarts;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};

use futures::future::{BoxFuture, FutureExt as _, ready};
use tokio::sync::watch;
use tokio::time::Instant;

use super::definitions::Source;
use super::{CatalogToken, Error, Local, MemberPeriod, NODE_MAINTENANCE, Servers, Settings};
use crate::LocalView;
use agent_acl::Permissions;
use agent_config::service_definition::RawDefinition;
use agent_env::{Env, MemoryDisk};
use agent_rpc::{Error as RpcError, ReadOptions, Reply};
use agent_state::{Answer, CheckStatus, Command, Node, Outcome, Query, Stamped, Store};
use agent_types::Secret;

static NO_TOKEN: Secret = Secret(String::new());

struct TestAgent {
    env: Env,
}

impl TestAgent {
    fn new() -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let env = Env {
            disk,
            ..Env::real()
        };
        Self { env }
    }

    fn local(&self) -> Local {
        let settings = Settings {
            node: Node {
                node: "n".into(),
                ..Node::default()
            },
            data_dir: Some(PathBuf::from("/data")),
            output_max: 4096,
            discard_output: false,
            update_interval: Duration::ZERO,
            scripts_from_api: false,
            scripts_from_files: true,
            sidecar_ports: Some((21000, 21255)),
            expose_ports: Some((21500, 21755)),
            tls: None,
            acl_enabled: false,
        };
        Local::new(self.env.clone(), settings)
    }

    /// Restarts the agent with these services in configuration files.
    async fn restart(&self, files: &[Value]) -> Local {
        let local = self.local();
        let files: Vec<_> = files.iter().map(service).collect();
        local.open(&files, &[]).await.expect("valid");
        local
    }
}

fn service(value: &Value) -> RawDefinition {
    RawDefinition::service_in_file(value.clone()).expect("valid")
}

fn check(value: Value) -> RawDefinition {
    RawDefinition::check(value).expect("an object").0
}

fn ids(local: &Local) -> (Vec<String>, Vec<String>) {
    let services = local.services().into_keys().collect();
    (services, local.checks().into_keys().collect())
}

impl Local {
    fn open_view(&self) -> LocalView<'_> {
        self.view(Permissions::unrestricted())
    }
}

#[tokio::test]
async fn registrations_from_the_api_survive_a_restart() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let web = json!({"name": "web", "id": "a/b c", "check": {"ttl": "1h"}});
    local
        .open_view()
        .register_service(&service(&web), false)
        .await
        .expect("valid");
    local
        .open_view()
        .register_check(&check(json!({"Name": "disk", "TTL": "1h"})))
        .await
        .expect("valid");
    let long = "x".repeat(1000);
    local
        .open_view()
        .register_check(&check(json!({"Name": long, "TTL": "1h"})))
        .await
        .expect("valid");
    local
        .open_view()
        .heartbeat("service:a/b c", CheckStatus::Passing, "fine", &NO_TOKEN)
        .await
        .expect("a TTL check");
    local
        .open_view()
        .set_maintenance(None, Some("repairs"), "")
        .await
        .expect("valid");

    let before = ids(&local);
    drop(local);
    let local = agent.restart(&[]).await;
    assert_eq!(ids(&local), before);
    let kept = local.check("service:a/b c").expect("kept").row;
    assert_eq!(
        (kept.status, kept.output.as_str()),
        (CheckStatus::Passing, "fine")
    );
    assert_eq!(
        local.check("disk").expect("kept").row.status,
        CheckStatus::Critical
    );
    assert_eq!(
        local.check(NODE_MAINTENANCE).expect("kept").row.notes,
        "repairs"
    );

    local
        .open_view()
        .deregister_service("a/b c")
        .await
        .expect("there");
    local
        .open_view()
        .deregister_check("disk")
        .await
        .expect("there");
    local
        .open_view()
        .deregister_check(&long)
        .await
        .expect("there");
    local
        .open_view()
        .set_maintenance(None, None, "")
        .await
        .expect("there");
    let local = agent.restart(&[]).await;
    assert_eq!(ids(&local), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn restored_check_expires_in_time_although_the_clock_was_set_back() {
    struct NoTime;
    impl agent_env::Clock for NoTime {
        fn unix_ms(&self) -> u64 {
            0
        }
    }
    let mut agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let disk = check(json!({"Name": "disk", "TTL": "30s"}));
    local
        .open_view()
        .register_check(&disk)
        .await
        .expect("valid");
    local
        .open_view()
        .heartbeat("disk", CheckStatus::Passing, "", &NO_TOKEN)
        .await
        .expect("a TTL check");
    drop(local);
    agent.env.clock = Arc::new(NoTime);
    let local = agent.restart(&[]).await;
    let status = local.check("disk").expect("kept").row.status;
    assert_eq!(status, CheckStatus::Passing);
    let end = local.table().next_deadline();
    assert_eq!(end, Some(Instant::now() + Duration::from_secs(30)));
}

#[tokio::test]
async fn configuration_files_take_precedence_over_persisted_services() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let web = |port: u16| json!({"name": "web", "port": port});
    local
        .open_view()
        .register_service(&service(&web(1)), false)
        .await
        .expect("valid");
    let local = agent.restart(&[web(2)]).await;
    let own = local.service("web").expect("there");
    assert_eq!((own.row.port, own.source), (2, Source::File));
    // The persisted service is deleted: without the file, nothing is left.
    let local = agent.restart(&[]).await;
    assert_eq!(ids(&local).0, Vec::<String>::new());
}

#[tokio::test]
async fn reload_applies_completely_or_not_at_all() {
    let agent = TestAgent::new();
    let local = agent
        .restart(&[json!({"name": "web", "check": {"ttl": "1h"}})])
        .await;
    local
        .open_view()
        .heartbeat("service:web", CheckStatus::Passing, "", &NO_TOKEN)
        .await
        .expect("a TTL check");

    let orphan = check(json!({"Name": "c", "TTL": "1h", "ServiceID": "nope"}));
    let refused = local.reload(&[], &[orphan]).expect_err("no such service");
    assert_eq!(refused.to_string(), "ServiceID \"nope\" does not exist");
    let of_removed = check(json!({"Name": "c", "TTL": "1h", "ServiceID": "web"}));
    let refused = local.reload(&[], &[of_removed]);
    refused.expect_err("the service is no longer in the files");
    assert_eq!(ids(&local).0, ["web"]);

    let same = service(&json!({"name": "web", "check": {"ttl": "1h"}}));
    local
        .reload(&[same, service(&json!({"name": "db"}))], &[])
        .expect("valid");
    assert_eq!(ids(&local).0, ["db", "web"]);
    let kept = local.check("service:web").expect("there").row.status;
    assert_eq!(kept, CheckStatus::Passing, "unchanged definition");
}

#[tokio::test]
async fn check_in_a_file_may_belong_to_a_service_from_the_api() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let web = service(&json!({"name": "web", "id": "w1"}));
    local
        .open_view()
        .register_service(&web, false)
        .await
        .expect("valid");
    let in_file = [check(json!({"Name": "c", "TTL": "1h", "ServiceID": "w1"}))];
    local.reload(&[], &in_file).expect("the service is there");
    let local = agent.local();
    local.open(&[], &in_file).await.expect("persisted");
    let found = local.check("c").expect("there");
    assert_eq!(
        (found.row.service_name.as_str(), found.source),
        ("web", Source::File)
    );
}

#[tokio::test]
async fn scripts_run_only_from_permitted_sources() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let script = json!({"Name": "c", "Args": ["true"], "Interval": "1h"});
    let refused = local
        .open_view()
        .register_check(&check(script.clone()))
        .await;
    assert!(matches!(refused, Err(Error::NoScripts)));
    assert_eq!(ids(&local).1, Vec::<String>::new());
    local.reload(&[], &[check(script)]).expect("from a file");
}

#[tokio::test]
async fn registering_a_service_again_keeps_its_other_checks_unless_replacement_is_requested() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let two = json!({"name": "web", "checks": [{"ttl": "1h"}, {"ttl": "1h"}]});
    let single = json!({"name": "web", "check": {"ttl": "1h", "checkid": "only"}});
    local
        .open_view()
        .register_service(&service(&two), false)
        .await
        .expect("valid");
    local
        .open_view()
        .set_maintenance(Some("web"), Some(""), "")
        .await
        .expect("valid");
    local
        .open_view()
        .register_service(&service(&single), false)
        .await
        .expect("valid");
    assert_eq!(ids(&local).1.len(), 4);
    local
        .open_view()
        .register_service(&service(&single), true)
        .await
        .expect("valid");
    assert_eq!(ids(&local).1, ["_service_maintenance:web", "only"]);
}

#[tokio::test]
async fn sidecar_is_registered_and_removed_with_its_service_and_keeps_its_port() {
    let agent = TestAgent::new();
    let file = json!({"name": "db", "port": 21000, "connect": {"sidecar_service": {}}});
    let local = agent.restart(std::slice::from_ref(&file)).await;
    let port = |local: &Local, id: &str| local.service(id).expect("there").row.port;
    assert_eq!(port(&local, "db-sidecar-proxy"), 21001);

    let web = json!({"name": "web", "port": 80, "connect": {"sidecar_service": {}}});
    let web = service(&web);
    local
        .open_view()
        .register_service(&web, false)
        .await
        .expect("valid");
    assert_eq!(port(&local, "web-sidecar-proxy"), 21002);
    local
        .open_view()
        .register_service(&web, false)
        .await
        .expect("valid");
    assert_eq!(
        port(&local, "web-sidecar-proxy"),
        21002,
        "keeps its own port"
    );

    let file_services: Vec<_> = [file].iter().map(service).collect();
    local.reload(&file_services, &[]).expect("valid");
    assert_eq!(port(&local, "db-sidecar-proxy"), 21001);

    // The port of the first sidecar is free after its removal from the files; the second one's port is persisted.
    let other = json!({"name": "cache", "connect": {"sidecar_service": {}}});
    let local = agent.restart(&[other]).await;
    assert_eq!(port(&local, "web-sidecar-proxy"), 21002);
    assert_eq!(
        ids(&local).0,
        ["cache", "cache-sidecar-proxy", "web", "web-sidecar-proxy"]
    );
    assert_eq!(port(&local, "cache-sidecar-proxy"), 21000);

    local
        .open_view()
        .deregister_service("web")
        .await
        .expect("there");
    local.reload(&[], &[]).expect("valid");
    assert_eq!(ids(&local), (vec![], vec![]));
    let local = agent.restart(&[]).await;
    assert_eq!(ids(&local), (vec![], vec![]));
}

#[tokio::test]
async fn checks_of_a_running_service_and_its_sidecar_pass_right_after_the_agent_starts() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    let check = json!({"tcp": address.to_string(), "interval": "1000h"});
    let sidecar = json!({"sidecar_service": {"check": check}});
    let web = json!({"name": "web", "port": 80, "check": check, "connect": sidecar});
    let local = TestAgent::new().restart(&[web]).await;
    let statuses: Vec<_> = local
        .checks()
        .values()
        .map(|check| check.row.status)
        .collect();
    assert_eq!(statuses, [CheckStatus::Passing; 2]);
}

#[tokio::test]
async fn service_with_a_sidecars_name_is_not_removed_as_a_sidecar() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    for name in ["web", "web-sidecar-proxy"] {
        register(&local, name).await;
    }
    local
        .open_view()
        .deregister_service("web")
        .await
        .expect("there");
    assert_eq!(ids(&local).0, ["web-sidecar-proxy"]);
}

#[tokio::test]
async fn persisted_service_of_an_older_version_gets_its_sidecar() {
    let agent = TestAgent::new();
    let text = json!({"Version": 1, "Definition": {
        "name": "web", "port": 80, "connect": {"SidecarService": {"Port": 20000}},
    }});
    let folder = PathBuf::from("/data/services");
    let disk = &agent.env.disk;
    disk.create_dir_all(&folder).expect("room");
    agent_env::write_atomic(&**disk, &folder.join("web"), text.to_string().as_bytes())
        .expect("room");
    for _ in 0..2 {
        let local = agent.restart(&[]).await;
        let sidecar = local.service("web-sidecar-proxy").expect("there");
        assert_eq!(
            (sidecar.row.port, sidecar.source.stored().is_some()),
            (20000, true)
        );
        assert_eq!(local.service("web").expect("there").row.mesh, None);
    }
}

#[tokio::test]
async fn persisted_service_may_be_edited_by_hand() {
    let agent = TestAgent::new();
    let folder = PathBuf::from("/data/services");
    let disk = &agent.env.disk;
    disk.create_dir_all(&folder).expect("room");
    // The second file is the backup that an editor made.
    for (name, port) in [("web", 80), ("web~", 79)] {
        let text = json!({"Version": 1, "Definition": {"name": "web", "port": port}});
        let text = format!("\u{feff}{text}\r\n");
        agent_env::write_atomic(&**disk, &folder.join(name), text.as_bytes()).expect("room");
    }
    let local = agent.restart(&[]).await;
    assert_eq!(local.service("web").expect("there").row.port, 80);
}

/// Fake servers that either fail every request with an error, or answer from a single store.
struct TestServers {
    error: Mutex<Option<RpcError>>,
    store: Mutex<Store>,
    /// The permissions of every token.
    permissions: Mutex<Option<Permissions>>,
    /// Number of reads.
    reads: watch::Sender<u32>,
    /// The servers that are alive.
    alive: watch::Sender<BTreeSet<MemberPeriod>>,
}

impl TestServers {
    fn new(error: Option<RpcError>) -> Arc<Self> {
        Arc::new(Self {
            error: Mutex::new(error),
            store: Mutex::default(),
            permissions: Mutex::default(),
            reads: watch::Sender::new(0),
            alive: watch::Sender::default(),
        })
    }

    fn error(&self) -> Option<RpcError> {
        self.error.lock().clone()
    }

    /// Writes the node's gossip check, as the leader does.
    fn set_gossip_check(&self, status: CheckStatus) {
        let check = agent_state::Check {
            node: "n".to_owned(),
            check_id: agent_state::SERF_HEALTH.to_owned(),
            status,
            ..agent_state::Check::default()
        };
        let command = Command::Register(Box::new(agent_state::Register {
            node: Node {
                node: "n".to_owned(),
                ..Node::default()
            },
            skip_node_update: true,
            services: Vec::new(),
            checks: vec![check],
        }));
        let mut store = self.store.lock();
        let index = store.last_index() + 1;
        store.apply(
            index,
            &Stamped {
                unix_ms: 0,
                command,
            },
        );
    }

    /// Services of the node in the catalog.
    fn services(&self) -> Vec<String> {
        let node = "n".to_owned();
        match self.store.lock().query(&Query::NodeServices { node }) {
            Answer::NodeServices(Some(found)) => {
                found.services.iter().map(|s| s.id.clone()).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl Servers for TestServers {
    fn read(
        &self,
        _: &CatalogToken,
        query: Query,
        _: ReadOptions,
    ) -> BoxFuture<'_, Result<Reply, RpcError>> {
        self.reads.send_modify(|reads| *reads += 1);
        if let Some(error) = self.error() {
            return ready(Err(error)).boxed();
        }
        let store = self.store.lock();
        let reply = Reply {
            answer: store.query(&query),
            index: store.index_of(&query),
            known_leader: true,
            last_contact: Duration::ZERO,
            filtered: false,
            list: None,
        };
        ready(Ok(reply)).boxed()
    }

    fn write(
        &self,
        _: &CatalogToken,
        command: Command,
    ) -> BoxFuture<'_, Result<Outcome, RpcError>> {
        if let Some(error) = self.error() {
            return ready(Err(error)).boxed();
        }
        let mut store = self.store.lock();
        let index = store.last_index() + 1;
        let unix_ms = 0;
        ready(Ok(store.apply(index, &Stamped { unix_ms, command }))).boxed()
    }

    fn permissions(&self, _: &CatalogToken) -> BoxFuture<'_, Option<Permissions>> {
        ready(self.permissions.lock().clone()).boxed()
    }

    fn are_known(&self) -> bool {
        true
    }

    fn nodes(&self) -> usize {
        3
    }

    fn alive(&self) -> BTreeSet<MemberPeriod> {
        self.alive.borrow().clone()
    }

    fn servers_changed(&self) -> BoxFuture<'_, ()> {
        let mut alive = self.alive.subscribe();
        async move { drop(alive.changed().await) }.boxed()
    }
}

/// The clock is paused, and advances only while all tasks wait.
#[tokio::test(start_paused = true)]
async fn agent_stops_immediately() {
    let agent = TestAgent::new();
    let local = agent
        .restart(&[json!({"name": "web", "check": {"ttl": "1h"}})])
        .await;
    local.start(TestServers::new(Some(RpcError::NoLeader)));
    // Let the tasks start, until all of them wait.
    tokio::time::sleep(Duration::from_millis(1)).await;
    let start = Instant::now();
    local.stop().await;
    assert_eq!(start.elapsed(), Duration::ZERO);
}

/// Registers a service with this name through the API.
async fn register(local: &Local, name: &str) {
    let definition = service(&json!({"name": name}));
    let registered = local.open_view().register_service(&definition, false).await;
    registered.expect("valid");
}

#[tokio::test(start_paused = true)]
async fn registration_is_in_the_catalog_when_the_call_returns() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let servers = TestServers::new(None);
    local.start(servers.clone());
    register(&local, "web").await;
    assert_eq!(servers.services(), ["web"]);
    local
        .open_view()
        .deregister_service("web")
        .await
        .expect("there");
    assert_eq!(servers.services(), Vec::<String>::new());

    // Without a leader, the registration waits as long as in Consul, and is synced to the catalog later.
    *servers.error.lock() = Some(RpcError::NoLeader);
    let start = Instant::now();
    register(&local, "early").await;
    assert!(start.elapsed() <= Duration::from_secs(7));

    // The next registration does not wait for the end of the long pause after the failure.
    *servers.error.lock() = None;
    let start = Instant::now();
    register(&local, "late").await;
    assert_eq!(servers.services(), ["early", "late"]);
    assert!(start.elapsed() < Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn services_are_synced_soon_to_a_replacement_server_without_data() {
    let agent = TestAgent::new();
    let local = agent.restart(&[json!({"name": "web"})]).await;
    let servers = TestServers::new(None);
    local.start(servers.clone());
    local.wait_for_catalog().await;
    assert_eq!(servers.services(), ["web"]);

    let mut attempted = local.inner.attempted.subscribe();
    *servers.store.lock() = Store::default();
    let replacement = BTreeSet::from([MemberPeriod::default()]);
    servers.alive.send_replace(replacement);
    let written = async {
        while servers.services().is_empty() {
            attempted.changed().await.expect("the agent runs");
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(5), written).await;
    assert!(in_time.is_ok());
}

#[tokio::test(start_paused = true)]
async fn ttl_update_returns_within_the_ttl_without_a_leader() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let disk = check(json!({"Name": "disk", "TTL": "1s"}));
    local
        .open_view()
        .register_check(&disk)
        .await
        .expect("valid");
    local.start(TestServers::new(Some(RpcError::NoLeader)));
    for status in [
        CheckStatus::Passing,
        CheckStatus::Warning,
        CheckStatus::Passing,
    ] {
        let start = Instant::now();
        let reported = local
            .open_view()
            .heartbeat("disk", status, "", &NO_TOKEN)
            .await;
        reported.expect("a TTL check");
        assert!(start.elapsed() < Duration::from_millis(900));
    }
}

#[tokio::test(start_paused = true)]
async fn denied_agent_keeps_trying_at_a_limited_rate() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let servers = TestServers::new(Some(RpcError::Denied("no".into())));
    local.start(servers.clone());
    let mut reads = servers.reads.subscribe();
    let start = Instant::now();
    let hundred = reads.wait_for(|reads| *reads >= 100);
    let day = Duration::from_secs(86_400);
    let in_time = tokio::time::timeout(day, hundred).await;
    assert!(in_time.is_ok(), "the agent has stopped retrying");
    assert!(start.elapsed() > Duration::from_secs(1000));
}

#[tokio::test(start_paused = true)]
async fn sync_whose_response_is_lost_is_repeated_soon() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let servers = TestServers::new(Some(RpcError::TIMEOUT));
    local.start(servers.clone());
    let mut reads = servers.reads.subscribe();
    let second = reads.wait_for(|reads| *reads >= 2);
    let in_time = tokio::time::timeout(Duration::from_secs(2), second).await;
    assert!(in_time.is_ok(), "the sync was not repeated in time");
}

#[tokio::test(start_paused = true)]
async fn broken_disk_blocks_neither_deregistration_nor_ttl_expiry() {
    let disk = MemoryDisk::default();
    let mut agent = TestAgent::new();
    agent.env.disk = Arc::new(disk.clone());
    let local = agent.restart(&[]).await;
    local.start(TestServers::new(None));
    let web = json!({
        "name": "web", "port": 80,
        "check": {"ttl": "10s", "deregister_critical_service_after": "1m"},
        "connect": {"sidecar_service": {"port": 81, "check": {"ttl": "1h"}}},
    });
    let registered = local
        .open_view()
        .register_service(&service(&web), false)
        .await;
    registered.expect("valid");
    let other = check(json!({"Name": "other", "TTL": "75s", "Status": "passing"}));
    local
        .open_view()
        .register_check(&other)
        .await
        .expect("valid");

    let start = Instant::now();
    disk.cut_power_after(0);
    let mut version = local.watch();
    let both = async {
        while local.check("other").expect("there").row.status == CheckStatus::Passing {
            version.changed().await.expect("the agent runs");
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(80), both).await;
    assert!(in_time.is_ok(), "late after {:?}", start.elapsed());
    assert_eq!(ids(&local).0, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn denied_service_is_written_when_the_tokens_change() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let servers = TestServers::new(None);
    local.start(servers.clone());
    register(&local, "db").await;
    *servers.error.lock() = Some(RpcError::Denied("no".into()));
    register(&local, "web").await;
    *servers.error.lock() = None;
    register(&local, "cache").await;
    assert_eq!(servers.services(), ["cache", "db"]);
    local.retry_denied();
    local.wait_for_catalog().await;
    assert_eq!(servers.services(), ["cache", "db", "web"]);
}

#[tokio::test(start_paused = true)]
async fn remote_alias_check_fails_on_an_acl_denial_but_not_on_a_server_outage() {
    for (error, wanted) in [
        (RpcError::NoLeader, CheckStatus::Passing),
        (RpcError::Denied("no".into()), CheckStatus::Critical),
    ] {
        let web = json!({"name": "web", "check": {"alias_node": "other", "status": "passing"}});
        let local = TestAgent::new().restart(&[web]).await;
        let servers = TestServers::new(Some(error));
        local.start(servers.clone());
        servers
            .reads
            .subscribe()
            .wait_for(|reads| *reads > 20)
            .await
            .unwrap();
        assert_eq!(local.check("service:web").unwrap().row.status, wanted);
    }
}

#[tokio::test(start_paused = true)]
async fn proxy_lookup_is_denied_if_the_callers_token_is_unresolved() {
    let web = json!({"name": "web", "port": 80, "connect": {"sidecar_service": {"port": 81, "check": {"ttl": "1h"}}}});
    let local = TestAgent::new().restart(&[web]).await;
    assert!(local.open_view().owns_proxy("web-sidecar-proxy"));
    assert!(!local.open_view().owns_proxy("web"));

    let view = local.view(Permissions::Unresolved);
    assert!(view.proxy("web-sidecar-proxy").is_err());
    assert!(view.proxy("web").is_err());
}
