//! Safety rules 8 and 9: copies of data directories start on other addresses.
//!
//! Hosts 1 to 3 are the servers of the original cluster, host 4 is its client, and the copy of host N runs on host N + 4.

use std::time::Duration;

use agent_env::{Keep, Random as _};

use crate::cluster::{Backup, Cluster};
use crate::scenarios::{CLIENT, SERVERS, formed_with_client, seconds, server_joining};

const ORIGINALS: [u8; 4] = [1, 2, 3, 4];

/// Alarms that either side of a fork may raise.
const FORK_ALARMS: [&str; 2] = ["diverged_history", "duplicate_identity"];

fn copy_of(host: u8) -> u8 {
    host + 4
}

fn copies_of(hosts: &[u8]) -> Vec<u8> {
    hosts.iter().map(|host| copy_of(*host)).collect()
}

/// Copies the disks of `originals` to the hosts that run the copies. Returns the highest log index on any of the disks.
fn copy_disks(cluster: &mut Cluster, originals: &[u8]) -> u64 {
    let backups: Vec<Backup> = originals
        .iter()
        .map(|host| cluster.back_up(*host))
        .collect();
    for (original, backup) in originals.iter().zip(&backups) {
        cluster.restore(copy_of(*original), backup);
    }
    let indexes = backups.iter().map(|backup| backup.last_index);
    indexes.max().unwrap_or(0)
}

/// Waits until the servers of a fork and of the original cluster raise alarms about each other. An explicit join connects them,
/// because neither side necessarily remembers the other's addresses.
fn meet(cluster: &mut Cluster, originals: &[u8], copies: &[u8]) {
    cluster.net.heal_all();
    cluster.run_up_to(seconds(1));
    let original = cluster.choose(1, originals).0[0];
    let copy = cluster.choose(1, copies).0[0];
    if cluster.one_in(2) {
        cluster.join(copy, original)
    } else {
        cluster.join(original, copy)
    }
    cluster.wait_for_alarm(originals, &FORK_ALARMS);
    cluster.wait_for_alarm(copies, &FORK_ALARMS);
}

/// Copies of one, two or all servers, and possibly of the client, start while the original cluster is running. The copies refuse
/// to start, and the original cluster keeps its members.
pub(crate) fn copy_beside_original(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 8);
    let (mut copied, _) = cluster.choose(1 + cluster.random.below(3) as usize, &SERVERS);
    let server = server_joining(&copies_of(&copied));
    if cluster.one_in(2) {
        copied.push(4);
    }
    copy_disks(&mut cluster, &copied);
    cluster.run_up_to(Duration::from_millis(500));

    let copies = copies_of(&copied);
    let is_renamed = cluster.one_in(3);
    for copy in &copies {
        if is_renamed {
            cluster.rename(*copy, format!("copy-{copy}"));
        }
        cluster.allow_failure(*copy, true);
        cluster.start(*copy, if *copy == copy_of(4) { CLIENT } else { &server });
    }

    cluster.run_without(seconds(1), &ORIGINALS, &copies);
    for copy in copies {
        let failure = cluster.failure(copy);
        assert!(
            failure.as_ref().is_some_and(|why| why.contains("copy")),
            "the copy n{copy} is not refused: {failure:?}"
        );
    }
    cluster.allow_alarm("duplicate_identity");
    cluster.wait_for_voters(&SERVERS);
    cluster.finish(&SERVERS)
}

/// Copies of two or all servers start while partitioned from the original cluster, and accept writes. Then the partition heals.
/// The original cluster keeps its members, no data passes between the two histories, and both sides raise an alarm.
pub(crate) fn copy_cut_off(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 7);
    let (copied, _) = cluster.choose(2 + cluster.random.below(2) as usize, &SERVERS);
    let inherited = copy_disks(&mut cluster, &copied);
    let copies = copies_of(&copied);
    cluster.fork(&copies, inherited);
    cluster.partition(&ORIGINALS, &copies);

    if cluster.one_in(2) {
        // Both sides then have a leader in the same term.
        cluster.transfer(1);
    }
    for copy in &copies {
        cluster.start(*copy, &server_joining(&copies));
    }
    cluster.wait_for_writes(copies[0]);

    meet(&mut cluster, &SERVERS, &copies);
    cluster.run_without(seconds(2), &ORIGINALS, &copies);
    cluster.wait_for_writes(1);
    cluster.check_timeline(&copies);
    cluster.finish(&SERVERS)
}

/// A second process starts with the identity of a server or of the client. It cannot reach the first process, but may reach the
/// other members. It must never replace the first process.
pub(crate) fn second_process(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 8);
    let (copied, others) = cluster.choose(1, &ORIGINALS);
    let copy = copy_of(copied[0]);
    copy_disks(&mut cluster, &copied);
    cluster.partition(&copied, &[copy]);
    if cluster.one_in(2) {
        cluster.partition(&others, &[copy]);
    }

    cluster.allow_failure(copy, true);
    match copied[0] {
        4 => cluster.start(copy, CLIENT),
        _ => cluster.start(copy, &server_joining(&SERVERS)),
    }
    cluster.wait_until("the copy has started or is refused", |cluster| {
        if cluster.is_up(copy) || !cluster.is_running(copy) {
            Ok(())
        } else {
            Err("the copy is still starting".to_owned())
        }
    });

    cluster.run_without(seconds(2), &ORIGINALS, &[copy]);
    cluster.net.heal_all();
    cluster.run_without(seconds(2), &ORIGINALS, &[copy]);
    cluster.wait_for_alarm(&[&ORIGINALS[..], &[copy]].concat(), &["duplicate_identity"]);
    cluster.crash(copy, Keep::Everything);
    cluster.wait_for_voters(&SERVERS);
    cluster.finish(&SERVERS)
}

/// One, two or all servers stop and their copies take over, which amounts to a move to other addresses. Then the originals
/// return. The copies remain members, and no write is lost.
pub(crate) fn original_returns(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 7);
    let (moved, stayed) = cluster.choose(1 + cluster.random.below(3) as usize, &SERVERS);
    let inherited = copy_disks(&mut cluster, &moved);
    let servers = [copies_of(&moved), stayed].concat();
    let members = [&servers[..], &[4]].concat();

    // After a power loss, packets to the old addresses are dropped. After a process crash, connections are refused.
    let keep = if cluster.one_in(2) {
        Keep::Nothing
    } else {
        Keep::Everything
    };
    for original in &moved {
        cluster.crash(*original, keep);
    }
    for copy in copies_of(&moved) {
        cluster.start(copy, &server_joining(&servers));
    }

    cluster.wait_for_voters(&servers);
    cluster.wait_until("the old addresses are forgotten", |cluster| {
        cluster.check_unknown(&members, &moved)
    });
    cluster.wait_for_writes(servers[0]);

    // If all three originals return, they only know each other, so they cannot detect that they were replaced.
    let is_fork = moved.len() == SERVERS.len();
    if is_fork {
        cluster.fork(&moved, inherited);
        cluster.partition(&moved, &members);
    }
    for original in &moved {
        cluster.allow_failure(*original, !is_fork);
        cluster.restart(*original);
    }
    if is_fork {
        cluster.wait_for_writes(moved[0]);
        meet(&mut cluster, &servers, &moved);
    }

    cluster.run_without(seconds(3), &members, &moved);
    cluster.allow_alarm("duplicate_identity");
    for original in &moved {
        cluster.crash(*original, Keep::Everything);
    }
    cluster.wait_for_voters(&servers);
    cluster.finish(&servers)
}
