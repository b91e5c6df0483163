//! One server and one client agent of a system, with ACLs and gossip encryption.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use tests::{Agent, Cluster};

use super::credentials::{DNS_TOKEN, GOSSIP_KEY};
use super::meter::Meter;
use super::report::Size;
use super::template::{Scope, Variables};
use crate::servers::{MANAGER, acl_config, choose_program, consul_config};
use crate::table::Who;

const SERVER: &str = "A";
const CLIENT: &str = "B";

/// The first `{n}` after the fill. It is above all numbers of the fill, so that names with it are new.
const FIRST_NUMBER: usize = 100_000;

/// The agent that a user talks to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Server,
    Client,
}

pub(super) struct Datacenter {
    pub(super) who: Who,
    pub(super) size: Size,
    /// The binary of the agents and of the command line.
    pub(super) program: PathBuf,
    pub(super) variables: Variables,
    cluster: Cluster,
    /// The meters of the server and of the client.
    meters: [Meter; 2],
    next_number: usize,
}

impl Datacenter {
    /// Starts the agents. The server also reads the configuration files that rows write to `server.d`.
    pub(super) fn start(who: Who, size: Size, program: &Path, mut variables: Variables) -> Self {
        let program = fs::canonicalize(program).unwrap_or_else(|e| panic!("{program:?}: {e}"));
        let mut cluster = Cluster::new();
        let server = cluster.address(SERVER);
        let config = write_config(&cluster, who);
        let additions = cluster.path("server.d");
        fs::create_dir(&additions).expect("a temporary directory");
        let additions = additions.display().to_string();

        let server_flags = ["-server", "-bootstrap", "-config-dir", &additions];
        let client_flags = ["-retry-join", &server, "-retry-interval=100ms"];
        for (name, flags) in [(SERVER, &server_flags[..]), (CLIENT, &client_flags)] {
            let agent = &mut cluster[name];
            agent.set_program(&program);
            choose_program(agent, program.to_str().filter(|_| who == Who::Consul));
            agent.set_common_flags(&["-config-file", &config]);
            agent.start(flags);
            agent.wait_for_token(MANAGER);
        }

        variables.insert("server", server);
        variables.insert("client", cluster.address(CLIENT));
        Self {
            who,
            size,
            program,
            variables,
            meters: [SERVER, CLIENT].map(|name| Meter::new(cluster[name].pid())),
            cluster,
            next_number: FIRST_NUMBER,
        }
    }

    pub(super) fn agent(&self, route: Route) -> &Agent {
        match route {
            Route::Server => &self.cluster[SERVER],
            Route::Client => &self.cluster[CLIENT],
        }
    }

    /// The meters of the agents that work on a request.
    pub(super) fn meters(&self, route: Route) -> &[Meter] {
        match route {
            Route::Server => &self.meters[..1],
            Route::Client => &self.meters,
        }
    }

    pub(super) fn meters_mut(&mut self) -> &mut [Meter] {
        &mut self.meters
    }

    /// The path of a file in the working directory of commands.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.cluster.path(name)
    }

    /// Returns values for `{n}` that no run has had.
    pub(super) fn take_numbers(&mut self, count: usize) -> std::ops::Range<usize> {
        self.next_number += count;
        self.next_number - count..self.next_number
    }

    pub(super) fn scope(&self, number: usize) -> Scope<'_> {
        Scope {
            number,
            scale: self.size.scale(),
            shared: &self.variables,
            own: Variables::new(),
        }
    }
}

/// Writes the configuration of both agents, and returns its path.
fn write_config(cluster: &Cluster, who: Who) -> String {
    let mut config = match who {
        Who::Consul => consul_config(),
        _ => json!({}),
    };
    config["acl"] = acl_config();
    config["acl"]["tokens"]["default"] = json!(DNS_TOKEN);
    config["encrypt"] = json!(GOSSIP_KEY);
    config["connect"] = json!({"enabled": true});
    config["ports"] = json!({"grpc": 8502});
    config["disable_remote_exec"] = json!(false);
    config["telemetry"] = json!({"prometheus_retention_time": "1m", "disable_hostname": true});

    let path = cluster.path("agent.json");
    fs::write(&path, config.to_string()).expect("a file in a temporary directory");
    path.display().to_string()
}
