//! Forms the cluster, writes what the programs need, and waits for a healthy cluster between episodes.

use std::time::Duration;

use agent_gossip::Status;
use serde_json::{Value, json};

use super::objects::{AUTH_METHOD, Kind, Request, SESSION_NODE, auth_method, put};
use super::plan::{REMOTE_SERVER, SERVERS, is_remote};
use super::programs::send;
use super::{Broken, PATIENCE, Run};
use crate::cluster::{ip, lan_members};
use crate::promise::describe;

/// The management token of the agents, the administrator and the rival.
pub(super) const ROOT_TOKEN: &str = "11111111-1111-4111-8111-111111111111";

/// The token of the programs.
pub(super) const PROGRAM_TOKEN: &str = "22222222-2222-4222-8222-222222222222";
pub(super) const PROGRAM_ACCESSOR: &str = "33333333-3333-4333-8333-333333333333";

/// The smallest quota that can be configured.
pub(super) const QUOTA_BYTES: usize = 1 << 20;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Run {
    pub(super) fn form(&mut self) {
        self.cluster
            .allow_clusters(1 + usize::from(self.setup.has_remote));
        for host in self.setup.hosts() {
            self.cluster.start(host, &self.settings(host));
        }
        self.settle();

        if self.setup.has_acls {
            let policies = json!([{"Name": "global-management"}]);
            let token = json!({"AccessorID": PROGRAM_ACCESSOR, "SecretID": PROGRAM_TOKEN, "Policies": policies});
            let rule = json!({"AuthMethod": AUTH_METHOD, "BindType": "service", "BindName": "web"});
            self.command(|| put("/v1/acl/token", &token));
            self.command(|| put("/v1/acl/auth-method", auth_method()));
            self.command(|| put("/v1/acl/binding-rule", &rule));
        }
        self.command(|| Kind::Node.creation(SESSION_NODE, ""));
        let session = self.command(|| Kind::Session.creation("locks", ""));
        self.load.session = session["ID"].as_str().expect("an ID").to_owned();
        // Time for the second datacenter to replicate the policy.
        self.pause(Duration::from_secs(2));
    }

    /// The configuration of a host, as members of a JSON object.
    fn settings(&self, host: u8) -> String {
        let servers: &[u8] = if is_remote(host) {
            &[REMOTE_SERVER]
        } else {
            &SERVERS
        };
        let addresses = |hosts: &[u8]| Vec::from_iter(hosts.iter().map(|host| ip(*host)));
        let mut settings = json!({
            "datacenter": if is_remote(host) { "dc2" } else { "dc1" },
            "primary_datacenter": "dc1",
            "retry_join": addresses(servers),
            "retry_interval": "1s",
            // A secondary datacenter would generate a key with random numbers of the operating system.
            "connect": {"enabled": false},
        });
        let mut tokens = json!({"agent": ROOT_TOKEN});

        if servers.contains(&host) {
            settings["server"] = true.into();
            settings["bootstrap_expect"] = servers.len().into();
            if self.setup.kinds.contains(&Kind::LargeKey) {
                settings["limits"] = json!({"state_quota": format!("{}KiB", QUOTA_BYTES >> 10)});
            }
            if self.setup.has_short_log {
                settings["raft_snapshot_threshold"] = 25.into();
                settings["raft_trailing_logs"] = 5.into();
            }
            if self.setup.has_remote {
                settings["ports"] = json!({"serf_wan": 8302});
                settings["retry_join_wan"] = json!(addresses(&[1, 2, 3, REMOTE_SERVER]));
                settings["retry_interval_wan"] = "1s".into();
            }
            let role = if is_remote(host) {
                "replication"
            } else {
                "initial_management"
            };
            tokens[role] = ROOT_TOKEN.into();
        }

        if self.setup.has_acls {
            settings["acl"] = json!({
                "enabled": true,
                "default_policy": "deny",
                "tokens": tokens,
            });
        }
        let text = settings.to_string();
        text[1..text.len() - 1].to_owned()
    }

    /// Waits until all servers vote, all agents see each other, and each agent has made a write.
    pub(super) fn settle(&mut self) {
        self.wait_until("the cluster is whole", Self::is_whole);
        for host in self.setup.hosts() {
            self.command_at(|_| Some(host), || put("/v1/kv/settled", ""));
            self.serve(host);
        }
    }

    /// Records that no fault separates a host from a quorum any more.
    pub(super) fn serve(&mut self, host: u8) {
        let now = self.now();
        self.served.entry(host).or_insert(now);
    }

    fn is_whole(&self) -> bool {
        let hosts = self.setup.hosts();
        let votes = |server: u8| {
            let is_ready = self
                .cluster
                .ask(server, |node| node.own_health().not_ready())
                == Some(None);
            let voters = self
                .cluster
                .raft(server)
                .map(|raft| raft.voters)
                .unwrap_or_default();
            is_ready && matches!(&voters[..], [all] if all.len() == SERVERS.len())
        };
        let sees_all = |host: &u8| {
            let members = self.cluster.ask(*host, lan_members).unwrap_or_default();
            let alive = members
                .iter()
                .filter(|member| member.status == Status::Alive);
            let neighbours = hosts
                .iter()
                .filter(|other| is_remote(**other) == is_remote(*host));
            alive.count() == neighbours.count()
        };
        let is_federated = || self.cluster.alive_wan_members(REMOTE_SERVER) == SERVERS.len() + 1;
        SERVERS.into_iter().all(votes)
            && hosts.iter().all(sees_all)
            && (!self.setup.has_remote || is_federated())
    }

    /// Repeats an administrator's request at the leader until it succeeds, and returns the response.
    pub(super) fn command(&mut self, request: impl Fn() -> Request) -> Value {
        self.command_at(Self::healthy_leader, request)
    }

    fn command_at(
        &mut self,
        host: impl Fn(&Self) -> Option<u8>,
        request: impl Fn() -> Request,
    ) -> Value {
        let until = self.now() + PATIENCE;
        let mut last = "there is no leader".to_owned();
        while self.now() < until {
            if let Some(host) = host(self) {
                let api = self.api(host, ROOT_TOKEN);
                let request = request();
                match self.finish(async move { send(&api, request).await }) {
                    Ok(response) if response.status == 200 => {
                        return serde_json::from_slice(&response.body).unwrap_or_default();
                    }
                    failed => last = format!("n{host}: {}", describe(&failed)),
                }
            }
            self.pause(RETRY_PAUSE);
        }
        self.fail(Broken::Cluster, format!("{}: {last}", request().path))
    }
}
