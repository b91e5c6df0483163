//! Saves a snapshot, and restores it: into the same servers, into new ones, or for a drill.

use std::time::Duration;

use bytes::Bytes;

use super::plan::Action;
use super::probes::BASE_KEY;
use super::topology::DRILL;
use super::{Broken, Swarm};

const PATH: &str = "/v1/snapshot";

/// How long an administrator keeps trying to restore.
const RESTORE_TIME_MAX: Duration = Duration::from_secs(15);

const RETRY_PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(super) struct Snapshot {
    archive: Bytes,
    index: u64,
    /// The keys of the acknowledged writes that the snapshot must contain.
    keys: Vec<String>,
}

impl Swarm {
    pub(super) fn save(&mut self) {
        if self.losses.is_rebuilt {
            return;
        }
        let mut hosts = self.topology.servers().into_iter();
        let Some(host) = hosts.find(|host| self.is_working(*host)) else {
            return;
        };
        let api = self.api(host);
        let keys = self.losses.kept.keys().cloned().collect();
        if let Ok(response) = self.call(async move { api.get(PATH).await?.success() }) {
            self.snapshot = Some(Snapshot {
                index: response.index().expect("a snapshot has an index"),
                archive: response.body,
                keys,
            });
        }
    }

    /// Restores the snapshot in the primary datacenter.
    pub(super) fn restore(&mut self) {
        let Some(snapshot) = self.snapshot.clone() else {
            return;
        };
        self.losses.begin_restore(&snapshot.keys);
        let servers = self.topology.servers();
        match self.put_with_retries(&servers, PATH, snapshot.archive, RESTORE_TIME_MAX) {
            Ok((host, attempts)) => {
                self.note(format!("restored through n{host}"));
                let committed = self.committed();
                self.losses.end_restore(snapshot.keys, committed, attempts);
                self.check_index(host, snapshot.index);
            }
            Err(why) => self.note(format!("the restore has failed: {why}")),
        }
    }

    /// Checks that the index has not gone back after a restore. A blocking query that waits at an index from the snapshot's
    /// cluster must still see later changes.
    fn check_index(&mut self, host: u8, saved: u64) {
        let api = self.api(host);
        let response = self.call(async move { api.get(BASE_KEY).await?.success() });
        if let Some(index) = response.ok().and_then(|response| response.index())
            && index < saved
            && !self.losses.is_forked
        {
            let what = format!("the index is {index} after a restore of index {saved}");
            self.report(Broken::LowerIndex, what);
        }
    }

    /// Replaces the servers of the primary datacenter by empty ones.
    pub(super) fn rebuild(&mut self) {
        for host in self.topology.servers() {
            self.kill(host);
            self.replace_disk(host);
            self.service(host).bootstrap_expect = Some(self.topology.servers);
        }
        if self.losses.is_rebuilt && !self.losses.unbound_clients.is_empty() {
            self.need_person("a client may belong to a cluster of which there is no snapshot");
        }
        self.backups.clear();
        self.leader = None;
        self.losses.rebuild();
        self.allow_new_cluster();
    }

    pub(super) fn start_drill(&mut self, lasts: Duration) {
        if self.cluster.has_process(DRILL) {
            return;
        }
        let Some(snapshot) = self.snapshot.clone() else {
            return;
        };

        self.cluster.wipe(DRILL);
        self.allow_new_cluster();
        self.add_fault(Action::Drill, vec![DRILL], lasts);
        let alone = super::services::Service {
            bootstrap_expect: Some(1),
            ..Default::default()
        };
        self.start(DRILL, &self.topology.settings(DRILL, &alone));
        for (path, body) in [(PATH, snapshot.archive), (BASE_KEY, "drill".into())] {
            if let Err(why) = self.put_with_retries(&[DRILL], path, body, RESTORE_TIME_MAX) {
                return self.note(format!("the drill has failed: {why}"));
            }
        }
    }

    /// Tries a write through each of the hosts in turn. Returns the host that acknowledged the write, and the number of requests
    /// that may have had an effect.
    pub(super) fn put_with_retries(
        &mut self,
        hosts: &[u8],
        path: &'static str,
        body: Bytes,
        limit: Duration,
    ) -> Result<(u8, usize), String> {
        let until = self.now() + limit;
        let mut attempts = 0;
        let mut last = "no agent is ready".to_owned();
        for &host in hosts.iter().cycle() {
            if self.is_working(host) && self.is_ready(host) {
                attempts += 1;
                let api = self.api(host);
                let body = body.clone();
                match self.call(async move { api.put(path, body).await?.success() }) {
                    Ok(_) => return Ok((host, attempts)),
                    Err(error) => last = error.to_string(),
                }
            }
            if self.now() >= until {
                break;
            }
            self.run(RETRY_PAUSE);
        }
        Err(last)
    }
}
