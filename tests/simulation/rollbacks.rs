//! Safety rule 9: servers return with an earlier state of their disks, or return after the other servers were recovered without
//! them.

use std::time::Duration;

use agent_env::{Keep, Random as _};

use crate::cluster::{Backup, Cluster};
use crate::scenarios::{SERVERS, formed_with_client, seconds};

/// Backs up `servers` and lets the cluster continue. Sometimes the cluster moves to a new term, so that the backups lack its
/// votes.
fn back_up_and_go_on(cluster: &mut Cluster, servers: &[u8]) -> Vec<Backup> {
    let mut backups = Vec::new();
    for server in servers {
        backups.push(cluster.back_up(*server));
        cluster.run_up_to(Duration::from_millis(100));
    }
    if cluster.one_in(2) {
        cluster.transfer(1);
        cluster.run(Duration::from_millis(200));
    }
    cluster.wait_for_writes(1);
    cluster.run_up_to(Duration::from_millis(500));
    backups
}

/// Stops `servers` and restores their backups.
fn roll_back(cluster: &mut Cluster, servers: &[u8], backups: &[Backup]) {
    for (server, backup) in servers.iter().zip(backups) {
        cluster.crash(*server, Keep::Everything);
        cluster.restore(*server, backup);
    }
}

fn restart_all(cluster: &mut Cluster, hosts: &[u8]) {
    for host in hosts {
        cluster.restart(*host);
        cluster.run_up_to(Duration::from_millis(200));
    }
}

fn last_index(backups: &[Backup]) -> u64 {
    let indexes = backups.iter().map(|backup| backup.last_index);
    indexes.max().unwrap_or(0)
}

/// Waits until `server` has every committed entry. Entries that exist only on lost disks could not be preserved in any case.
fn wait_until_complete(cluster: &mut Cluster, server: u8) {
    cluster.wait_until("the server has every committed entry", |cluster| {
        let last = cluster.server_info(server).map(|info| info.last_index);
        if last >= Some(cluster.committed()) {
            Ok(())
        } else {
            Err(format!("n{server} ends at {last:?}"))
        }
    });
}

/// Heals the partition, waits until both sides of the fork raise an alarm, and keeps them connected for a while.
fn meet(cluster: &mut Cluster, these: &[u8], those: &[u8]) {
    cluster.net.heal_all();
    cluster.wait_for_alarm(these, &["diverged_history"]);
    cluster.wait_for_alarm(those, &["diverged_history"]);
    cluster.run(seconds(2));
}

/// The disk of the leader or of a follower is rolled back. The server catches up, so that it can replace another server in the
/// quorum.
pub(crate) fn rolled_back_server(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    let backups = back_up_and_go_on(&mut cluster, &SERVERS);
    // For two of three seeds, exclude the leader: the server is then a follower whose log position the leader remembers.
    let leader = if seed % 3 == 2 {
        None
    } else {
        cluster.leader()
    };
    let candidates: Vec<u8> = SERVERS.into_iter().filter(|s| Some(*s) != leader).collect();
    let (rolled_back, _) = cluster.choose(1, &candidates);
    let other = 1 + (rolled_back[0] + cluster.random.below(2) as u8) % 3;

    let backup = &backups[usize::from(rolled_back[0]) - 1..];
    roll_back(&mut cluster, &rolled_back, backup);
    cluster.run_up_to(seconds(1));
    let committed = cluster.committed();
    cluster.restart(rolled_back[0]);
    cluster.wait_until("the rolled-back server catches up", |cluster| match cluster
        .server_info(rolled_back[0])
    {
        Some(info) if info.committed > committed => Ok(()),
        other => Err(format!("{other:?}")),
    });

    cluster.crash(other, Keep::Everything);
    cluster.wait_for_writes(1);
    cluster.restart(other);
    cluster.wait_for_voters(&SERVERS);
    cluster.finish(&SERVERS)
}

/// The disks of two servers are rolled back while the third server is reachable. The two do not elect one of themselves, and no
/// write is lost.
pub(crate) fn rolled_back_majority(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    let (rolled_back, intact) = cluster.choose(2, &SERVERS);
    let backups = back_up_and_go_on(&mut cluster, &rolled_back);
    wait_until_complete(&mut cluster, intact[0]);
    roll_back(&mut cluster, &rolled_back, &backups);
    if seed % 3 == 2 {
        cluster.run_up_to(seconds(1));
        restart_all(&mut cluster, &rolled_back);
    } else {
        // All start at once, so the intact server has no head start in the election.
        cluster.crash(intact[0], Keep::Everything);
        for server in SERVERS {
            cluster.restart(server);
        }
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.wait_for_writes(1);
    cluster.finish(&SERVERS)
}

/// The disks of two servers are rolled back while the third server is partitioned, so the two start a diverging history. The
/// third server keeps its own history, and both sides raise an alarm.
pub(crate) fn rolled_back_majority_cut_off(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    let (rolled_back, intact) = cluster.choose(2, &SERVERS);
    let backups = back_up_and_go_on(&mut cluster, &rolled_back);
    // Stop the client agent, which has no Raft history from which to choose a side.
    cluster.crash(4, Keep::Everything);
    // Until the third server has detected the fork, it forwards requests to the last leader that it knows.
    cluster.shared.stopped.set(true);
    cluster.shared.counter.stopped.set(true);
    cluster.run(Duration::from_millis(500));
    roll_back(&mut cluster, &rolled_back, &backups);
    cluster.fork(&rolled_back, last_index(&backups));
    cluster.partition(&rolled_back, &intact);
    restart_all(&mut cluster, &rolled_back);
    cluster.wait_for_writes(rolled_back[0]);
    // The new history may be shorter or longer than the old one.
    cluster.run_up_to(seconds(2));
    meet(&mut cluster, &rolled_back, &intact);
    cluster.check_minority(intact[0]);
    cluster.finish(&rolled_back)
}

/// All disks are rolled back, to slightly different points in time. No server can detect this, so the cluster continues from
/// there without an alarm.
pub(crate) fn rolled_back_cluster(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    let (servers, _) = cluster.choose(3, &SERVERS);
    let backups = back_up_and_go_on(&mut cluster, &servers);
    roll_back(&mut cluster, &servers, &backups);
    // The client keeps its disk.
    cluster.crash(4, Keep::Everything);
    cluster.fork(&[1, 2, 3, 4], last_index(&backups));
    // Restart all hosts together: two servers running without the third could start a history that diverges from the third's
    // disk.
    for host in 1..=4 {
        cluster.restart(host);
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.wait_for_writes(1);
    cluster.finish(&SERVERS)
}

/// One follower is down while the others take writes without a pause. They crash, and one of them loses the end of its log. It
/// does not elect a leader together with the follower, which lacks the same writes.
pub(crate) fn log_loses_its_end(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    let leader = cluster.leader().expect("a formed cluster has a leader");
    let followers: Vec<u8> = SERVERS.into_iter().filter(|s| *s != leader).collect();
    let (damaged, lagging) = (followers[0], followers[1]);
    cluster.run(seconds(1));
    let earlier = cluster.back_up(damaged);
    cluster.crash(lagging, Keep::Everything);
    cluster.run(seconds(3));

    let shortened = earlier.with_json_files_of(&cluster.back_up(damaged));
    cluster.crash(leader, Keep::Everything);
    roll_back(&mut cluster, &[damaged], shortened.as_slice());
    restart_all(&mut cluster, &followers);
    cluster.run(seconds(5));

    cluster.restart(leader);
    cluster.wait_for_voters(&SERVERS);
    cluster.wait_for_writes(1);
    cluster.finish(&SERVERS)
}

/// Stops a server and writes a `peers.json` that makes it the only voter. The server is not restarted.
fn recover(cluster: &mut Cluster, survivor: u8) {
    cluster.crash(survivor, Keep::Everything);
    cluster.write_peers_json(survivor);
}

/// Two servers are lost, and the third is recovered with `peers.json`. The two then return and form a majority of the old
/// configuration. They do not elect one of themselves, and instead become voters of the recovered cluster.
pub(crate) fn old_voters_return(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    let (lost, survivor) = cluster.choose(2, &SERVERS);
    wait_until_complete(&mut cluster, survivor[0]);
    for server in &lost {
        cluster.crash(*server, Keep::Everything);
    }
    cluster.run(Duration::from_millis(100));
    recover(&mut cluster, survivor[0]);
    cluster.restart(survivor[0]);
    cluster.wait_for_voters(&survivor);
    cluster.wait_for_writes(survivor[0]);
    restart_all(&mut cluster, &lost);
    cluster.wait_for_voters(&SERVERS);
    cluster.finish(&SERVERS)
}

/// A server is recovered with `peers.json` although the other two are only partitioned and keep running. No data passes between
/// the two histories, and both sides raise an alarm.
pub(crate) fn recovery_during_partition(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    let (others, survivor) = cluster.choose(2, &SERVERS);
    // Stop the client agent, which has no Raft history from which to choose a side.
    cluster.crash(4, Keep::Everything);
    cluster.partition(&others, &survivor);
    let inherited = cluster.back_up(survivor[0]).last_index;
    recover(&mut cluster, survivor[0]);
    cluster.fork(&survivor, inherited);
    cluster.restart(survivor[0]);
    cluster.wait_for_writes(survivor[0]);
    cluster.wait_for_writes(others[0]);
    meet(&mut cluster, &others, &survivor);
    cluster.check_timeline(&survivor);
    cluster.finish(&others)
}
