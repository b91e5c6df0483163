//! One xDS stream: finds the proxy's registration, checks its token, and keeps its resources up to date.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::{Status, Streaming};

use super::ControlPlane;
use super::inputs::{Inputs, WithoutWaiting};
use super::read::{Observation, Topic};
use crate::node::{Error, Node};
use agent_acl::{Access, Resource};
use agent_state::Service;
use agent_xds::discovery::{self, DeltaDiscoveryRequest, DeltaDiscoveryResponse, SemanticVersion};
use agent_xds::{Agent, Assignment, Config, ENVOY_VERSIONS, Rejection, Stream};

/// How long a stream waits for its first request, and for the registration of its proxy. Envoy then connects again.
const START_TIME_MAX: Duration = Duration::from_secs(15);

/// Shortest time between two checks of a token that nothing has asked for.
const RECHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// How long a new configuration may wait for a fact before its intentions and certificates are sent without the rest.
const STALL_TIME_MAX: Duration = Duration::from_secs(2);

/// Pause before a rejected listener is sent again. Its port may be free by then.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The state of one stream.
pub(super) struct Session {
    plane: Arc<ControlPlane>,
    requests: Streaming<DeltaDiscoveryRequest>,
    stream: Stream,
    inputs: Inputs,
    /// Known from the first request on.
    proxy: Option<Proxy>,
    /// What the configuration was built from.
    built_for: Option<(Arc<Service>, Agent)>,
    /// Whether a fact has changed since.
    is_outdated: bool,
    /// The endpoints of the last complete configuration, by cluster.
    assignments: Vec<(Arc<str>, Assignment)>,
    warnings: BTreeSet<String>,
    /// Until the first configuration is complete.
    started: Option<Instant>,
    /// When the stream is looked at again without a cause.
    next_check: Option<Instant>,
    /// Since when the configuration of a running proxy waits for a fact.
    stalled_since: Option<Instant>,
    /// When rejected listeners are sent again.
    next_retry: Option<Instant>,
}

struct Proxy {
    id: String,
    registry: Registry,
}

/// Where a proxy is registered.
enum Registry {
    /// With this agent, whose changes this reports.
    Agent(watch::Receiver<u64>),
    /// In the catalog, on this node.
    Catalog(String),
}

impl Session {
    pub(super) fn new(
        plane: Arc<ControlPlane>,
        caller: Node,
        requests: Streaming<DeltaDiscoveryRequest>,
    ) -> Self {
        let streams = plane.streams.fetch_add(1, Ordering::Relaxed) + 1;
        plane
            .metrics
            .gauge("xds.server.streams", &[], streams as f64);
        let now = Instant::now();
        Self {
            inputs: Inputs::new(plane.watches.clone(), plane.watches.new_subscriber(caller)),
            plane,
            requests,
            stream: Stream::default(),
            proxy: None,
            built_for: None,
            is_outdated: false,
            assignments: Vec::new(),
            warnings: BTreeSet::new(),
            started: Some(now),
            next_check: Some(now + START_TIME_MAX),
            stalled_since: None,
            next_retry: None,
        }
    }

    /// Waits until there is something to send. `None` when the proxy has closed the stream.
    pub(super) async fn next_response(&mut self) -> Result<Option<DeltaDiscoveryResponse>, Status> {
        loop {
            if let Some(response) = self.stream.next_response() {
                return Ok(Some(response));
            }
            let registry = self.proxy.as_mut().map(|proxy| &mut proxy.registry);
            // Until its token has been checked, a client cannot make the stream store anything more.
            let is_reading = registry.is_none() || self.built_for.is_some();
            let request = tokio::select! {
                biased;
                () = self.inputs.subscriber.changed.notified() => None,
                () = changed(registry) => None,
                () = until(self.next_check) => None,
                () = until(self.next_retry) => {
                    self.next_retry = None;
                    self.stream.retry_listeners();
                    continue;
                }
                request = self.requests.message(), if is_reading => match request? {
                    Some(request) => Some(request),
                    None => return Ok(None),
                },
            };
            let result = match request {
                Some(request) => self.receive(request),
                None => Box::pin(self.update()).await,
            };
            result.inspect_err(|error| {
                tracing::warn!(target: "envoy", proxy = self.id(), "Closing the xDS stream: {}", error.message());
            })?;
        }
    }

    fn id(&self) -> &str {
        self.proxy.as_ref().map_or("", |proxy| &proxy.id)
    }

    fn node(&self) -> &Node {
        &self.inputs.subscriber.node
    }

    fn receive(&mut self, mut request: DeltaDiscoveryRequest) -> Result<(), Status> {
        if self.proxy.is_none() {
            self.proxy = Some(self.identify(&request.node.take().unwrap_or_default())?);
            self.inputs.subscriber.changed.notify_one();
        }
        let rejection = self.stream.receive(&request);
        let rejection = rejection.map_err(|error| Status::resource_exhausted(error.to_string()))?;
        if let Some(Rejection {
            kind,
            name,
            message,
            has_fallback,
        }) = rejection
        {
            self.plane.metrics.count("xds.server.rejections", &[]);
            self.next_retry.get_or_insert(Instant::now() + RETRY_PAUSE);
            let effect = match has_fallback {
                true => {
                    "gets it without access logs and tracing, and with the permissions of intentions denied"
                }
                false => "keeps the version that it has",
            };
            tracing::error!(target: "envoy", proxy = self.id(), "Envoy has rejected the {kind:?} {name:?}, and {effect}: {message:.2000}");
        }
        Ok(())
    }

    fn identify(&self, envoy: &discovery::Node) -> Result<Proxy, Status> {
        if !self.node().config().connect.enabled {
            return Err(Status::failed_precondition(
                "the service mesh is disabled: set connect.enabled = true",
            ));
        }
        if envoy.id.is_empty() {
            return Err(Status::invalid_argument(
                "node.id is missing: set it to the service ID of the proxy",
            ));
        }
        if let Some(version @ SemanticVersion { major, minor }) = envoy.version()
            && version < SemanticVersion::oldest_supported()
        {
            let newest = ENVOY_VERSIONS[0];
            return Err(Status::invalid_argument(format!(
                "Envoy {major}.{minor} is too old: upgrade it, for example to {newest}"
            )));
        }
        let node = self.node();
        let registry = match envoy.metadata("node_name") {
            name if name.is_empty()
                || name == node.config().node_name && node.local().service(&envoy.id).is_some() =>
            {
                Registry::Agent(node.local().watch())
            }
            name => Registry::Catalog(name.to_owned()),
        };
        Ok(Proxy {
            id: envoy.id.clone(),
            registry,
        })
    }

    /// Checks the token, and applies what has changed.
    async fn update(&mut self) -> Result<(), Status> {
        let Some(proxy) = &self.proxy else {
            return Err(Status::deadline_exceeded("the proxy has sent no request"));
        };
        let catalog = match &proxy.registry {
            Registry::Catalog(node) => Some(Topic::Registrations(node.clone())),
            Registry::Agent(_) => None,
        };
        let holder = self.node().holder().await;
        self.next_check = self.recheck_time(
            holder
                .as_ref()
                .ok()
                .and_then(|holder| holder.as_ref()?.expires_ms()),
        );
        let holder = match holder {
            Ok(holder) => holder,
            // Nothing is sent until a server has confirmed the token.
            Err(error) if self.built_for.is_some() && !matches!(error, Error::Denied(_)) => {
                self.next_check = Some(Instant::now() + RECHECK_INTERVAL_MIN);
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        self.is_outdated |= self.inputs.set_holder(holder.clone());
        let grants = (holder.is_some() && self.node().is_server()).then_some(Topic::Grants);
        catalog
            .into_iter()
            .chain(grants)
            .for_each(|topic| self.inputs.watch(topic));
        let changes = self.inputs.refresh();
        self.is_outdated |= changes.config;
        let Some(service) = self.registration()? else {
            return Ok(());
        };
        let Some(identity) = agent_xds::identity(&service) else {
            return Err(Status::invalid_argument(format!(
                "the service {:?} is not a proxy or gateway",
                service.id
            )));
        };
        if let Some(holder) = holder {
            let allowed = holder.need(Resource::Service, identity, Access::Write);
            allowed.map_err(Error::from)?;
        }
        let wanted = (service, self.agent());
        let changed = self.assignments.iter().filter(|(_, assignment)| {
            let mut needs = assignment.needs();
            needs.any(|need| changes.endpoints.contains(&Topic::Need(need.clone())))
        });
        if !changes.endpoints.is_empty() {
            for (cluster, assignment) in changed {
                self.stream
                    .update(assignment.resource(cluster, &self.inputs));
            }
        }
        if std::mem::take(&mut self.is_outdated) || self.built_for.as_ref() != Some(&wanted) {
            // After a restart, every proxy of the agent needs this at the same time.
            agent_env::move_to_pool().await;
            self.build(&wanted.0, &wanted.1);
            self.built_for = Some(wanted);
        }
        match self.stalled_since.map(|since| since + STALL_TIME_MAX) {
            Some(end) if end > Instant::now() => {
                self.next_check = Some(self.next_check.unwrap_or(end).min(end))
            }
            Some(_) => self.send_urgent().await,
            None => {}
        }
        Ok(())
    }

    /// A cached token, and one of the primary datacenter, can be revoked without a sign.
    fn recheck_time(&self, expires_ms: Option<u64>) -> Option<Instant> {
        let (acl, now) = (&self.node().config().acl, Instant::now());
        let now_ms = self.node().env().clock.unix_ms();
        let expiry = expires_ms.map(|end| Duration::from_millis(end.saturating_sub(now_ms)));
        let interval = acl
            .enabled
            .then(|| expiry.unwrap_or(Duration::MAX).min(acl.token_ttl / 4));
        let start = self
            .started
            .filter(|_| self.built_for.is_none())
            .map(|at| at + START_TIME_MAX);
        let interval = interval.map(|interval| now + interval.max(RECHECK_INTERVAL_MIN));
        interval
            .into_iter()
            .chain(start.filter(|end| *end > now))
            .min()
    }

    /// The registration of the proxy; `None` while it may still appear.
    fn registration(&self) -> Result<Option<Arc<Service>>, Status> {
        let Some(Proxy { id, registry }) = &self.proxy else {
            return Ok(None);
        };
        let is_late = self.started.is_none_or(|at| at.elapsed() >= START_TIME_MAX);
        let (found, place) = match registry {
            Registry::Agent(_) => (self.node().local().service(id).map(|local| local.row), None),
            Registry::Catalog(node) => {
                match self.inputs.seen(&Topic::Registrations(node.clone())) {
                    Some(Observation::Registrations(all)) => {
                        (all.iter().find(|one| one.id == *id).cloned(), Some(node))
                    }
                    // The only code at which a dataplane moves to another server.
                    Some(Observation::NoLeader) => {
                        return Err(Status::resource_exhausted(
                            "this server has no leader: connect to another one, or run `agent status`",
                        ));
                    }
                    Some(_) => (None, Some(node)),
                    None if is_late && self.built_for.is_none() => {
                        return Err(Status::unavailable(
                            "the catalog cannot be read: run `agent status`",
                        ));
                    }
                    None => return Ok(None),
                }
            }
        };
        if found.is_some() || !is_late && self.built_for.is_none() {
            return Ok(found);
        }
        Err(Status::not_found(match place {
            None => format!(
                "the proxy {id:?} is not registered with this agent: register it, or set -node-name"
            ),
            Some(node) => format!(
                "the proxy {id:?} is not registered on the node {node:?}, or its token cannot read it"
            ),
        }))
    }

    fn agent(&self) -> Agent {
        let (node, config) = (self.node(), self.node().config());
        let domains = [&config.domain].into_iter().chain(&config.dns.alt_domain);
        Agent {
            datacenter: config.datacenter.clone(),
            domains: domains
                .map(|domain| domain.trim_end_matches('.').to_owned())
                .collect(),
            address: config.advertise_addr,
            allows_by_default: config.intentions_allow_by_default(),
            uses_central_config: config.enable_central_service_config || !self.is_local(),
            exposed_checks: match self.is_local() {
                true => node.local().exposed_checks(self.id()),
                false => Vec::new(),
            },
        }
    }

    fn is_local(&self) -> bool {
        matches!(
            self.proxy,
            Some(Proxy {
                registry: Registry::Agent(_),
                ..
            })
        )
    }

    /// Builds the configuration, or starts the watches that it waits for.
    fn build(&mut self, service: &Service, agent: &Agent) {
        let (built, config) = loop {
            let mut built = Config::build(service, agent, &self.inputs, &self.plane.encoder);
            self.inputs.retain(&built.needs, built.config.is_some());
            if let Some(config) = built.config.take() {
                break (built, config);
            }
            built
                .needs
                .into_iter()
                .for_each(|need| self.inputs.watch(Topic::Need(need)));
            // Other streams may have read all of them already.
            let changes = self.inputs.refresh();
            if !changes.config {
                if !changes.endpoints.is_empty() {
                    self.update_all_endpoints();
                }
                if self.started.is_none() {
                    self.stalled_since.get_or_insert_with(Instant::now);
                }
                return self.report(built.warnings);
            }
        };
        self.stalled_since = None;
        self.report(built.warnings);
        self.assignments = config.assignments;
        let endpoints = self
            .assignments
            .iter()
            .map(|(cluster, one)| one.resource(cluster, &self.inputs));
        self.stream
            .configure(config.resources.into_iter().chain(endpoints));
        if self.is_local() {
            self.node()
                .local()
                .expose_checks(self.id(), config.exposes_checks);
        }
        if let Some(started) = self.started.take() {
            let elapsed_ms = started.elapsed().as_secs_f64() * 1000.0;
            self.plane
                .metrics
                .sample("xds.server.streamStart", &[], elapsed_ms);
        }
    }

    /// Sends the intentions and certificates of a configuration that waits for something else.
    async fn send_urgent(&mut self) {
        agent_env::move_to_pool().await;
        let Some((service, agent)) = &self.built_for else {
            return;
        };
        let built = Config::build(
            service,
            agent,
            &WithoutWaiting(&self.inputs),
            &self.plane.encoder,
        );
        let resources = built.config.into_iter().flat_map(|config| config.resources);
        resources
            .filter(|one| one.is_urgent())
            .for_each(|one| self.stream.update(one));
    }

    fn update_all_endpoints(&mut self) {
        for (cluster, assignment) in &self.assignments {
            self.stream
                .update(assignment.resource(cluster, &self.inputs));
        }
    }

    /// Logs the warnings that are new.
    fn report(&mut self, warnings: BTreeSet<String>) {
        for warning in warnings.difference(&self.warnings) {
            tracing::warn!(target: "envoy", proxy = self.id(), "{warning}");
        }
        self.warnings = warnings;
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let streams = self.plane.streams.fetch_sub(1, Ordering::Relaxed) - 1;
        self.plane
            .metrics
            .gauge("xds.server.streams", &[], streams as f64);
    }
}

/// Waits for a change of the agent's own registrations.
async fn changed(registry: Option<&mut Registry>) {
    if let Some(Registry::Agent(changes)) = registry
        && changes.changed().await.is_ok()
    {
        return;
    }
    pending().await
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}
