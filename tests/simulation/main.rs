//! Simulation: real agents with simulated time, network, disk and random numbers. One seed determines the whole run.
//!
//! Without `SEED`, each scenario runs with `SEEDS` seeds (default 1), each in its own process, because statics and
//! thread locals of earlier runs would change later ones. `SEED=N` runs one seed in this process, and `SIM_LOG=info`
//! (an env-filter) prints the agents' logs. Arguments select scenarios by parts of their names, and `--include-ignored`
//! selects all. Every tenth run is repeated and must give the same digest, which covers every delivered message with its time.
//!
//! Every step checks Raft's rules and the number of clusters (`harness/raft_rules.rs`). Clients check that their agent
//! reads from its own cluster (`clients.rs`), and watch a key with blocking queries (`watchers.rs`). At the end of a run,
//! the simulation checks that
//! - no agent has raised an unexpected alarm,
//! - all servers have the same entry at each log index (`harness/registers.rs`),
//! - all servers have the same keys, with every acknowledged write,
//! - the operations of clients on shared keys are linearizable: writes, locks, default and consistent reads through the
//!   HTTP API of any node.
//!
//! If a fork cannot be prevented, each side is checked separately, and no data may pass between the sides
//! (`cluster/timelines.rs`).
//!
//! The scenarios `swarm`, `damage`, `services`, `writes` and `mirrors` have their own clients and checks, which are described in their modules.
//!
//! # Old bugs
//! `bugs/run`, a part of `make soak`, tests the simulation itself. It builds a copy of the sources with the patches in
//! `bugs/` and runs it with `--old-bugs`: each bug must make one of its seeds fail with the expected message
//! ([`OLD_BUGS`]). The bugs are patches because the agent must not contain them, not even behind a feature or a `cfg`,
//! which a build of the whole workspace could enable. An environment variable selects the bug, so that one build is
//! enough.
//!
//! More bugs that were reintroduced by hand:
//!
//! | bug | scenario | detected after |
//! | --- | --- | --- |
//! | a Raft id is reused with an empty log, and there is no snapshot before the first learner | `lost_log` | 1 seed |
//! | votes wait for TCP retransmission after an outage | `network_outage` | 1 seed: nothing is committed for 3 s |
//! | default reads are answered by a server that wrongly believes to be the leader | `leader_transfers` | 2 seeds: not linearizable |
//! | a lock can be acquired while another session holds it | `manual_bootstrap` | 1 seed: not linearizable |

mod sweep;

mod api;
mod client_agents;
mod clients;
mod clocks;
mod cluster;
mod copies;
mod datacenters;
mod disk_faults;
mod formation;
mod history;
mod host_clock;
mod leaves;
mod lock_holders;
mod logs;
mod mirrors;
mod net;
mod other_clusters;
mod process_faults;
mod promise;
mod rebuilds;
mod rollbacks;
mod scenarios;
mod server_info;
mod services;
mod silent_servers;
mod swarm;
mod watchers;
mod writes;

use std::process::ExitCode;

use sweep::{ExpectedFailure, TestPlan};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A scenario panics if a check fails, and returns a digest of all events.
type Scenario = fn(seed: u64) -> u64;

const SCENARIOS: &[(&str, Scenario)] = &[
    ("manual_bootstrap", scenarios::manual_bootstrap),
    ("random_faults", scenarios::random_faults),
    ("power_loss", scenarios::power_loss),
    ("leader_transfers", scenarios::leader_transfers),
    (
        "transfer_during_partition",
        scenarios::transfer_during_partition,
    ),
    (
        "isolated_follower_returns",
        scenarios::isolated_follower_returns,
    ),
    ("network_outage", scenarios::network_outage),
    ("lost_log", scenarios::lost_log),
    ("all_servers_leave", leaves::all_servers_leave),
    ("leave_after_crash", leaves::leave_after_crash),
    ("leader_stops", leaves::leader_stops),
    (
        "removed_client_returns",
        client_agents::removed_client_returns,
    ),
    (
        "permission_is_revoked_between_refreshes",
        client_agents::permission_is_revoked_between_refreshes,
    ),
    (
        "former_leader_lacks_new_token",
        client_agents::former_leader_lacks_new_token,
    ),
    (
        "client_follows_new_leader",
        client_agents::client_follows_new_leader,
    ),
    (
        "second_bootstrap_server",
        scenarios::second_bootstrap_server,
    ),
    ("separate_clusters_meet", scenarios::separate_clusters_meet),
    ("server_loses_power", silent_servers::server_loses_power),
    (
        "connections_go_silent",
        silent_servers::connections_go_silent,
    ),
    ("two_leaders_crash", silent_servers::two_leaders_crash),
    ("leader_pauses", silent_servers::leader_pauses),
    ("client_is_idle", silent_servers::client_is_idle),
    ("server_is_busy", silent_servers::server_is_busy),
    ("bootstrap_expect", scenarios::bootstrap_expect),
    ("restart_before_promise", formation::restart_before_promise),
    ("first_server_is_late", formation::first_server_is_late),
    (
        "power_loss_during_formation",
        formation::power_loss_during_formation,
    ),
    ("clock_drift", clocks::clock_drift),
    ("datacenters", datacenters::datacenters),
    (
        "remote_datacenter_has_no_leader",
        datacenters::remote_datacenter_has_no_leader,
    ),
    (
        "remote_datacenter_has_no_leader_with_long_hold",
        datacenters::remote_datacenter_has_no_leader_with_long_hold,
    ),
    ("copy_beside_original", copies::copy_beside_original),
    ("copy_cut_off", copies::copy_cut_off),
    ("second_process", copies::second_process),
    ("original_returns", copies::original_returns),
    ("rolled_back_server", rollbacks::rolled_back_server),
    ("rolled_back_majority", rollbacks::rolled_back_majority),
    (
        "rolled_back_majority_cut_off",
        rollbacks::rolled_back_majority_cut_off,
    ),
    ("rolled_back_cluster", rollbacks::rolled_back_cluster),
    ("log_loses_its_end", rollbacks::log_loses_its_end),
    (
        "restart_after_failed_sync",
        disk_faults::restart_after_failed_sync,
    ),
    (
        "only_server_is_damaged",
        disk_faults::only_server_is_damaged,
    ),
    (
        "copy_on_write_disk_is_full",
        disk_faults::copy_on_write_disk_is_full,
    ),
    ("old_voters_return", rollbacks::old_voters_return),
    (
        "recovery_during_partition",
        rollbacks::recovery_during_partition,
    ),
    ("wrong_join", other_clusters::wrong_join),
    ("address_reuse", other_clusters::address_reuse),
    ("wiped_stray_server", rebuilds::wiped_stray_server),
    ("all_servers_are_lost", rebuilds::all_servers_are_lost),
    ("server_turns_client", process_faults::server_turns_client),
    (
        "exhausted_descriptors",
        process_faults::exhausted_descriptors,
    ),
    (
        "intact_server_returns_during_election",
        swarm::intact_server_returns_during_election,
    ),
    (
        "intact_server_is_slow_to_answer",
        swarm::intact_server_is_slow_to_answer,
    ),
    ("follower_disk_stalls", swarm::follower_disk_stalls),
    ("swarm", swarm::swarm),
    ("damage", swarm::damage),
    ("services", services::services),
    ("writes", writes::writes),
    ("mirrors", mirrors::mirrors),
];

/// The scenarios of a plain `cargo test`.
const QUICK: &[&str] = &[
    "manual_bootstrap",
    "power_loss",
    "second_bootstrap_server",
    "swarm",
    "writes",
];

/// Scenarios that must fail, so they only run as expected failures or by name.
const ONLY_BY_NAME: &[(&str, Scenario)] =
    &[("excessive_clock_drift", clocks::excessive_clock_drift)];

/// Scenarios that must fail, which shows that the checks detect errors.
const EXPECTED_FAILURES: &[ExpectedFailure] = &[ExpectedFailure {
    scenario: "excessive_clock_drift",
    bug: None,
    message: "is not linearizable",
    seeds: 0..8,
}];

/// Old bugs that `bugs/run` reintroduces.
const OLD_BUGS: &[ExpectedFailure] = &[
    ExpectedFailure {
        scenario: "mirrors",
        bug: Some("index_cursor"),
        message: "a mirror differs",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "mirrors",
        bug: Some("trusted_pages"),
        message: "a mirror differs",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "writes",
        bug: Some("sent_once"),
        message: "broken: failed-write",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "writes",
        bug: Some("trusted_refusal"),
        message: "broken: refused-but-applied",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "writes",
        bug: Some("ignored_receipt"),
        message: "broken: repeated-write",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "writes",
        bug: Some("endless_era"),
        message: "broken: late-write",
        seeds: 24..27,
    },
    ExpectedFailure {
        scenario: "writes",
        bug: Some("unsaved_receipts"),
        message: "broken: wrong-answer",
        seeds: 20..21,
    },
    ExpectedFailure {
        scenario: "writes",
        bug: Some("kept_connection"),
        message: "broken: slow-write",
        seeds: 6..7,
    },
    ExpectedFailure {
        scenario: "former_leader_lacks_new_token",
        bug: Some("lagging_denial"),
        message: "the new token is accepted",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "writes",
        bug: Some("shared_denial"),
        message: "broken: wrong-answer",
        seeds: 104..105,
    },
    ExpectedFailure {
        scenario: "power_loss",
        bug: Some("early_ack"),
        message: "which is not on the disks of a quorum",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "transfer_during_partition",
        bug: Some("kept_lease"),
        message: "is not linearizable",
        seeds: 0..8,
    },
    ExpectedFailure {
        scenario: "second_bootstrap_server",
        bug: Some("double_bootstrap"),
        message: "too many clusters",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "wiped_stray_server",
        bug: Some("kept_affiliation"),
        message: "the voters are [1, 2]",
        seeds: 0..6,
    },
    ExpectedFailure {
        scenario: "first_server_is_late",
        bug: Some("slow_first_retry"),
        message: "the servers form a cluster",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "isolated_follower_returns",
        bug: Some("no_pre_vote"),
        message: "changed leader or term",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "copy_beside_original",
        bug: Some("no_probe"),
        message: "a stranger is admitted",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "second_process",
        bug: Some("no_probe"),
        message: "a stranger is admitted",
        seeds: 0..6,
    },
    ExpectedFailure {
        scenario: "rolled_back_majority_cut_off",
        bug: Some("no_epochs"),
        message: "two histories mix",
        seeds: 3..4,
    },
    ExpectedFailure {
        scenario: "rolled_back_majority",
        bug: Some("no_floor"),
        message: "without committed entry",
        seeds: 0..24,
    },
    ExpectedFailure {
        scenario: "rolled_back_server",
        bug: Some("no_reversion"),
        message: "follower log reversion is not allowed",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "log_loses_its_end",
        bug: Some("idle_commit_save"),
        message: "without committed entry",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "restart_after_failed_sync",
        bug: Some("cached_start"),
        message: "corrupt log",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "only_server_is_damaged",
        bug: Some("no_salvage"),
        message: "corrupt log",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "copy_on_write_disk_is_full",
        bug: Some("unheard_successor"),
        message: "forwards no write",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "wrong_join",
        bug: Some("no_affiliation"),
        message: "a stranger is admitted",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "address_reuse",
        bug: Some("no_affiliation"),
        message: "a stranger is admitted",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "server_turns_client",
        bug: Some("client_votes"),
        message: "the client is no voter any more",
        seeds: 0..1,
    },
    ExpectedFailure {
        scenario: "exhausted_descriptors",
        bug: Some("fatal_shortage"),
        message: "Too many open files",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "rolled_back_server",
        bug: Some("lost_wakeup"),
        message: "sleeps through a change",
        seeds: 0..1,
    },
    ExpectedFailure {
        scenario: "old_voters_return",
        bug: Some("stale_snapshot_read"),
        message: "is not linearizable",
        seeds: 0..12,
    },
    ExpectedFailure {
        scenario: "intact_server_is_slow_to_answer",
        bug: Some("no_roll_call"),
        message: "without committed entry",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "intact_server_returns_during_election",
        bug: Some("frozen_leader"),
        message: "broken: false-ready",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "swarm",
        bug: Some("empty_state"),
        message: "broken: empty-answer",
        seeds: 12..13,
    },
    ExpectedFailure {
        scenario: "swarm",
        bug: Some("follows_drill"),
        message: "broken: other-cluster",
        seeds: 4..5,
    },
    ExpectedFailure {
        scenario: "swarm",
        bug: Some("unknown_is_dead"),
        message: "broken: second-cluster",
        seeds: 0..1,
    },
    ExpectedFailure {
        scenario: "services",
        bug: Some("bare_instance"),
        message: "broken: without-checks",
        seeds: 0..3,
    },
    ExpectedFailure {
        scenario: "services",
        bug: Some("early_check_removal"),
        message: "broken: dead-served",
        seeds: 0..20,
    },
    ExpectedFailure {
        scenario: "services",
        bug: Some("frozen_health"),
        message: "broken: late-bad-news",
        seeds: 7..8,
    },
];

fn main() -> ExitCode {
    sweep::main(&TestPlan {
        scenarios: SCENARIOS,
        quick: QUICK,
        only_by_name: ONLY_BY_NAME,
        expected_failures: EXPECTED_FAILURES,
        old_bugs: OLD_BUGS,
    })
}
