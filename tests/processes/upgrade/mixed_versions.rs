//! A manual rolling upgrade from the previous release while clients use the cluster: two servers are upgraded and downgraded, and
//! then all are upgraded. Once the last server is upgraded, the log may have entries that the previous release cannot read.

use std::fs;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle, sleep};
use std::time::Duration;

use tests::{
    Agent, Cluster, DEADLINE, Http, LAST_RELEASE, SERVERS, Signal, WriteResults, binary,
    eventually, released_agent,
};

/// Keeps so little of the log that a restarted server needs a snapshot from a leader of the other version.
const SHORT_LOG: &str = r#"{"raft_snapshot_threshold": 200, "raft_trailing_logs": 10}"#;

/// A service with fields that are stored separately from its row.
const WITH_PORTS: &str = r#"{"Node": "host", "Address": "10.0.0.1", "Service": {"Service": "api", "Ports": [
    {"Name": "http", "Port": 8080, "Default": true}, {"Name": "metrics", "Port": 9090}]}}"#;

/// The servers, a client of the previous release (D), and a client of this version (E).
const AGENTS: [&str; 5] = ["A", "B", "C", "D", "E"];

const WRITERS: usize = 6;

/// Pause after each request, because other tests run in parallel.
pub(super) const REQUEST_PAUSE: Duration = Duration::from_millis(20);

/// Threads that write until they are dropped.
struct Writers {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Vec<(String, String)>>>,
}

impl Writers {
    fn start(servers: &[Http]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let threads = (0..WRITERS).map(|number| {
            let stop = stop.clone();
            let servers = servers.to_vec();
            thread::spawn(move || write(&stop, &servers, number))
        });
        Self {
            threads: threads.collect(),
            stop,
        }
    }

    /// Stops the writers and returns what they have written.
    fn stop(mut self) -> WriteResults {
        self.stop.store(true, Ordering::Relaxed);
        let threads = std::mem::take(&mut self.threads);
        WriteResults {
            acknowledged: threads.into_iter().flat_map(result).collect(),
            ..WriteResults::default()
        }
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Waits for the result of a thread, and propagates its panic.
fn result<T>(thread: JoinHandle<T>) -> T {
    match thread.join() {
        Ok(result) => result,
        Err(why) => resume_unwind(why),
    }
}

/// Writes new keys, and returns them with their values. A write that one server does not accept is sent to the others:
/// one of them must accept it.
fn write(stop: &AtomicBool, servers: &[Http], number: usize) -> Vec<(String, String)> {
    let mut written = Vec::new();
    let mut preferred = number;
    for serial in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("writes/{number}/{serial}");
        let value = format!("value of {key}");
        let mut refusals = Vec::new();
        let accepted = (preferred..preferred + servers.len()).find(|server| {
            let server = servers[server % servers.len()];
            match server.put(&format!("/v1/kv/{key}"), &value) {
                Ok(reply) if reply.status == 200 && reply.text().trim() == "true" => return true,
                Ok(reply) => refusals.push(format!("{}: {}", server.address, reply.text())),
                Err(error) => refusals.push(format!("{}: {error}", server.address)),
            }
            false
        });
        preferred = accepted.unwrap_or_else(|| panic!("nobody accepts {key}: {refusals:?}"));
        written.push((key, value));
        sleep(REQUEST_PAUSE);
    }
    written
}

/// Waits for the next change of a key, retrying failed queries as real clients do.
fn wait_for_change(agent: &Agent, key: &str) -> JoinHandle<String> {
    let http = agent.http();
    let index = agent.get(&format!("/v1/kv/{key}")).index();
    // The wait time is shorter than the request timeout.
    let path = format!("/v1/kv/{key}?raw&wait=90s&index={index}");
    thread::spawn(move || {
        let mut failures = Vec::new();
        while failures.len() < 100 {
            match http.request_within(DEADLINE, "GET", &path, b"") {
                Ok(reply) if reply.status == 200 && reply.index() > index => return reply.text(),
                Ok(reply) if reply.status == 200 => {}
                failed => failures.push(format!("{failed:?}")),
            }
            sleep(REQUEST_PAUSE);
        }
        panic!("the query fails again and again: {failures:?}")
    })
}

/// Restarts each of `servers` with another binary, the leader last. After each restart, waits until autopilot reports all servers
/// healthy.
#[track_caller]
pub(super) fn replace_servers(cluster: &mut Cluster, servers: &[&str], program: &Path) {
    let leader = cluster.leader_among(&SERVERS);
    let mut order = servers.to_vec();
    order.sort_by_key(|name| *name == leader);
    for name in order {
        cluster[name].signal(Signal::TERM);
        cluster[name].wait_for_exit();
        cluster[name].set_program(program);
        // The server needs no join address, because it remembers the other members.
        cluster[name].start(&["-server"]);
        cluster[name].wait_until_up();
        cluster.wait_for_voters(&SERVERS);
        eventually("all servers are healthy", || {
            let reply = cluster[name].http().get("/v1/operator/autopilot/health");
            let reply = reply.map_err(|error| error.to_string())?;
            if reply.status == 200 && reply.json()["FailureTolerance"] == 1 {
                Ok(())
            } else {
                Err(reply.text())
            }
        });
        assert_no_alarms(cluster);
    }
}

/// Agents of different releases must not mistake each other for copies, forks or another cluster.
#[track_caller]
pub(super) fn assert_no_alarms(cluster: &Cluster) {
    for name in AGENTS
        .into_iter()
        .filter(|name| cluster[*name].is_running())
    {
        let own = cluster[name].json("/v1/agent/self");
        let alarms = own["Stats"]["alarms"].as_object();
        assert!(
            alarms.is_none_or(|alarms| alarms.is_empty()),
            "{name}: {alarms:?}"
        );
    }
}

fn version(agent: &Agent) -> String {
    let version = agent.info("build", "version_metadata");
    version.expect("an answer")
}

#[test]
fn servers_are_upgraded_and_downgraded_manually_under_load() {
    let old = released_agent(LAST_RELEASE);
    let new = binary("agent");
    let mut cluster = Cluster::new();
    let config = cluster.path("config.json");
    fs::write(&config, SHORT_LOG).expect("a writable folder");
    let config = config.display().to_string();
    for name in ["A", "B", "C", "D"] {
        cluster[name].set_program(&old);
        cluster[name].set_common_flags(&["-config-file", &config]);
    }
    cluster.form();
    let a = cluster.address("A");
    for name in ["D", "E"] {
        cluster[name].start(&["-retry-join", &a]);
        cluster[name].wait_until_up();
        cluster[name].wait_for_leader();
    }

    let client = &cluster["D"];
    let registered = client.http().put(
        "/v1/agent/service/register",
        r#"{"Name": "web", "Port": 80}"#,
    );
    assert_eq!(registered.expect("an answer").status, 200);
    let session = eventually("the client has a session", || {
        // Session creation fails until the client's node is in the catalog.
        let reply = client.http().put("/v1/session/create", "{}");
        let reply = reply.map_err(|error| error.to_string())?;
        match reply.status {
            200 => Ok(reply.json()["ID"].as_str().unwrap_or_default().to_owned()),
            _ => Err(reply.text()),
        }
    });
    client.put(&format!("/v1/kv/lock?acquire={session}"), "held");

    let writers = Writers::start(&cluster.http_clients(&SERVERS));
    let released = format!("agent {LAST_RELEASE}");
    for (servers, program, round) in [
        (&SERVERS[..2], &new, "up"),
        (&SERVERS[..2], &old, "down"),
        (&SERVERS[..], &new, "up again"),
    ] {
        cluster["D"].put("/v1/kv/round", "begins");
        let changes = ["D", "E"].map(|name| wait_for_change(&cluster[name], "round"));
        replace_servers(&mut cluster, servers, program);
        for name in servers {
            assert_eq!(version(&cluster[*name]) == released, program == &old);
        }
        // The downgraded servers must be able to read what a leader of this version has written.
        cluster.make_leader("A", &SERVERS);
        cluster["A"].put("/v1/kv/round", round);
        assert_eq!(changes.map(result), [round, round]);
        if round == "up" {
            cluster["A"].put("/v1/catalog/register", WITH_PORTS);
        }
        for name in AGENTS {
            let api = cluster[name].json("/v1/catalog/service/api");
            assert_eq!(api[0]["ServicePort"], 8080, "{name}, {round}");
            assert_eq!(api[0]["ServicePorts"][1]["Port"], 9090, "{name}, {round}");
            let lock = cluster[name].json("/v1/kv/lock");
            assert_eq!(lock[0]["Session"], session, "{name}, {round}");
            let web = cluster[name].json("/v1/health/service/web?passing");
            assert_eq!(web[0]["Node"]["Node"], "D", "{name}, {round}");
        }
    }

    assert_eq!(version(&cluster["D"]), released);
    let written = writers.stop();
    for name in SERVERS {
        written.check(cluster[name].http(), "writes", "consistent");
    }
    cluster.wait_until_equal(&SERVERS);
    for name in SERVERS {
        written.check(cluster[name].http(), "writes", "stale");
    }
    assert_no_alarms(&cluster);
}

/// Holds while the data of a new cluster uses no feature that is new in this release.
#[test]
fn server_of_the_last_release_joins_a_cluster_of_this_one() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    cluster["A"].put("/v1/kv/key", "value");

    let join = format!("-retry-join={}", cluster.address("A"));
    cluster["B"].set_program(&released_agent(LAST_RELEASE));
    cluster["B"].start(&["-server", &join]);
    cluster.wait_for_voters(&["A", "B"]);
    cluster.wait_until_equal(&["A", "B"]);
    assert_eq!(cluster["B"].value("key", "stale").as_deref(), Some("value"));
}
