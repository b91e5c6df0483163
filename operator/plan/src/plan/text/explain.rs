//! Reasons for the steps, for `operator plan` and the log.

use crate::plan::{Step, Waiting};

/// Why this step is the next one.
pub fn explain(step: &Step) -> &'static str {
    match step {
        Step::Reserve { .. } => {
            "no server has Raft data and no cluster ID is recorded; one server is reserved for the bootstrap before any starts"
        }
        Step::StartFirst(_) => {
            "the bootstrap is reserved for this server, no server has Raft data, and no server runs with -bootstrap"
        }
        Step::Record { .. } => {
            "the first server is the leader; once this is recorded, no server is started with -bootstrap"
        }
        Step::StartServers(_) => {
            "these servers are in the spec and have never run, and the leader and its peers are healthy"
        }
        Step::StartAgain(_) => {
            "this server left the cluster gracefully, it is in the spec, and all other servers are caught-up voters"
        }
        Step::RestartDead(_) => {
            "this server belongs to the cluster and is not running; restarts come before all other steps"
        }
        Step::Join { .. } => "the leader does not see this agent in gossip",
        Step::Wait(waiting) => wait(waiting),
        Step::RestartFirstWithoutBootstrap { .. } => {
            "all servers are voters that have caught up with the leader, so the others form a quorum without it"
        }
        Step::StopUnformed { .. } => {
            "this server was chosen to form the cluster but runs without -bootstrap, or it cannot start and its configuration is outdated"
        }
        Step::RepairSecondBootstrap { .. } => {
            "this server formed a separate cluster with no other members; no data is deleted, and it joins with an empty data directory"
        }
        Step::MoveAside { .. } => {
            "spec.recovery.moveAside names this server, which does not start or whose data differs from that of the other servers; no data is deleted"
        }
        Step::ReplaceLostServer { .. } => {
            "the delay of spec.recovery.replaceLostServerAfterSeconds has passed, and all other servers are healthy voters with all data"
        }
        Step::RecoverQuorum(_) => {
            "too few voters are left to elect a leader, and spec.recovery confirms this survivor"
        }
        Step::StopCopies { .. } => {
            "the agents would use the same node IDs and peer addresses as the agents of another cluster"
        }
        Step::CloneVolumes { .. } => {
            "spec.recovery confirms that the volumes are a copy; no data is deleted"
        }
        Step::MoveVolumes { .. } => {
            "spec.recovery confirms that the original ConsulCluster is permanently gone"
        }
        Step::TransferLeader { .. } => {
            "the leader is the next server to stop, so a caught-up voter takes over first"
        }
        Step::RemoveServer { .. } => {
            "spec.servers was reduced, and the others form a quorum of caught-up voters"
        }
        Step::ForgetServer { .. } => {
            "spec.servers was reduced, and a dead voter only lowers the failure tolerance"
        }
        Step::RemoveGhost { .. } => {
            "the server lost its data and is a new node; its stale peer can never vote again and only lowers the failure tolerance"
        }
        Step::CheckImage { .. } => {
            "no server is stopped for an image that cannot be pulled, rejects the configuration, or does not support the data format"
        }
        Step::CheckConfig { .. } => {
            "an agent is only stopped for a change once it is known to start with that change"
        }
        Step::CheckRollback { .. } => {
            "a working agent is only rolled back if the previous revision can still start"
        }
        Step::ReplaceServer { .. } => {
            "this server has an outdated configuration, and the other servers either form a quorum of caught-up voters or cannot reach this server"
        }
        Step::Resize { .. } => {
            "only the server's resources differ from the spec, and the pod may be resizable in place"
        }
        Step::Reload { .. } => {
            "the agents' configuration is outdated, and the changed settings are reloadable"
        }
        Step::SetMinQuorum { .. } => {
            "after the bootstrap, autopilot settings can only be changed through the API"
        }
        Step::StartCopy { .. } => {
            "all servers are healthy, and the data has not been copied yet; nothing is written to the other cluster"
        }
        Step::TakeSnapshot { .. } => {
            "an image change or a scale-down is next, and the cluster has a snapshot schedule with a destination"
        }
        Step::StartClients(_) => {
            "the manual bootstrap is complete: the first server is back, and none runs with -bootstrap"
        }
        Step::StopClient { .. } => {
            "this client is no longer in the spec, has an outdated configuration, or belongs to another cluster"
        }
        Step::StopClients => {
            "all servers are caught-up voters, so the cluster can hibernate; clients leave while there is a leader to record it"
        }
        Step::Hibernate { .. } => {
            "every acknowledged write is on the disks of a majority, and the voters stay the same, so the servers can stop in any order"
        }
        Step::EndHibernation => {
            "the servers have resumed with their previous configuration, or cannot start with it"
        }
        Step::Hibernated { .. } => "requested by the spec",
        Step::Steady => {
            "all servers are caught-up voters of one cluster, none runs with -bootstrap, and all clients are members"
        }
        Step::Stalled(_) => "no safe step is possible without manual intervention",
    }
}

fn wait(waiting: &Waiting) -> &'static str {
    match waiting {
        Waiting::Paused | Waiting::PausedBefore(_) => "requested by the spec",
        Waiting::Answer(_) => "the agent's response may change the next step",
        Waiting::Leader => "only a leader knows which servers belong to the cluster",
        Waiting::Peer(_) | Waiting::Voters { .. } => "a server is ready only once it is a voter",
        Waiting::Replication { .. } => {
            "a server is ready only once it has caught up with the leader"
        }
        Waiting::NotReady { .. } => "a server is ready only while it can take part in a write",
        Waiting::Token { .. } => "a rejected token does not prove that the quorum is lost",
        Waiting::RaftConfiguration { .. } => {
            "the voters are unknown until the leader returns its Raft configuration"
        }
        Waiting::Exit(_) => "one server is taken down at a time",
        Waiting::FlagInGossip { .. } => {
            "the bootstrap is complete when no agent sees the bootstrap tag"
        }
        Waiting::Death(_) => "only failed members can be forced to leave",
        Waiting::Start { .. } | Waiting::Member(_) => "a client is ready once it is a member",
        Waiting::Trial { .. } => "a bad change must not reach a second agent",
        Waiting::RollbackCheck(_) => {
            "the agents keep their current revision until the previous revision is known to start"
        }
        Waiting::Retry(_) => {
            "each attempt may keep an agent down, so the delay between attempts increases"
        }
        Waiting::ConfigCheck => "no agent gets a configuration before its check has passed",
        Waiting::Security | Waiting::NodeAgents(_) | Waiting::DaemonSet { .. } => {
            "the servers match the spec, but security settings or node agents do not yet"
        }
        Waiting::ImageCheck(_) => "the servers keep running their current image meanwhile",
        Waiting::Replacement { .. } => "the node may only be rebooting",
        Waiting::Resize { .. } => {
            "servers are resized one at a time, and a server is restarted instead if its resize takes too long"
        }
        Waiting::Unsafe(_) => {
            "a server is only stopped while the others form a quorum of caught-up voters"
        }
        Waiting::Federation(_) => {
            "a new secondary datacenter is ready when its federation is verified"
        }
        Waiting::Blocked(_) => "the problem may resolve on its own before the progress deadline",
        Waiting::Address(_) => {
            "a server needs its external address before it starts, in order to advertise it"
        }
        Waiting::Snapshot { .. } => "the change begins when the snapshot is verified",
        Waiting::Backup(_) => "a snapshot or restore needs the cluster until it is complete",
        Waiting::Copy { .. } => "the cluster is ready for applications when it has all the data",
        Waiting::Hibernation(_) => {
            "the servers stop after the clients, and the cluster is hibernated when nothing runs"
        }
    }
}
