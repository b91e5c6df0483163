//! The status of the proxies of a datacenter.
//!
//! Each agent tracks the streams that it serves (`streams`). A client reports them to any server, which keeps them in memory. To
//! answer a request, a server joins its catalog with its streams and reports, queries the other servers, and merges their rows
//! (`list`).

mod list;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::limits::Operation;
use super::{AgentTokens, Error, Gauge, Membership, Route, Router, Scope, Server};
use agent_config::Config;
use agent_env::Env;
use agent_gossip::Status;
use agent_local::Local;
use agent_rpc::{Answer, ProxyList, ProxyState, ProxyStatus, Request, call};
use agent_state::{CheckStatus, Query};
pub use streams::OpenStream;
pub(crate) use streams::Streams;

/// How often a client with proxies checks for changes to report. The next constant is how often it reports without a change.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Pause after a report that no server has accepted.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// How long a server keeps a report. Long enough to tolerate two lost reports.
const REPORT_AGE_MAX: Duration = Duration::from_secs(100);

/// Timeout of a request to one server. Shorter than the diagnosis's timeout for the whole list.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_millis(1500);

/// A client's report: its arrival time, and the client's proxies.
type Report = (Instant, Arc<[ProxyStatus]>);

/// The xDS streams of this agent and, on a server, the reports of clients.
pub struct Proxies {
    env: Env,
    config: Arc<Config>,
    membership: Arc<Membership>,
    server: Option<Arc<Server>>,
    local: Local,
    streams: Mutex<Streams>,
    /// Notified when a stream opens or ends.
    changed: Notify,
    /// The last report of each client, by node name.
    reports: Mutex<BTreeMap<String, Report>>,
}

impl Proxies {
    pub(crate) fn new(
        env: &Env,
        config: &Arc<Config>,
        membership: &Arc<Membership>,
        server: Option<&Arc<Server>>,
        local: &Local,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            config: config.clone(),
            membership: membership.clone(),
            server: server.cloned(),
            local: local.clone(),
            streams: Mutex::default(),
            changed: Notify::new(),
            reports: Mutex::default(),
        })
    }

    /// The proxies of the target datacenter that the caller may read.
    pub(super) async fn list(&self, route: Route<'_>) -> Result<ProxyList, Error> {
        let all_servers = true;
        route.check_rate_limit(|| Operation::of_request(&Request::Proxies { all_servers }))?;
        if let Some(server) = route.local_server() {
            return self.gather_proxies(route, server).await;
        }
        route.call(call::Proxies { all_servers }).await
    }

    /// Applies `change` to the table of xDS streams that this agent serves.
    pub fn change_streams(&self, change: impl FnOnce(&mut Streams)) {
        change(&mut self.streams.lock());
        self.changed.notify_one();
    }

    /// The time of this agent's clock, in whole seconds.
    pub fn timestamp(&self) -> Timestamp {
        let seconds = i64::try_from(self.env.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
        Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX)
    }

    /// Answers [`Request::Proxies`].
    pub(super) async fn answer_proxies(
        &self,
        route: Route<'_>,
        server: &Server,
        all_servers: bool,
    ) -> Result<Answer, Error> {
        let list = if all_servers {
            self.gather_proxies(route, server).await
        } else {
            self.known_proxies(route, server).await
        };
        list.map(Answer::Proxies)
    }

    /// Answers [`Request::ReportProxies`].
    pub(super) fn keep_proxy_report(&self, agent: String, mut proxies: Vec<ProxyStatus>) {
        (proxies.iter_mut()).for_each(|proxy| proxy.agent.clone_from(&agent));
        let mut reports = self.reports.lock();
        reports.retain(|_, (arrived, _)| arrived.elapsed() < REPORT_AGE_MAX);
        reports.insert(agent, (Instant::now(), proxies.into()));
    }

    /// The gauges of the proxies that this agent serves.
    pub(super) fn gauges(&self) -> [Gauge; 5] {
        let own = self.own_proxies();
        let name = &self.config.node_name;
        let count = |predicate: &dyn Fn(&ProxyStatus) -> bool| {
            own.iter().filter(|proxy| predicate(proxy)).count() as f64
        };
        // Count only proxies that are registered on this node, because an agentless proxy may have reconnected to another server.
        let is_disconnected = |proxy: &ProxyStatus| proxy.has_lost_stream() && proxy.node == *name;
        let is_agentless = |proxy: &ProxyStatus| proxy.state.is_connected() && proxy.node != *name;
        let in_state = |state: ProxyState| count(&|proxy| proxy.state == state);
        [
            ("xds.proxies.disconnected", count(&is_disconnected)),
            ("xds.proxies.behind", in_state(ProxyState::Behind)),
            ("xds.proxies.rejecting", in_state(ProxyState::Rejecting)),
            (
                "xds.proxies.unauthorized",
                count(&ProxyStatus::lacks_permission),
            ),
            ("xds.proxies.agentless", count(&is_agentless)),
        ]
    }

    /// The proxies that are registered with this agent, or that it serves.
    fn own_proxies(&self) -> Vec<ProxyStatus> {
        let name = &self.config.node_name;
        let local = &self.local;
        let mut registered = local.services();
        registered.retain(|_, service| !service.row.kind.is_empty());
        let store = self.server.as_ref().map(|server| server.shared.load());
        let is_registered = |node: &str, id: &str| {
            if node == name {
                registered.contains_key(id)
            } else {
                store
                    .as_ref()
                    .is_none_or(|store| store.has_instance(node, id))
            }
        };

        let mut own = self.streams.lock().statuses(Instant::now(), is_registered);
        let known = own.iter().filter(|proxy| proxy.node == *name);
        for proxy in known {
            registered.remove(&proxy.id);
        }

        own.extend(registered.into_keys().map(|id| {
            let checks = local.checks_for(&id).into_iter();
            let checks = checks.filter(|check| check.service_id == id);
            let worst = checks.map(|check| check.status).max();
            let is_running = worst.is_some_and(|worst| worst != CheckStatus::Critical);
            ProxyStatus {
                node: name.clone(),
                id,
                ..list::without_stream(is_running)
            }
        }));
        own.iter_mut()
            .for_each(|proxy| proxy.agent.clone_from(name));
        own
    }

    fn with_report_time(&self, mut proxies: Vec<ProxyStatus>) -> Vec<ProxyStatus> {
        let unix_ms = i64::try_from(self.env.clock.unix_ms()).unwrap_or(i64::MAX);
        let now = Timestamp::from_millisecond(unix_ms).ok();
        proxies.iter_mut().for_each(|proxy| proxy.reported_at = now);
        proxies
    }

    /// Lists the proxies in the catalog, each with its status from this server's own streams or from the clients' reports.
    async fn known_proxies(&self, route: Route<'_>, server: &Server) -> Result<ProxyList, Error> {
        // A server that has not loaded the state would wrongly report no proxies (safety rule 15).
        if server.consensus.state_age().is_none() {
            return Err(Error::NoLeader);
        }
        route.load_token().await;
        let store = server.shared.load();
        let permissions = server.permissions(&store, &route.scope.caller)?;
        if store.is_large(&Query::NodeInfos { node: None }) {
            agent_env::move_to_pool().await;
        }

        let members = self.membership.members();
        let alive = members
            .iter()
            .filter(|member| member.status == Status::Alive);
        let reports: Vec<_> = {
            let reports = self.reports.lock();
            let reports = alive.filter_map(|member| reports.get(&member.name));
            let current = reports.filter(|(arrived, _)| arrived.elapsed() < REPORT_AGE_MAX);
            current.map(|(_, proxies)| proxies.clone()).collect()
        };

        let own = self.with_report_time(self.own_proxies());
        let reported = own.iter().chain(reports.iter().flat_map(|all| all.iter()));
        Ok(list::join(store.proxies(), reported, &permissions))
    }

    async fn gather_proxies(&self, route: Route<'_>, server: &Server) -> Result<ProxyList, Error> {
        let deadline = Instant::now() + ASK_TIMEOUT;
        let asked = self.membership.other_servers().into_iter();
        let asked = asked.map(async |(_, other)| {
            let request = call::Proxies { all_servers: false };
            let list = route.call_server(other, request, deadline).await.ok()?;
            Some(list.proxies)
        });
        let asked: Vec<_> = asked.collect();
        let own = self.known_proxies(route, server).await?;
        let others = if own.proxies.is_empty() {
            Vec::new()
        } else {
            join_all(asked).await
        };
        let members = self.membership.members();
        let agents = members.iter().map(|member| member.name.as_str());
        Ok(list::merge(own, others, &agents.collect::<BTreeSet<_>>()))
    }

    /// Reports a client's proxies to a server: whenever the proxies or the servers change, and periodically.
    pub(super) async fn report_proxies(
        self: Arc<Self>,
        router: Arc<Router>,
        tokens: Arc<AgentTokens>,
    ) {
        let mut registrations = self.local.watch();
        let mut reported = None;
        let mut due = Instant::now();
        loop {
            let current = (self.own_proxies(), self.membership.alive_periods());
            if current.0.is_empty() {
                // This agent has no proxies left. It need not send an empty report, because servers list only proxies that are in
                // the catalog.
                reported = None;
                tokio::select! {
                    () = self.changed.notified() => {}
                    Ok(()) = registrations.changed() => {}
                }
            } else if reported.as_ref() != Some(&current) || due <= Instant::now() {
                let request = call::ReportProxies {
                    agent: self.config.node_name.clone(),
                    proxies: self.with_report_time(current.0.clone()),
                };
                let agent = Scope::of(tokens.agent());
                match router.route(&agent).call(request).await {
                    Ok(()) => {
                        reported = Some(current);
                        due = Instant::now() + REPORT_INTERVAL;
                    }
                    Err(error) => {
                        tracing::debug!(target: "envoy", "failed to report the status of proxies: {error}");
                        sleep(RETRY_PAUSE).await;
                    }
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
