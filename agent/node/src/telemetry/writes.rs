//! Durations of writes, with Consul's metric names.
//!
//! A write is timed by the agent that receives the HTTP request. If that agent is a client, the leader times the write too,
//! because dashboards for Consul expect every write to be reported by a server.

use crate::Server;
use agent_metrics::{Metrics, Timer};
use agent_rpc::Request;
use agent_state::{CommandKind, Stamped};

/// A timer for each kind of write.
pub struct WriteTimers {
    kv: Timer,
    txn: Timer,
    session: Timer,
    register: Timer,
    deregister: Timer,
    prepared: Timer,
}

impl WriteTimers {
    /// Creates the timers in `metrics`, or shares those that exist.
    pub fn new(metrics: &Metrics) -> Self {
        Self {
            kv: metrics.timer("kvs.apply", &[]),
            txn: metrics.timer("txn.apply", &[]),
            session: metrics.timer("session.apply", &[]),
            register: metrics.timer("catalog.register", &[]),
            deregister: metrics.timer("catalog.deregister", &[]),
            prepared: metrics.timer("prepared-query.apply", &[]),
        }
    }

    /// The timer of a command, if it has one.
    pub fn of(&self, kind: CommandKind) -> Option<&Timer> {
        Some(match kind {
            CommandKind::Kv => &self.kv,
            CommandKind::Txn => &self.txn,
            CommandKind::SessionCreate | CommandKind::SessionDestroy => &self.session,
            CommandKind::Register => &self.register,
            CommandKind::Deregister => &self.deregister,
            CommandKind::Prepared => &self.prepared,
            _ => return None,
        })
    }
}

impl Server {
    /// The timer of another agent's request, if that is a write.
    pub(crate) fn write_timer(&self, request: &Request) -> Option<&Timer> {
        match request {
            Request::WithToken { request, .. } | Request::Identified { request, .. } => {
                self.write_timer(request)
            }
            Request::Propose(bytes) => self.write_timers.of(Stamped::kind_of(bytes)?),
            _ => None,
        }
    }
}
