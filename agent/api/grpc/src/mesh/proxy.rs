//! One proxy: finds its registration, checks its token, and keeps its resources up to date.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;
use uuid::Uuid;

use super::ControlPlane;
use super::inputs::{Changes, Inputs, WithoutWaiting};
use super::read::{Observation, Topic};
use super::session::until;
use super::watches::Trouble;
use agent_acl::{Access, Permissions, Resource};
use agent_local::LocalView;
use agent_node::{Error, InheritedDenial, Node};
use agent_state::Service;
use agent_xds::discovery::{self, SemanticVersion};
use agent_xds::{Agent, Assignment, Config, ENVOY_VERSIONS, Stream, Subsets};

/// How long a stream waits for its first request and for its proxy's registration. After that, the stream fails and Envoy
/// reconnects.
pub(super) const START_TIME_MAX: Duration = Duration::from_secs(15);

/// Minimum interval between periodic checks of a token.
const RECHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// How long a new configuration may wait for a watch result. After that, its intentions and certificates are sent without the
/// rest.
const STALL_TIME_MAX: Duration = Duration::from_secs(2);

/// A connected proxy and the inputs of its configuration.
pub(super) struct Proxy {
    plane: Arc<ControlPlane>,
    id: String,
    registry: Registry,
    inherited_policy: Option<watch::Receiver<Option<InheritedDenial>>>,
    envoy_version: Option<SemanticVersion>,
    inputs: Inputs,
    /// The registration and agent settings from which the configuration was last built.
    built_for: Option<(Arc<Service>, Agent)>,
    /// Whether a watch result has changed since the configuration was last built.
    is_outdated: bool,
    /// The endpoints of the last complete configuration, by cluster.
    assignments: Vec<(Arc<str>, Assignment)>,
    warnings: BTreeSet<String>,
    /// The service subsets that the proxy serves as a gateway. Their times are relative to `created`.
    subsets: Subsets,
    created: Instant,
    /// The start time of the stream; `None` once the first configuration is complete.
    started: Option<Instant>,
    /// When the next update is due even if nothing changes.
    next_check: Option<Instant>,
    /// When the new configuration of a running proxy began to wait for a missing watch result.
    stalled_since: Option<Instant>,
    /// Whether the last token check failed because no server confirmed the token.
    is_unconfirmed: bool,
    /// The earliest certificate expiry in the last complete configuration.
    certificate_expires_at: Option<Timestamp>,
}

/// Diagnostics about a proxy's inputs, shown in its status.
#[derive(PartialEq)]
pub(super) struct Findings {
    /// Why the configuration may be out of date.
    pub(super) delay: Option<Arc<str>>,
    /// Describes a failed read from another datacenter.
    pub(super) unreachable: Option<Arc<str>>,
    pub(super) missing_permissions: Vec<Arc<str>>,
    pub(super) certificate_expires_at: Option<Timestamp>,
}

/// Where a proxy is registered.
enum Registry {
    /// With this agent. The receiver signals changes to the local registrations.
    Agent(watch::Receiver<u64>),
    /// In the catalog, on this node.
    Catalog(String),
}

impl Proxy {
    /// Creates the proxy that Envoy names in its first request. `caller` has the token of the stream.
    pub(super) fn new(
        plane: Arc<ControlPlane>,
        caller: Node,
        envoy: &discovery::Node,
        started: Instant,
    ) -> Result<Self, Status> {
        if !caller.config().connect.enabled {
            return Err(Status::failed_precondition(
                "the service mesh is disabled: set connect.enabled = true",
            ));
        }
        if envoy.id.is_empty() {
            return Err(Status::invalid_argument(
                "node.id is missing: set it to the service ID of the proxy",
            ));
        }

        let local = caller.view(Permissions::Unresolved);
        let registry = match envoy.metadata("node_name") {
            name if name.is_empty()
                || name == caller.config().node_name && local.has_service(&envoy.id) =>
            {
                Registry::Agent(local.watch())
            }
            name => Registry::Catalog(name.to_owned()),
        };

        let inherited_policy = caller.watch_inherited_policy();
        let subscriber = plane.watches.new_subscriber(caller);
        subscriber.changed.notify_one();
        Ok(Self {
            inputs: Inputs::new(plane.watches.clone(), subscriber),
            plane,
            id: envoy.id.clone(),
            registry,
            inherited_policy,
            envoy_version: envoy.version(),
            built_for: None,
            is_outdated: false,
            assignments: Vec::new(),
            warnings: BTreeSet::new(),
            subsets: Subsets::default(),
            created: started,
            started: Some(started),
            next_check: None,
            stalled_since: None,
            is_unconfirmed: false,
            certificate_expires_at: None,
        })
    }

    /// The proxy's service ID.
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// A number that uniquely identifies the proxy's stream on this agent.
    pub(super) fn number(&self) -> u64 {
        self.inputs.subscriber.id
    }

    /// The node on which the proxy is registered.
    pub(super) fn node_name(&self) -> &str {
        match &self.registry {
            Registry::Agent(_) => &self.node().config().node_name,
            Registry::Catalog(node) => node,
        }
    }

    /// A node handle with the proxy's token.
    pub(super) fn node(&self) -> &Node {
        &self.inputs.subscriber.node
    }

    /// The accessor ID of the proxy's token; `None` without ACLs.
    pub(super) fn accessor(&self) -> Option<Uuid> {
        self.inputs.permissions().accessor()
    }

    /// Whether the proxy is registered with this agent.
    pub(super) fn is_local(&self) -> bool {
        matches!(self.registry, Registry::Agent(_))
    }

    /// Whether the proxy's registration was found and its token accepted.
    pub(super) fn is_authorized(&self) -> bool {
        self.built_for.is_some()
    }

    /// Whether a complete configuration has been built at least once.
    pub(super) fn is_configured(&self) -> bool {
        self.started.is_none()
    }

    pub(super) fn findings(&self) -> Findings {
        let mut delay = None;
        let mut unreachable = None;
        let mut missing_permissions = Vec::new();
        for trouble in self.inputs.troubles() {
            match trouble {
                Trouble::Failing(text) | Trouble::ReaderRefused(text) => delay = Some(text.clone()),
                Trouble::Denied(text) | Trouble::AllHidden(text) => {
                    missing_permissions.push(text.clone())
                }
                Trouble::Unreachable(text) => unreachable = Some(text.clone()),
                // ACLs may hide some of the results on purpose, so do not report that.
                Trouble::SomeHidden(_) => {}
            }
        }
        if self.is_unconfirmed {
            delay = Some("no server has confirmed the proxy's token".into());
        }
        let stalled = || self.stalled_since.map(|_| self.inputs.awaited().into());
        Findings {
            delay: delay.or_else(stalled),
            unreachable,
            missing_permissions,
            certificate_expires_at: self.certificate_expires_at,
        }
    }

    /// Waits until [`Proxy::update`] is due.
    pub(super) async fn changed(&mut self) {
        let new_policy = async { self.inherited_policy.as_mut()?.changed().await.ok() };
        tokio::select! {
            biased;
            () = self.inputs.subscriber.changed.notified() => {}
            () = self.registry.changed() => {}
            Some(()) = new_policy => {}
            () = until(self.next_check) => {}
        }
    }

    /// Checks the token, and applies any changes to the stream.
    pub(super) async fn update(&mut self, stream: &mut Stream) -> Result<(), Status> {
        let catalog = match &self.registry {
            Registry::Catalog(node) => Some(Topic::Registrations(node.clone())),
            Registry::Agent(_) => None,
        };

        let permissions = self.node().permissions().await;
        self.next_check = self.recheck_time(
            permissions
                .as_ref()
                .ok()
                .and_then(|permissions| permissions.token()?.expires_ms()),
        );
        self.is_unconfirmed = permissions.is_err();
        let permissions = match permissions {
            Ok(permissions) => permissions,
            // Nothing is sent until a server has confirmed the token.
            Err(error) if self.built_for.is_some() && !matches!(error, Error::Denied(_)) => {
                self.next_check = Some(Instant::now() + RECHECK_INTERVAL_MIN);
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };

        let registrant = (permissions.token().is_some() && self.is_local())
            .then(|| self.node().registration_secret(&permissions, &self.id))
            .flatten();
        self.is_outdated |= self.inputs.set_tokens(permissions.clone(), registrant);
        let grants =
            (permissions.token().is_some() && self.node().is_server()).then_some(Topic::Grants);
        catalog
            .into_iter()
            .chain(grants)
            .for_each(|topic| self.inputs.watch(topic));

        let changes = self.refresh();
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
        let owner = (Resource::Service, identity);
        permissions
            .check(|token| token.need_owner(owner, &self.id, Access::Write))
            .map_err(Error::from)?;

        if !self.is_authorized() {
            self.warn_of_old_envoy();
        }

        self.is_outdated |= self.subsets.expire(self.created.elapsed());
        let wanted = (service, self.agent());
        let changed = self.assignments.iter().filter(|(_, assignment)| {
            let mut needs = assignment.needs();
            needs.any(|need| changes.endpoints.contains(&Topic::Need(need.clone())))
        });
        if !changes.endpoints.is_empty() {
            for (cluster, assignment) in changed {
                stream.update(assignment.resource(cluster, &self.inputs));
            }
        }

        if std::mem::take(&mut self.is_outdated) || self.built_for.as_ref() != Some(&wanted) {
            // Build on the thread pool, because after a restart all proxies of the agent rebuild at the same time.
            agent_env::move_to_pool().await;
            if self.is_local()
                && self
                    .built_for
                    .as_ref()
                    .is_none_or(|(old, _)| *old != wanted.0)
            {
                self.local()
                    .warn_of_shared_ports(&wanted.0, &wanted.1.datacenter);
            }
            self.build(&wanted.0, &wanted.1, stream);
            self.built_for = Some(wanted);
        }

        let expiry = self.subsets.next_expiry().map(|end| self.created + end);
        self.next_check = self.next_check.into_iter().chain(expiry).min();
        match self.stalled_since.map(|since| since + STALL_TIME_MAX) {
            Some(end) if end > Instant::now() => {
                self.next_check = Some(self.next_check.unwrap_or(end).min(end))
            }
            Some(_) => self.send_urgent(stream).await,
            None => {}
        }
        Ok(())
    }

    /// Returns when to check the token again. Polling is needed because a cached token, or one from the primary datacenter, can
    /// be revoked without notification.
    fn recheck_time(&self, expires_ms: Option<u64>) -> Option<Instant> {
        let acl = &self.node().config().acl;
        let now = Instant::now();
        let now_ms = self.node().env().clock.unix_ms();
        let expiry = expires_ms.map(|end| Duration::from_millis(end.saturating_sub(now_ms)));
        let interval = self
            .node()
            .has_acls()
            .then(|| expiry.unwrap_or(Duration::MAX).min(acl.token_ttl / 4));
        let start = if self.built_for.is_none() {
            self.started.map(|at| at + START_TIME_MAX)
        } else {
            None
        };
        let interval = interval.map(|interval| now + interval.max(RECHECK_INTERVAL_MIN));
        interval
            .into_iter()
            .chain(start.filter(|end| *end > now))
            .min()
    }

    /// Returns the proxy's registration, or `None` while the stream is still waiting for the proxy to be registered.
    fn registration(&self) -> Result<Option<Arc<Service>>, Status> {
        let id = &self.id;
        let registry = &self.registry;
        let is_late = self.started.is_none_or(|at| at.elapsed() >= START_TIME_MAX);
        let (found, place) = match registry {
            Registry::Agent(_) => (self.local().proxy(id).map_err(Error::from)?, None),
            Registry::Catalog(node) => {
                match self.inputs.seen(&Topic::Registrations(node.clone())) {
                    Some(Observation::Registrations(all)) => (
                        all.iter().find(|service| service.id == *id).cloned(),
                        Some(node),
                    ),
                    // This is the only status code that makes a dataplane switch to another server.
                    Some(Observation::NoLeader) => {
                        return Err(Status::resource_exhausted(
                            "this server has no leader: connect to another server, or run `agent status`",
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
        let config = self.node().config();
        let domains = [&config.domain].into_iter().chain(&config.dns.alt_domain);
        Agent {
            datacenter: config.datacenter.clone(),
            domains: domains
                .map(|domain| domain.trim_end_matches('.').to_owned())
                .collect(),
            address: config.advertise_addr,
            allows_by_default: config.intentions_allow_by_default()
                && !self.node().inherits_intention_policy(),
            uses_central_config: config.enable_central_service_config || !self.is_local(),
            exposed_checks: if self.is_local() {
                self.local().exposed_checks(self.id())
            } else {
                Vec::new()
            },
        }
    }

    /// Builds the configuration. If data is missing, starts the watches that read it instead.
    fn build(&mut self, service: &Service, agent: &Agent, stream: &mut Stream) {
        let (built, config) = loop {
            let mut built = Config::build(
                service,
                agent,
                &self.subsets,
                &self.inputs,
                &self.plane.encoder,
            );
            self.inputs.retain(&built.needs, built.config.is_some());
            if let Some(config) = built.config.take() {
                break (built, config);
            }
            built
                .needs
                .into_iter()
                .for_each(|need| self.inputs.watch(Topic::Need(need)));
            // Refresh immediately, because the watches may be shared with other streams and already have results.
            let changes = self.refresh();
            if !changes.config {
                if !changes.endpoints.is_empty() {
                    self.update_all_endpoints(stream);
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
        self.subsets.advance(config.subsets, self.created.elapsed());
        let endpoints = self
            .assignments
            .iter()
            .map(|(cluster, assignment)| assignment.resource(cluster, &self.inputs));
        stream.configure(config.resources.into_iter().chain(endpoints));
        self.certificate_expires_at = self.inputs.first_certificate_end();

        if self.is_local() {
            self.local().expose_checks(self.id(), config.exposes_checks);
        }
        if let Some(started) = self.started.take() {
            if self.is_local() {
                self.plane.standby.release(&self.id);
            }
            let elapsed_ms = started.elapsed().as_secs_f64() * 1000.0;
            self.plane
                .metrics
                .sample("xds.server.streamStart", &[], elapsed_ms);
        }
    }

    /// Sends the intentions and certificates of a configuration that is still waiting for other watch results.
    async fn send_urgent(&mut self, stream: &mut Stream) {
        agent_env::move_to_pool().await;
        let Some((service, agent)) = &self.built_for else {
            return;
        };
        let built = Config::build(
            service,
            agent,
            &self.subsets,
            &WithoutWaiting(&self.inputs),
            &self.plane.encoder,
        );
        let resources = built.config.into_iter().flat_map(|config| config.resources);
        resources
            .filter(|resource| resource.is_urgent())
            .for_each(|resource| stream.update(resource));
    }

    fn update_all_endpoints(&self, stream: &mut Stream) {
        for (cluster, assignment) in &self.assignments {
            stream.update(assignment.resource(cluster, &self.inputs));
        }
    }

    /// Fetches the latest watch results, and logs any data that ACLs have newly hidden.
    fn refresh(&mut self) -> Changes {
        let changes = self.inputs.refresh();
        for hidden in &changes.hidden {
            tracing::warn!(target: "envoy", proxy = self.id(), "{hidden}");
        }
        changes
    }

    /// The services of this agent, with the permissions of the stream's token.
    fn local(&self) -> LocalView<'_> {
        self.node().view(self.inputs.permissions().clone())
    }

    fn warn_of_old_envoy(&self) {
        let oldest = SemanticVersion::oldest_supported();
        if let Some(version) = self.envoy_version.filter(|version| *version < oldest) {
            let newest = ENVOY_VERSIONS[0];
            tracing::warn!(target: "envoy", proxy = self.id(), "Envoy {version} is older than the tested versions, and may reject resources: upgrade it, for example to {newest}");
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

impl Registry {
    /// Waits for a change of the agent's own registrations.
    async fn changed(&mut self) {
        if let Self::Agent(changes) = self
            && changes.changed().await.is_ok()
        {
            return;
        }
        pending().await
    }
}
