//! Initializes the state of a new cluster: cluster id, autopilot configuration, management token, virtual IPs, config entries and
//! CA. Also enables session checks.

use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::{Duties, LeadershipState};
use crate::backoff::Subject;
use agent_ca as ca;
use agent_state::{
    AclCommand, CaCommand, Command, ConfigEntry, ConfigEntryCommand, Outcome, PrimaryLineage,
    VirtualIpCommand,
};

/// Interval of the search for transparent proxies, which reads the whole catalog.
const PROXY_SEARCH_INTERVAL: Duration = Duration::from_secs(10);

impl Duties {
    /// Writes the cluster id and the first autopilot configuration, one at a time. Returns whether it tried one.
    ///
    /// The state contains the cluster id, so that snapshots and copies of another cluster are recognized.
    pub(super) async fn write_initial_state(
        &self,
        cluster: Uuid,
        state: &mut LeadershipState,
    ) -> Result<bool, agent_raft::Error> {
        let (id, has_autopilot) = {
            let store = self.shared.load();
            (store.cluster_id(), store.autopilot().is_some())
        };
        let now = Instant::now();
        if id != Some(cluster) && !state.backoff.is_paused(&Subject::ClusterId, now) {
            let command = Command::SetClusterId(cluster);
            self.propose(Subject::ClusterId, command, state).await?;
            return Ok(true);
        }

        if !has_autopilot && !state.backoff.is_paused(&Subject::Autopilot, now) {
            let command = Command::SetAutopilot {
                config: Box::new(self.autopilot.clone()),
                cas: Some(0),
            };
            self.propose(Subject::Autopilot, command, state).await?;
            return Ok(true);
        }

        // Record that this datacenter is a primary. If it later becomes a secondary, the record shows that its config entries are
        // its own and were not replicated. With the mesh enabled, its own CA already shows that.
        if !self.is_secondary
            && !self.connect.enabled
            && self.shared.load().primary().is_none()
            && !state.backoff.is_paused(&Subject::ClusterId, now)
        {
            let command = Command::SetPrimary(Box::new(PrimaryLineage {
                datacenter: self.datacenter.clone(),
                clusters: vec![cluster],
            }));
            self.propose(Subject::ClusterId, command, state).await?;
            return Ok(true);
        }
        Ok(false)
    }

    /// Creates the configured initial management token if it is missing. Returns whether it tried to.
    pub(super) async fn create_initial_token(
        &self,
        state: &mut LeadershipState,
    ) -> Result<bool, agent_raft::Error> {
        if state
            .backoff
            .is_paused(&Subject::InitialToken, Instant::now())
        {
            return Ok(false);
        }
        let step = self.acl.initial_token(
            &self.shared.load(),
            self.env.clock.unix_ms(),
            &*self.env.random,
            &mut state.first_token,
        );
        let Some(step) = step else {
            self.acl.settle();
            return Ok(false);
        };
        let done = match step {
            AclCommand::Bootstrap { .. } => "Bootstrapped",
            _ => "Created",
        };
        if self
            .propose(Subject::InitialToken, Command::Acl(step), state)
            .await?
        {
            tracing::info!(target: "acl", "{done} ACL initial management token from configuration");
        }
        self.acl.settle();
        Ok(true)
    }

    /// Makes the next due change of the service mesh: virtual IPs, configured entries, certificate authority. Returns
    /// whether it tried one.
    pub(super) async fn reconcile_mesh(
        &self,
        cluster: Uuid,
        state: &mut LeadershipState,
    ) -> Result<bool, agent_raft::Error> {
        let now = Instant::now();
        if !self.shared.load().has_virtual_ips()
            && !state.backoff.is_paused(&Subject::VirtualIps, now)
        {
            let command = Command::Virtual(VirtualIpCommand::Begin);
            self.propose(Subject::VirtualIps, command, state).await?;
            return Ok(true);
        }

        if now >= state.proxy_search_at {
            state.proxy_search_at = now + PROXY_SEARCH_INTERVAL;
            if self.shared.load().needs_retained_virtual_ips() {
                let command = Command::Virtual(VirtualIpCommand::Retain);
                self.propose(Subject::VirtualIps, command, state).await?;
                return Ok(true);
            }
        }

        if let Some((position, subject)) = self.next_bootstrap_entry(state, now) {
            let entry = &self.entries[position];
            if self.write_bootstrap_entry(entry, subject, state).await? {
                state.entries_done.insert(position);
            }
            return Ok(true);
        }

        if state.backoff.is_paused(&Subject::CertificateAuthority, now) {
            return Ok(false);
        }
        let (step, done) = match self.ca_step(cluster) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(false),
            Err(error) => {
                state.record(Subject::CertificateAuthority, Some(&error.to_string()));
                return Ok(true);
            }
        };
        if self
            .propose(Subject::CertificateAuthority, Command::Ca(step), state)
            .await?
        {
            tracing::info!(target: "connect", "{done}");
        }
        Ok(true)
    }

    /// Enables session checks, whose status depends on a session, once such a check exists. Returns whether it tried to.
    pub(super) async fn begin_session_checks(
        &self,
        state: &mut LeadershipState,
    ) -> Result<bool, agent_raft::Error> {
        let is_due = self.shared.load().needs_session_checks();
        let subject = Subject::SessionChecks;
        if !is_due || state.backoff.is_paused(&subject, Instant::now()) {
            return Ok(false);
        }
        let command = Command::BeginSessionChecks;
        self.propose(subject, command, state).await?;
        Ok(true)
    }

    /// The index of the next entry of `config_entries.bootstrap` to write. An entry that conflicts does not block the others. It
    /// is retried, because a later entry may resolve the conflict.
    fn next_bootstrap_entry(
        &self,
        state: &LeadershipState,
        now: Instant,
    ) -> Option<(usize, Subject)> {
        let open = self.entries.iter().enumerate();
        let open = open.filter(|(position, _)| !state.entries_done.contains(position));
        let mut subjects = open.map(|(position, entry)| {
            let kind = entry.kind.clone();
            let name = entry.name.clone();
            (position, Subject::ConfigEntry { kind, name })
        });
        subjects.find(|(_, subject)| !state.backoff.is_paused(subject, now))
    }

    /// Writes a config entry unless it exists. Returns whether the entry exists afterwards.
    async fn write_bootstrap_entry(
        &self,
        entry: &ConfigEntry,
        subject: Subject,
        state: &mut LeadershipState,
    ) -> Result<bool, agent_raft::Error> {
        if self.shared.load().entry(&entry.kind, &entry.name).is_some() {
            return Ok(true);
        }
        let step = ConfigEntryCommand::Set {
            entry: Box::new(entry.clone()),
            cas: Some(0),
        };
        if let Some(Outcome::Error { text, .. }) = self.shared.load().refuse_entry(&step) {
            state.record(subject, Some(&text));
            return Ok(false);
        }
        let is_written = self
            .propose(subject, Command::CheckedEntry(step), state)
            .await?;
        if is_written {
            let kind = &entry.kind;
            let name = &entry.name;
            tracing::info!(target: "consul", "applied configuration entry: kind={kind} name={name}");
        }
        Ok(is_written)
    }

    /// The next command for the certificate authority, with its log message: the first root, or the removal of an
    /// expired one.
    fn ca_step(&self, cluster: Uuid) -> Result<Option<(CaCommand, &'static str)>, ca::Error> {
        if !self.connect.enabled || self.is_secondary {
            return Ok(None);
        }
        let store = self.shared.load();
        let now_ms = self.env.clock.unix_ms();
        if store.ca_config().is_some() {
            return Ok(
                ca::expire_roots(&store, now_ms).map(|step| (step, "pruned old unused root CA"))
            );
        }
        let step = ca::initialize(&self.connect.ca, cluster, now_ms, &*self.env.random)?;
        let done = "initialized primary datacenter CA with provider: provider=consul";
        Ok(Some((step, done)))
    }
}
