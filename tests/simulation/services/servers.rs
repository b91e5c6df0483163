//! Forms the cluster, and executes the steps that affect the servers: tokens, limits, key leaks, outages and restores.

use std::time::Duration;

use agent_entries::rate_limit;
use bytes::Bytes;
use hyper::Method;
use serde_json::json;

use super::obstacles::{Limit, Quota, Token};
use super::plan::{CLIENT, NEIGHBOUR, SERVER, Stop};
use super::{Broken, Run};
use crate::cluster::ip;

/// The smallest quota that can be configured.
const QUOTA_BYTES: usize = 1 << 20;

/// Lifetime of [`Token::Expiring`]. To expire the token, the wall clocks jump forward, which is cheaper than waiting.
const TOKEN_LIFETIME: Duration = Duration::from_secs(600);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Run {
    pub(super) fn form(&mut self) {
        for host in self.servers() {
            self.start_agent(host);
        }
        self.wait_for_leader(SERVER);
        if let Some(agent_token) = self.setup.agent_token {
            let tokens = [Token::Person, Token::Expiring, Token::Web, Token::Db];
            for token in tokens.into_iter().chain([agent_token]) {
                self.create_token(token);
            }
        }
        self.start_agent(CLIENT);
        self.start_agent(NEIGHBOUR);
        self.connect();
    }

    /// The configuration of a host, as members of a JSON object.
    pub(super) fn settings(&self, host: u8) -> String {
        let agent = self.agents.get(&host);
        let mut settings = agent.map_or(json!({}), |agent| agent.files.json(host));
        let others = self.servers().into_iter().filter(|other| *other != host);
        settings["retry_join"] = others.map(|other| ip(other).to_string()).collect();
        settings["retry_interval"] = "1s".into();
        settings["connect"] = json!({"enabled": false});

        let root = Token::Root.secret();
        let own = agent.map_or(Token::Root, |agent| agent.token).secret();
        let mut tokens =
            json!({"agent": own, "dns": root, "config_file_service_registration": root});
        if host == NEIGHBOUR {
            settings["ports"] = json!({"dns": super::readers::DNS_PORT});
        }
        if host >= SERVER {
            settings["server"] = true.into();
            settings["bootstrap_expect"] = self.setup.servers.into();
            settings["limits"] = json!({"state_quota": format!("{}KiB", QUOTA_BYTES >> 10)});
            tokens["initial_management"] = root.into();
        }

        if self.setup.agent_token.is_some() {
            settings["acl"] = json!({
                "enabled": true,
                "default_policy": "deny",
                "token_ttl": self.setup.token_ttl,
                // With any other policy, only TTL reports use a stale token without waiting for absent servers.
                "down_policy": "async-cache",
                "tokens": tokens,
            });
        }
        let text = settings.to_string();
        text[1..text.len() - 1].to_owned()
    }

    fn create_token(&mut self, token: Token) {
        let mut policy = |name: &str, resource: &str| {
            let rules = format!(r#"{resource} "{name}" {{ policy = "write" }}"#);
            let body = json!({"Name": name, "Rules": rules});
            self.command(Method::PUT, "/v1/acl/policy", body.to_string());
            json!({"Policies": [{"Name": name}]})
        };

        let all = json!([{"Name": "global-management"}]);
        let node = format!("n{CLIENT}");
        let mut body = match token {
            Token::Root => return,
            Token::Person => json!({"Policies": all}),
            Token::Expiring => {
                json!({"Policies": all, "ExpirationTTL": format!("{TOKEN_LIFETIME:?}")})
            }
            Token::Web => json!({"ServiceIdentities": [{"ServiceName": "web"}]}),
            Token::Db => policy("db", "service"),
            Token::NodeIdentity => {
                json!({"NodeIdentities": [{"NodeName": node, "Datacenter": "dc1"}]})
            }
            Token::NodeWrite => policy(&node, "node"),
        };

        body["AccessorID"] = token.accessor().into();
        body["SecretID"] = token.secret().into();
        self.command(Method::PUT, "/v1/acl/token", body.to_string());
    }

    pub(super) fn delete_token(&mut self, token: Token) {
        if self.obstacles.lost.insert(token) {
            let path = format!("/v1/acl/token/{}", token.accessor());
            self.command(Method::DELETE, &path, "");
        }
    }

    pub(super) fn expire_token(&mut self) {
        if !self.obstacles.lost.insert(Token::Expiring) {
            return;
        }
        if let Some((_, saved)) = &mut self.snapshot {
            saved.lost.insert(Token::Expiring);
        }
        for host in 1..SERVER + self.setup.servers {
            // Jump by twice the lifetime, because the servers' clocks differ.
            let jump = TOKEN_LIFETIME * 2;
            self.cluster.clock(host).step_wall(jump.as_millis() as i64);
        }
        for agent in self.agents.values_mut() {
            agent
                .models()
                .for_each(|model| model.allow_early_expiry(TOKEN_LIFETIME));
        }
    }

    pub(super) fn set_limit(&mut self, limit: Option<Limit>) {
        let clients = match limit {
            None => json!([]),
            Some(Limit::Token(token)) => json!([{"AccessorID": token.accessor(), "Rate": 0}]),
            Some(Limit::Host(host)) => json!([{"Address": ip(host), "Rate": 0}]),
        };
        let kind = "rate-limit";
        let name = rate_limit::NAME;
        let entry = json!({"Kind": kind, "Name": name, "config": {"Clients": clients}});
        self.command(Method::PUT, "/v1/config", entry.to_string());
        self.obstacles.limit = limit;
        self.deadlines.allow_backoff(self.now());
    }

    pub(super) fn set_quota(&mut self, quota: Quota) {
        if std::mem::replace(&mut self.obstacles.quota, quota) == quota {
            return;
        }
        if quota == Quota::Free {
            self.deadlines.allow_backoff(self.now());
            self.command(Method::DELETE, "/v1/kv/leak/?recurse", "");
            return;
        }
        // Usage is still below the quota when the third value is written, so that write is accepted.
        for number in 0..3 {
            let path = format!("/v1/kv/leak/{number}");
            self.command(Method::PUT, &path, vec![0; QUOTA_BYTES / 3]);
        }
    }

    pub(super) fn kill_servers(&mut self) {
        self.are_servers_absent = true;
        for host in self.servers() {
            self.stop(host, Stop::Kill);
        }
    }

    pub(super) fn cut_off_servers(&mut self) {
        self.are_servers_absent = true;
        self.disconnect();
        self.cluster
            .partition(&[CLIENT, NEIGHBOUR], &self.servers());
    }

    pub(super) fn return_servers(&mut self) {
        self.cluster.net.heal_all();
        for host in self.servers() {
            if !self.cluster.has_process(host) {
                self.start_agent(host);
            }
        }
        self.are_servers_absent = false;
        self.connect();
    }

    pub(super) fn save(&mut self) {
        let archive = self.command(Method::GET, "/v1/snapshot", "");
        self.snapshot = Some((archive, self.obstacles.clone()));
    }

    pub(super) fn restore(&mut self) {
        let Some((archive, obstacles)) = self.snapshot.clone() else {
            return;
        };
        self.disconnect();
        self.deadlines.restored_at = Some(self.now());
        self.command(Method::PUT, "/v1/snapshot", archive);
        self.deadlines.restored_at = Some(self.now());
        self.obstacles = obstacles;
        self.deadlines.allow_backoff(self.now());
        self.connect();
    }

    /// Marks all agents as disconnected from the cluster, which suspends their deadlines.
    pub(super) fn disconnect(&mut self) {
        for agent in self.agents.values_mut() {
            agent.is_connected = false;
        }
    }

    /// Waits until each agent is connected to a working cluster. The agent's deadlines apply from then on.
    pub(super) fn connect(&mut self) {
        for host in self.hosts().rev() {
            if !self.agents[&host].is_connected {
                self.wait_for_leader(host);
                self.compare_agent(host);
                self.deadlines.allow_full_sync(self.now());
                let agent = self.agent(host);
                agent.is_usable = true;
                agent.is_connected = true;
            }
        }
    }

    fn wait_for_leader(&mut self, host: u8) {
        let api = self.apis[&host].clone();
        self.finish(async move {
            loop {
                let response = api.get("/v1/kv/missing?consistent").await;
                if response.is_ok_and(|response| matches!(response.status.as_u16(), 404 | 429)) {
                    return;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
    }

    fn servers(&self) -> Vec<u8> {
        (SERVER..SERVER + self.setup.servers).collect()
    }

    /// Sends an administrator's request to a server. The request must succeed.
    fn command(&mut self, method: Method, path: &str, body: impl Into<Bytes>) -> Bytes {
        let api = self.apis[&SERVER].clone();
        let target = path.to_owned();
        let body = body.into();
        match self.finish(async move { api.request(method, &target, body).await?.success() }) {
            Ok(response) => response.body,
            Err(error) => self.fail(Broken::WrongResponse, format!("{path}: {error}")),
        }
    }
}
