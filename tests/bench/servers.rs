//! Starts three-server clusters on loopback, of this project or of the Consul binary in `CONSUL=PATH`.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Agent, Cluster, SERVERS, eventually, write_until_accepted};

use crate::table::{Figure, Row, Who};

/// More connections than any part opens to a server.
const CONNECTIONS_MAX: u32 = 15_000;

/// The management token of servers with ACLs.
pub(crate) const MANAGER: &str = "00000000-0000-4000-8000-100000000000";

/// The servers of one of the compared systems.
pub(crate) struct System {
    pub(crate) who: Who,
    pub(crate) cluster: Cluster,
    first_term: u64,
}

impl System {
    /// Starts this project's servers, and Consul's if there is a binary.
    pub(crate) fn start_all() -> Vec<Self> {
        let new = |who, cluster| Self {
            who,
            first_term: term(&cluster),
            cluster,
        };
        let mut all = vec![new(Who::Ours, servers())];
        all.extend(consul_servers().map(|cluster| new(Who::Consul, cluster)));
        all
    }

    pub(crate) fn leader(&self) -> &Agent {
        &self.cluster[&self.cluster.leader_among(&SERVERS)]
    }

    /// Adds a figure of this system to `row`, marked as overloaded if there has been an election.
    pub(crate) fn record(&self, row: Row, figure: impl Into<Figure>) -> Row {
        row.with(self.who, figure)
            .overloaded_if(self.who, term(&self.cluster) != self.first_term)
    }
}

/// Starts three servers with raised connection limits.
pub(crate) fn servers() -> Cluster {
    servers_with(&json!({}))
}

/// Like [`servers`], with additional configuration.
pub(crate) fn servers_with(config: &Value) -> Cluster {
    let cluster = start(None, config);
    cluster.wait_for_voters(&SERVERS);
    cluster
}

/// Starts three Consul servers if `CONSUL` is set.
pub(crate) fn consul_servers() -> Option<Cluster> {
    let cluster = start(Some(&consul()?), &consul_config());
    cluster.wait_for_voters(&SERVERS);
    Some(cluster)
}

/// Starts three servers that join each other, and returns once they have accepted a write.
pub(crate) fn start(consul: Option<&str>, config: &Value) -> Cluster {
    let mut cluster = Cluster::new();
    let addresses = SERVERS.map(|name| cluster.address(name));
    let file = cluster.path("servers.json");
    fs::write(&file, config.to_string()).expect("a file in a temporary folder");
    let file = file.display().to_string();
    let limits = format!(
        "limits {{ http_max_conns_per_client = {CONNECTIONS_MAX} rpc_max_conns_per_client = {CONNECTIONS_MAX} }}"
    );
    let mut flags = vec![
        "-server",
        "-bootstrap-expect=3",
        "-retry-interval=100ms",
        "-hcl",
        &limits,
        "-config-file",
        &file,
    ];
    for address in &addresses {
        flags.extend(["-retry-join", address]);
    }

    for name in SERVERS {
        let agent = &mut cluster[name];
        choose_program(agent, consul);
        // Common flags also apply to a restart.
        agent.set_common_flags(&flags);
        agent.start(&[]);
    }
    write_until_accepted(&cluster.http_clients(&SERVERS), "first");
    cluster
}

/// Makes an agent run the Consul binary `consul`, if it is set.
pub(crate) fn choose_program(agent: &mut Agent, consul: Option<&str>) {
    if let Some(consul) = consul {
        // Consul needs a subcommand before the flags: `consul agent -node A`.
        agent.start_through(&[consul]);
        agent.set_program(Path::new("agent"));
    }
}

/// Returns the path of the Consul binary from the environment variable `CONSUL`.
pub(crate) fn consul() -> Option<String> {
    std::env::var("CONSUL").ok().filter(|path| !path.is_empty())
}

/// Returns the configuration of Consul's servers: no update checks, and the Raft timing that Consul recommends for servers under
/// load.
pub(crate) fn consul_config() -> Value {
    json!({
        "disable_update_check": true,
        "disable_anonymous_signature": true,
        "performance": {"raft_multiplier": 1},
    })
}

/// Returns a default-deny ACL configuration. The default token is the management token, because the benchmark sets up the cluster
/// with requests that carry no token.
pub(crate) fn acl_config() -> Value {
    json!({
        "enabled": true,
        "default_policy": "deny",
        "tokens": {"initial_management": MANAGER, "agent": MANAGER, "default": MANAGER},
    })
}

/// The highest Raft term. If it rises without a fault, the servers are overloaded.
pub(crate) fn term(cluster: &Cluster) -> u64 {
    let terms = SERVERS.map(|name| {
        let term = eventually("the term", || cluster[name].info("raft", "term"));
        term.parse().expect("a number")
    });
    terms.into_iter().max().unwrap_or_default()
}

/// Returns the version of the binary that `CONSUL` names.
///
/// # Panics
/// If the binary is not Consul.
pub(crate) fn consul_version() -> Option<String> {
    let program = consul()?;
    let output = Command::new(&program).arg("version").output();
    let output = output.unwrap_or_else(|e| panic!("CONSUL={program}: cannot run it: {e}"));
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text
        .lines()
        .next()
        .and_then(|line| line.strip_prefix("Consul v"));
    let version =
        version.unwrap_or_else(|| panic!("CONSUL={program} is not a Consul binary: {output:?}"));
    Some(version.to_owned())
}
