//! Conditions on voters, leader, members and alarms, and the final comparison of all servers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use agent_gossip::Status;
use agent_state::KvEntry;

use super::{Cluster, Request, ip, lan_members};
use crate::server_info::ServerInfo;

/// Time limit, in simulated time, for a blocking query to notice a change and for an alarm to be raised.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(45);

impl Cluster {
    /// Waits until the voters are exactly `servers`, and all of them know that this configuration is committed and
    /// agree on the leader.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub(crate) fn wait_for_voters(&mut self, servers: &[u8]) {
        let since = Cell::new(None);
        self.wait_until(&format!("the voters are {servers:?}"), |cluster| {
            if let Err(missing) = cluster.check_voters(servers) {
                since.set(None);
                return Err(missing);
            }
            // A joint configuration can have the same servers, but does not last for 100 ms.
            let now = cluster.now;
            let begun = since.get().unwrap_or(now);
            since.set(Some(begun));
            if now - begun < Duration::from_millis(100) {
                return Err("agreed only recently".to_owned());
            }
            Ok(())
        });
    }

    fn check_voters(&self, servers: &[u8]) -> Result<(), String> {
        let mut infos = Vec::new();
        for server in servers {
            let info = self
                .server_info(*server)
                .ok_or(format!("n{server} is not up"))?;
            let settled =
                info.voters == servers.len() && info.committed >= info.configuration_index;
            if !settled || info.cluster.is_empty() {
                return Err(format!("n{server}: {info:?}"));
            }
            infos.push(info);
        }
        let agreed = |info: &ServerInfo| (info.leader.clone(), info.configuration_index);
        let first = agreed(&infos[0]);
        if first.0.is_empty() || infos.iter().any(|info| agreed(info) != first) {
            return Err(format!("{infos:?}"));
        }
        Ok(())
    }

    /// Waits until one of `servers` is the leader and all of them know it.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub(crate) fn wait_for_leader(&mut self, servers: &[u8]) {
        self.wait_until(&format!("one of {servers:?} leads"), |cluster| {
            cluster.check_leader(servers)
        });
    }

    /// The highest commit index of all servers.
    pub(crate) fn committed(&self) -> u64 {
        let infos = self
            .hosts
            .keys()
            .filter_map(|number| self.server_info(*number));
        infos.map(|info| info.committed).max().unwrap_or(0)
    }

    /// Checks that one of `servers` is the leader and all of them know it.
    pub(crate) fn check_leader(&self, servers: &[u8]) -> Result<(), String> {
        let infos: Option<Vec<ServerInfo>> = servers
            .iter()
            .map(|server| self.server_info(*server))
            .collect();
        let infos = infos.ok_or("not all are up")?;
        let known = |info: &ServerInfo| info.leader == infos[0].leader;
        if infos.iter().any(|info| info.leads) && infos.iter().all(known) {
            Ok(())
        } else {
            Err(format!("{infos:?}"))
        }
    }

    /// Waits until 10 more writes have been acknowledged in the timeline of `host`.
    pub(crate) fn wait_for_writes(&mut self, host: u8) {
        let shared = Rc::clone(&self.timeline_of(host).shared);
        let count = || shared.history.borrow().acknowledged.len();
        let wanted = count() + 10;
        let what = format!("the cluster of n{host} accepts writes");
        self.wait_until(&what, |_| match wanted.saturating_sub(count()) {
            0 => Ok(()),
            missing => Err(format!("{missing} more")),
        });
    }

    /// Checks that none of `hosts` lists the address of one of `strangers` as an alive member or a Raft peer.
    pub(crate) fn check_unknown(&self, hosts: &[u8], strangers: &[u8]) -> Result<(), String> {
        for host in hosts {
            let node = self.hosts[host].node.borrow();
            let members = node.as_ref().map(lan_members).unwrap_or_default();
            let peers = self.server_info(*host).map(|info| info.configuration);
            for stranger in strangers.iter().map(|number| ip(*number)) {
                let mut alive = members
                    .iter()
                    .filter(|member| member.status == Status::Alive);
                if let Some(member) = alive.find(|member| member.addr.ip() == stranger) {
                    return Err(format!("n{host} lists {} at {stranger}", member.name));
                }
                let address = format!("Address:{stranger}:");
                if peers.as_ref().is_some_and(|peers| peers.contains(&address)) {
                    return Err(format!("n{host} has a peer at {stranger}"));
                }
            }
        }
        Ok(())
    }

    /// Advances the simulation by `time`, during which [`Cluster::check_unknown`] must hold.
    pub(crate) fn run_without(&mut self, time: Duration, hosts: &[u8], strangers: &[u8]) {
        let until = self.now + time;
        while self.now < until {
            self.run(Duration::from_millis(100));
            if let Err(found) = self.check_unknown(hosts, strangers) {
                panic!("after {:?}: a stranger is admitted: {found}", self.now);
            }
        }
    }

    /// The alarms of a host, keyed by `KIND.NODE`.
    fn alarms(&self, number: u8) -> BTreeMap<String, String> {
        let node = self.hosts[&number].node.borrow();
        let alarms = node.as_ref().and_then(|node| node.info().remove("alarms"));
        alarms.unwrap_or_default()
    }

    /// Waits until one of `hosts` has raised an alarm of one of these kinds.
    pub(crate) fn wait_for_alarm(&mut self, hosts: &[u8], kinds: &[&'static str]) {
        self.allowed_alarms.extend(kinds);
        let what = format!("one of {hosts:?} raises an alarm {kinds:?}");
        self.wait_until_within(NOTICE_TIMEOUT, &what, |cluster| {
            let alarms = hosts
                .iter()
                .flat_map(|host| cluster.alarms(*host).into_keys());
            let alarms: Vec<String> = alarms.collect();
            if alarms.iter().any(|key| is_of_kind(key, kinds)) {
                Ok(())
            } else {
                Err(format!("they have {alarms:?}"))
            }
        });
    }

    /// Checks the timeline of `servers` as [`Cluster::check_timeline`] does, and that there is no false alarm. Returns
    /// the digest of the run.
    pub(crate) fn finish(&mut self, servers: &[u8]) -> u64 {
        self.check_timeline(servers);
        for host in self.hosts.keys() {
            for (key, text) in self.alarms(*host) {
                let is_allowed = is_of_kind(&key, &self.allowed_alarms);
                assert!(is_allowed, "n{host} raises a false alarm {key}: {text}");
            }
        }
        self.digest()
    }

    /// Stops the clients of the timeline of `servers` and checks it: blocking queries must notice a change, the
    /// operations must be linearizable, and all `servers` must have the same keys, with every acknowledged write and
    /// none of another timeline.
    pub(crate) fn check_timeline(&mut self, servers: &[u8]) {
        let shared = Rc::clone(&self.timeline_of(servers[0]).shared);
        shared.stopped.set(true);
        let next = shared.counter.value() + 1;
        let what = "no blocking query sleeps through a change";
        self.wait_until_within(NOTICE_TIMEOUT, what, |_| {
            let latest = shared.counter.value();
            let counter = &shared.counter;
            if counter.behind(next).is_empty() {
                Ok(())
            } else {
                Err(format!(
                    "hosts {:?} have not seen {latest}",
                    counter.behind(latest)
                ))
            }
        });
        shared.counter.stopped.set(true);

        let acknowledged = shared.history.borrow().acknowledged.clone();
        assert!(!acknowledged.is_empty(), "no write was ever accepted");
        let answers: Vec<_> = servers.iter().map(|_| Rc::default()).collect();
        // A follower may be behind for a moment.
        self.wait_until("all servers have every acknowledged write", |cluster| {
            let pairs = servers.iter().zip(&answers);
            let missing: Vec<String> = pairs
                .filter_map(|(server, answer)| {
                    cluster.send_request(*server, Request::Everything(Rc::clone(answer)));
                    let found = missing_writes(&acknowledged, &answer.borrow());
                    found.map(|what| format!("n{server}: {what}"))
                })
                .collect();
            let first = answers[0].borrow();
            if !missing.is_empty() {
                Err(missing.join("; "))
            } else if answers.iter().any(|other| *other.borrow() != *first) {
                Err("the servers have different entries".to_owned())
            } else {
                Ok(())
            }
        });

        let entries = answers[0].borrow();
        self.assert_no_foreign_entry(servers[0], &entries);
        let mut registers = shared.registers.borrow_mut();
        for entry in entries.iter() {
            registers.check_entry(entry.meta().modify_index, entry.key(), entry.value());
        }
        registers.check();
    }

    /// Checks that a server without a quorum has no write from another timeline and forwards no read to another timeline.
    pub(crate) fn check_minority(&mut self, server: u8) {
        self.send_request(server, Request::CheckCluster);
        self.run(Duration::from_millis(300));
        let answer: Rc<RefCell<Vec<KvEntry>>> = Rc::default();
        self.wait_until("the server answers a stale read", |cluster| {
            cluster.send_request(server, Request::Everything(Rc::clone(&answer)));
            if answer.borrow().is_empty() {
                Err(format!("n{server} shows no key"))
            } else {
                Ok(())
            }
        });
        self.assert_no_foreign_entry(server, &answer.borrow());
    }

    fn assert_no_foreign_entry(&self, server: u8, entries: &[KvEntry]) {
        let timeline = self.timeline_of(server);
        if let Some(entry) = entries.iter().find(|entry| timeline.is_foreign(entry)) {
            panic!("two histories mix: n{server} has the key {}", entry.key());
        }
    }
}

/// Whether the alarm with the key `KIND.NODE` is of one of these kinds.
fn is_of_kind(key: &str, kinds: &[&str]) -> bool {
    key.split_once('.')
        .is_some_and(|(kind, _)| kinds.contains(&kind))
}

/// Describes the keys of `acknowledged` that are missing in `found`.
fn missing_writes(acknowledged: &BTreeSet<String>, found: &[KvEntry]) -> Option<String> {
    let has: BTreeSet<&str> = found.iter().map(KvEntry::key).collect();
    let missing: Vec<&String> = acknowledged
        .iter()
        .filter(|key| !has.contains(key.as_str()))
        .collect();
    (!missing.is_empty()).then(|| {
        let some: Vec<_> = missing.iter().take(5).collect();
        format!(
            "{} of {} are missing: {some:?}",
            missing.len(),
            acknowledged.len()
        )
    })
}
