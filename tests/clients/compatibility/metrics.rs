use std::fmt::Write as _;

use super::Status::{self, Differs, Missing};
use super::label;

/// Metrics of Consul that differ or have no counterpart: names, status and note.
#[rustfmt::skip]
const ROWS: &[(&str, Status, &str)] = &[
    ("`raft.commitTime`", Differs, "includes the time to apply the entry"),
    ("`kvs.apply`, `txn.apply`, `session.apply`, `catalog.register`, `catalog.deregister`, `prepared-query.apply`", Differs, "a follower measures the HTTP requests that it forwards. Client agents also report these timers, so sum over the servers only to avoid double counting"),
    ("`api.http`, `dns.*`, `leader.*` and the write timers", Differs, "quantiles cover the last 512 values (Consul: the last 10 s)"),
    ("`autopilot.*`, `mesh.*`", Differs, "reported only by the leader"),
    ("`client.rpc.failed`", Differs, "no label `server`"),
    ("`state.*`, `members.*`", Differs, "no label `datacenter`"),
    ("`runtime.*`, `go_*`, `process_*`", Missing, "there is no Go runtime and no garbage collector; only [memory and threads](metrics.md#process) exist"),
    ("`raft.boltdb.*`, `raft.wal.*`, `raft.logstore.*`", Missing, "the log has its own format: watch `raft.commitTime` and `agent.disk.stalled_seconds`"),
    ("`raft.thread.main.saturation`, `raft.thread.fsm.saturation`", Missing, "watch `raft.commitTime`, and how far `raft.applied_index` is behind `raft.commit_index`"),
    ("`raft.leader.oldestLogAge`", Missing, "a follower that cannot catch up shows in a rising count of `raft.rpc.installSnapshot`"),
    ("`raft.replication.*`, `raft.snapshot.*`, `raft.transition.*`, `fsm.*` and other single steps of Raft", Missing, "watch `raft.leader.lastContact`, and compare `raft.last_index` between servers"),
    ("`rpc.request`, `rpc.request_error`, `rpc.query`, `rpc.cross-dc`, `rpc.server.call`, `client.api.*`, `client.rpc.error.*`", Missing, "use `client.rpc`, `client.rpc.failed`, `api.http` and `agent top`"),
    ("`memberlist.*`, `serf.queue.*`, `serf.events`", Missing, "use `serf.member.*` and `members.*`"),
    ("`acl.blocked.*`", Missing, "use `agent.unsynced.acl`"),
    ("`leader.replication.*`", Missing, "use `agent status` and `/v1/acl/replication`"),
    ("`acl.token.*`, `cache.*`, `dns.stale_queries`, `host.*`, `peering.*`, `state.config_entries`, `state.connect_instances`, `system.licenseExpiration`, `version`", Missing, ""),
];

pub(super) fn table(page: &mut String) {
    page.push_str(
        "\n## Metrics\nThe [reference](metrics.md) lists every metric that exists. Names are given here without `consul.`.\n\n\
         | metric | status | note |\n| --- | --- | --- |\n",
    );
    for (names, status, note) in ROWS {
        let _ = writeln!(page, "| {names} | {} | {note} |", label(*status));
    }
}
