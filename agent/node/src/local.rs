//! Connects the services and checks of this agent to its configuration and to the servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt as _};
use uuid::Uuid;

use super::{Error, Gauge, Node, ReadOptions, Reply};
use agent_acl::{Access, Permissions, Resource};
use agent_config::Config;
use agent_leader::own_row;
use agent_local::{CatalogToken, Cause, MemberPeriod, Row, Servers, Settings, SyncReport};
use agent_rpc::UnknownCause;
use agent_state::{Command, Outcome, Query};
use agent_tls::Tls;

/// Settings of local services and checks, from the configuration.
pub(super) fn settings(config: &Config, id: Uuid, tls: Arc<Tls>, acl_enabled: bool) -> Settings {
    let checks = config.check_settings;
    Settings {
        node: own_row(config, id),
        data_dir: Some(config.data_dir.clone()),
        output_max: checks.output_max_size,
        discard_output: checks.discard_output,
        update_interval: checks.update_interval,
        scripts_from_api: checks.enable_script_checks,
        scripts_from_files: checks.enable_script_checks || checks.enable_local_script_checks,
        sidecar_ports: config.ports.sidecar,
        expose_ports: config.expose_ports,
        acl_enabled,
        tls: Some(tls),
    }
}

/// Why a reload was refused. A refused reload changes nothing.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// A service or check is invalid.
    #[error(transparent)]
    Local(#[from] agent_local::Error),
    /// A certificate or key cannot be loaded.
    #[error(transparent)]
    Tls(#[from] agent_tls::Error),
}

impl Node {
    /// Applies the reloadable settings of a new configuration.
    ///
    /// # Errors
    /// If its services, checks or certificates are invalid. The old ones stay in use.
    pub fn reload(&self, config: &Config) -> Result<(), ReloadError> {
        let tls = self.inner.tls.prepare(&config.tls)?;
        // A single server makes no outgoing connections, so it skips this check of the new TLS settings.
        if !self.is_server()
            || self.membership().servers().len() > 1
            || self.membership().wan_members().len() > 1
        {
            let now = (self.inner.env.clock.unix_ms() / 1000).cast_signed();
            self.inner.tls.check_replacement(&tls, now)?;
        }

        let local = self.local();
        local.reload(&config.services, &config.checks)?;
        if self.inner.tls.activate(tls) {
            self.inner.router.replace_connections();
        }

        self.tokens().reload(&config.acl.tokens);
        self.limiter().rates.reload(config);
        if let Some(server) = &self.inner.server {
            server.state_limits.store(config.state.clone().into());
            server.leader.quota.due.notify_one();
        }
        local.set_meta(
            own_row(config, self.membership().id)
                .meta
                .into_iter()
                .collect(),
        );
        Ok(())
    }

    /// Returns the secret of the token with which a proxy was registered on this agent, if the caller may act as that proxy.
    pub fn registration_secret(&self, permissions: &Permissions, id: &str) -> Option<String> {
        if !self.view(permissions.clone()).owns_proxy(id) {
            return None;
        }
        let token = self.local().token_of_service(id)?;
        Some(self.tokens().for_catalog(&token).secret().to_owned())
    }

    /// Reports the services and checks that cannot be synced to the catalog. Hides the names that the caller may not read.
    pub(super) fn visible_sync_report(&self, permissions: &Permissions) -> SyncReport {
        let mut report = self.local().sync_report();
        for unsynced in &mut report.rows {
            let (resource, name) = match unsynced.service_name.as_str() {
                "" => (Resource::Node, self.config().node_name.as_str()),
                service => (Resource::Service, service),
            };
            let may_read = permissions.may(resource, name, Access::Read);
            if !may_read && let Row::Service(id) | Row::Check(id) = &mut unsynced.row {
                "<hidden>".clone_into(id);
                "to see names and details, use a token with service:read and node:read"
                    .clone_into(&mut unsynced.refusal.text);
            }
        }
        report
    }

    /// Gauges for the number of unsynced rows by cause, and for whether changes could not be persisted.
    pub(super) fn sync_gauges(&self) -> impl Iterator<Item = Gauge> {
        let report = self.local().sync_report();
        let unsynced = Cause::ALL.map(|cause| {
            let name = match cause {
                Cause::Acl => "agent.unsynced.acl",
                Cause::Quota => "agent.unsynced.quota",
                Cause::Limit => "agent.unsynced.limit",
                Cause::Unavailable => "agent.unsynced.unavailable",
                Cause::Rejected => "agent.unsynced.rejected",
            };
            (name, report.count(cause) as f64)
        });
        let is_unstored = self.local().store_error().is_some();
        unsynced
            .into_iter()
            .chain([("agent.unstored", f64::from(u8::from(is_unstored)))])
    }

    /// The node's metadata: the configured entries, and those that the agent adds.
    pub fn meta(&self) -> BTreeMap<String, String> {
        self.local().node().meta.clone().into_iter().collect()
    }
}

impl Servers for Node {
    fn read(
        &self,
        token: &CatalogToken,
        query: Query,
        options: ReadOptions,
    ) -> BoxFuture<'_, Result<Reply, Error>> {
        let own = self
            .with_caller(self.tokens().for_catalog(token))
            .unlimited();
        async move {
            loop {
                tokio::select! {
                    biased;
                    reply = own.route().read_untyped(query.clone(), options.clone()) => return reply,
                    // Retry when the leader changes, because a frozen leader never responds.
                    () = self.inner.router.until_leader_changes() => {}
                }
            }
        }
        .boxed()
    }

    fn write(
        &self,
        name: &CatalogToken,
        command: Command,
    ) -> BoxFuture<'_, Result<Outcome, Error>> {
        let mut own = self.with_caller(self.tokens().for_catalog(name));
        // Apply this agent's rate limits only to service registrations. Health updates are limited only by the leader.
        if !matches!(&command, Command::Register(rows) if !rows.services.is_empty()) {
            own = own.without_rate_limits();
        }
        let retry = self
            .tokens()
            .fallback_for_catalog(name)
            .map(|caller| (caller, command.clone()));
        let written = async move {
            match (Node::write(&own, command).await, retry) {
                (Err(Error::Denied(_)), Some((caller, command))) => {
                    Node::write(&own.with_caller(caller), command).await
                }
                (outcome, _) => outcome,
            }
        };
        async move {
            tokio::select! {
                biased;
                outcome = written => outcome,
                // Give up when the leader changes: a frozen leader never responds, and the sync can safely repeat any write.
                () = self.inner.router.until_leader_changes() => Err(Error::Unknown(UnknownCause::LeaderLost)),
            }
        }
        .boxed()
    }

    fn permissions(&self, token: &CatalogToken) -> BoxFuture<'_, Option<Permissions>> {
        let own = self
            .with_caller(self.tokens().for_catalog(token))
            .unlimited();
        async move {
            // A client may learn only from the servers that ACLs apply.
            if !self.are_known() {
                return None;
            }
            let permissions = Node::permissions(&own).await.ok()?;
            // Without an accessor ID, the rules are those of `acl.down_policy`, which say nothing about the token.
            (permissions.accessor() != Some(Uuid::nil())).then_some(permissions)
        }
        .boxed()
    }

    fn nodes(&self) -> usize {
        self.membership().alive_count()
    }

    fn are_known(&self) -> bool {
        self.inner.server.is_some() || !self.membership().alive_servers().is_empty()
    }

    fn alive(&self) -> BTreeSet<MemberPeriod> {
        self.membership().alive_periods()
    }

    fn servers_changed(&self) -> BoxFuture<'_, ()> {
        let mut members = self.membership().lan.watch_servers();
        members.mark_unchanged();
        async move {
            let joined = async {
                // Gossip ends only when the node stops.
                if members.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            match &self.inner.server {
                None => joined.await,
                Some(server) => {
                    let led = server
                        .consensus
                        .wait_until(|status| status.leader.is_some().then_some(()));
                    // This must test the same condition as `led`. Otherwise `led` could complete immediately on every call, and
                    // callers would loop without yielding.
                    if server.consensus.status().leader.is_some() {
                        return joined.await;
                    }
                    tokio::select! {
                        () = joined => {}
                        () = led => {}
                    }
                }
            }
        }
        .boxed()
    }
}
