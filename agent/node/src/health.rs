//! The health of this agent and its cluster, and leadership transfer when a server is unfit to lead.

pub(super) mod alarms;
pub(super) mod disk_full;
mod file_check;
pub(super) mod leadership;
pub(super) mod liveness;
pub(super) mod observations;
pub(super) mod outage;
pub(super) mod ready;
pub(super) mod server_status;
pub(super) mod state_check;

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use tokio::sync::watch;

use super::{Membership, Phase, Server};
use agent_config::Config;
use agent_tls::Tls;

/// This agent's readiness, liveness and alarms.
pub struct Health {
    config: Arc<Config>,
    membership: Arc<Membership>,
    server: Option<Arc<Server>>,
    tls: Arc<Tls>,
    phase: watch::Receiver<Phase>,
    /// The tasks that the watchdog has found stuck.
    stuck: ArcSwapOption<String>,
    /// Why an `auto_encrypt` client has no certificate yet.
    pub(crate) certificate_error: ArcSwapOption<String>,
}

impl Health {
    pub(crate) fn new(
        config: &Arc<Config>,
        membership: &Arc<Membership>,
        server: Option<&Arc<Server>>,
        tls: &Arc<Tls>,
        phase: &watch::Receiver<Phase>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config: config.clone(),
            membership: membership.clone(),
            server: server.cloned(),
            tls: tls.clone(),
            phase: phase.clone(),
            stuck: ArcSwapOption::empty(),
            certificate_error: ArcSwapOption::empty(),
        })
    }
}
