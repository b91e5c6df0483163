//! Gauges, with Consul's metric names.

use crate::{Node, Server};
use agent_gossip::Status;
use agent_leader::autopilot::servers_not_voting;
use agent_leader::peers::server_addr;
use agent_state::CaRoot;
use agent_types::alarm::AlarmKind;

/// Name of a gauge without the prefix `consul.`, and its value.
pub type Gauge = (&'static str, f64);

impl Node {
    /// The current values of all gauges.
    pub fn gauges(&self) -> Vec<Gauge> {
        let members = self.membership().lan.member_list();
        let alive = members
            .servers()
            .iter()
            .filter(|m| m.status == Status::Alive);
        let servers = alive.filter(|m| server_addr(m).is_some()).count();
        let clients = members.count(Status::Alive) - servers;
        let stall = self.inner.env.disk.activity().stall();
        let mut gauges = vec![
            ("members.servers", servers as f64),
            ("members.clients", clients as f64),
            (
                "agent.disk.stalled_seconds",
                stall.map_or(0.0, |call| call.age.as_secs() as f64),
            ),
            (
                "agent.stuck",
                f64::from(u8::from(self.own_health().not_live().is_some())),
            ),
        ];

        gauges.extend(self.sync_gauges());
        gauges.extend(self.proxies().gauges());
        let alarms = self.own_health().alarms();
        gauges.extend(AlarmKind::ALL.map(|kind| {
            let count = alarms.iter().filter(|alarm| alarm.kind == kind).count();
            (alarm_gauge(kind), count as f64)
        }));
        if let Some(ends) = self.tls().certificate_ends() {
            let now = self.inner.env.clock.unix_ms() as f64 / 1000.0;
            gauges.push(("agent.tls.cert.expiry", (ends as f64 - now).trunc()));
        }
        if let Some(server) = &self.inner.server {
            gauges.extend(server.gauges());
        }
        gauges
    }
}

fn alarm_gauge(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::DivergedHistory => "alarms.diverged_history",
        AlarmKind::StateMismatch => "alarms.state_mismatch",
        AlarmKind::DuplicateIdentity => "alarms.duplicate_identity",
        AlarmKind::ForeignCluster => "alarms.foreign_cluster",
    }
}

/// Seconds until the mesh root certificate expires, and until this datacenter's signing certificate expires.
fn ca_gauges(root: &CaRoot, now_ms: u64) -> [Gauge; 2] {
    let now = (now_ms / 1000) as f64;
    let root_ends = (root.not_after_ms / 1000) as f64;
    let intermediate = agent_ca::intermediate_validity(root);
    let signer_ends = intermediate.map_or(root_ends, |validity| validity.ends as f64);
    [
        ("mesh.active-root-ca.expiry", root_ends - now),
        ("mesh.active-signing-ca.expiry", signer_ends - now),
    ]
}

impl Server {
    fn gauges(&self) -> Vec<Gauge> {
        let status = self.consensus.status();
        let counts = self.shared.load().counts();
        let leads = self.consensus.leads();
        let has_quorum = leads && self.consensus.has_active_leader();
        let contact = self.consensus.last_contact();
        let mut gauges = vec![
            ("server.isLeader", f64::from(u8::from(has_quorum))),
            ("raft.applied_index", status.applied_index as f64),
            ("raft.last_index", status.last_index as f64),
            ("raft.commit_index", status.commit_index as f64),
            ("raft.peers", status.other_voters() as f64 + 1.0),
            ("raft.term", status.term as f64),
            ("state.nodes", counts.nodes as f64),
            ("state.services", counts.services as f64),
            ("state.service_instances", counts.service_instances as f64),
            ("state.kv_entries", counts.kv_entries as f64),
            ("session_ttl.active", counts.sessions as f64),
            ("rpc.queries_blocking", self.shared.waiting() as f64),
        ];

        if !has_quorum && let Some(age) = contact {
            gauges.push(("raft.last_contact_ms", age.as_secs_f64() * 1000.0));
        }

        if leads {
            let health = self.health(&status);
            let healthy = f64::from(u8::from(health.healthy));
            gauges.push(("autopilot.healthy", healthy));
            let tolerance = health.failure_tolerance as f64;
            gauges.push(("autopilot.failure_tolerance", tolerance));
            gauges.extend(self.quota_gauges());
            let store = self.shared.load();
            let autopilot = store.autopilot().cloned().unwrap_or_default();
            let not_voting = servers_not_voting(
                &self.membership.servers(),
                &health.servers,
                autopilot.server_stabilization_time,
                self.env.clock.unix_ms(),
            )
            .len()
                + self.membership.lan.refused_servers().len();
            gauges.push(("autopilot.servers_not_voting", not_voting as f64));
            gauges.push(("state.agentless_proxies", store.agentless_proxies() as f64));
            if let Some(root) = store.ca_roots().iter().find(|root| root.active) {
                gauges.extend(ca_gauges(root, self.env.clock.unix_ms()));
            }
        }
        gauges
    }
}
