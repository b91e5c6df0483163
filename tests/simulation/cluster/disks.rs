//! Administrative operations on the disks of hosts: copying, restoring old copies, and recovery with `peers.json`.

use std::sync::Arc;
use std::time::Duration;

use agent_env::{Disk as _, Env, MemoryDisk, write_atomic};
use agent_raft::recovery::LostServer;
use agent_types::diagnosis::Survivor;
use uuid::Uuid;

use super::Cluster;
use super::host::data_dir;

/// A copy of a host's disk at one moment.
pub(crate) struct Backup {
    disk: MemoryDisk,
    /// Node name of the agent.
    name: String,
    /// Last index of the Raft log, or 0 for a client.
    pub(crate) last_index: u64,
}

impl Backup {
    /// Builds a machine image by briefly running a single server at the address of host `builder`.
    pub(crate) fn image(seed: u64, builder: u8) -> Self {
        let mut cluster = Cluster::new(seed, builder);
        cluster.start(builder, r#""server": true, "bootstrap_expect": 3"#);
        cluster.run(Duration::from_millis(200));
        cluster.back_up(builder)
    }

    /// Removes `node-id`, as guides for machine images advise.
    pub(crate) fn without_node_id(self) -> Self {
        let removed = self.disk.remove_file(&data_dir().join("node-id"));
        removed
            .and_then(|()| self.disk.sync_dir(&data_dir()))
            .expect("the simulated disk has no fault");
        self
    }

    /// Replaces the JSON files in `raft/` with those of a later backup, as happens when a directory is copied file by file.
    /// Returns `None` if the server's identity changed between the backups.
    pub(crate) fn with_json_files_of(&self, later: &Self) -> Option<Self> {
        let identity = |backup: &Self| {
            backup
                .disk
                .read(&data_dir().join("raft/identity.json"))
                .ok()
        };
        if identity(self) != identity(later) {
            return None;
        }
        let disk = self.disk.copy();
        let raft = data_dir().join("raft");
        for name in later.disk.read_dir(&raft).unwrap_or_default() {
            let path = raft.join(name);
            if path
                .extension()
                .is_some_and(|extension| extension == "json")
            {
                let content = later.disk.read(&path);
                content
                    .and_then(|content| write_atomic(&disk, &path, &content))
                    .expect("the simulated disk has no fault");
            }
        }
        let name = self.name.clone();
        Some(Self {
            disk,
            name,
            ..*self
        })
    }
}

impl Cluster {
    /// Copies the disk of a running host, like a snapshot of its volume.
    pub(crate) fn back_up(&self, number: u8) -> Backup {
        assert!(self.is_up(number), "n{number} is not up");
        let host = &self.hosts[&number];
        Backup {
            disk: host.disk().copy(),
            name: host.name.borrow().clone(),
            last_index: self.server_info(number).map_or(0, |info| info.last_index),
        }
    }

    /// Gives a stopped host the disk and the node name of a backup.
    pub(crate) fn restore(&mut self, number: u8, backup: &Backup) {
        self.replace_disk(number, backup.disk.copy());
        self.rename(number, backup.name.clone());
    }

    /// Gives a stopped host a copy of a machine image. It keeps its node name.
    pub(crate) fn install_image(&mut self, number: u8, image: &Backup) {
        self.replace_disk(number, image.disk.copy());
    }

    /// Whether the server of a host has stored a promise to join a cluster.
    pub(crate) fn has_promised(&self, number: u8) -> bool {
        self.raft_identity(number)["promised_to"].is_string()
    }

    /// Whether the server of a host has stored that it belongs to a cluster.
    pub(crate) fn has_joined(&self, number: u8) -> bool {
        self.raft_identity(number)["cluster_id"].is_string() && !self.has_promised(number)
    }

    fn raft_identity(&self, number: u8) -> serde_json::Value {
        let text = self
            .disk(number)
            .read(&data_dir().join("raft/identity.json"));
        serde_json::from_slice(&text.unwrap_or_default()).unwrap_or_default()
    }

    /// Gives a stopped host an empty disk.
    pub(crate) fn wipe(&mut self, number: u8) {
        self.replace_disk(number, MemoryDisk::new());
    }

    /// Marks the disk of a stopped host as damaged, so that the checks discard their earlier observations of it.
    pub(crate) fn distrust_disk(&mut self, number: u8) {
        self.replace_disk(number, self.disk(number));
    }

    fn replace_disk(&mut self, number: u8, disk: MemoryDisk) {
        let host = &self.hosts[&number];
        assert!(!host.running.get());
        self.disks += 1;
        host.disk_number.set(self.disks);
        host.disk.replace(disk);
        host.raft.take();
    }

    /// The node id on the disk of a host.
    pub(crate) fn node_id(&self, number: u8) -> Option<Uuid> {
        let text = self.hosts[&number].disk().read(&data_dir().join("node-id"));
        Uuid::try_parse_ascii(&text.ok()?).ok()
    }

    /// Whether the disk of a host has a `raft/` directory.
    pub(crate) fn has_raft_folder(&self, number: u8) -> bool {
        self.hosts[&number].disk().exists(&data_dir().join("raft"))
    }

    /// Writes `peers.json` as `agent operator raft recover` does.
    pub(crate) fn order_recovery(&self, number: u8, survivor: &Survivor, given_up: &[LostServer]) {
        let env = Env {
            disk: Arc::new(self.hosts[&number].disk()),
            ..Env::real()
        };
        agent_raft::recovery::write_peers(&env, &data_dir().join("raft"), survivor, given_up)
            .expect("the simulated disk has no fault");
    }

    /// Removes the gossip snapshot of a stopped agent, which stores its cluster and the known members.
    pub(crate) fn remove_gossip_snapshot(&self, number: u8) {
        let disk = self.hosts[&number].disk();
        // The file does not exist if the agent has never joined.
        let _ = disk.remove_file(&data_dir().join("serf/local.snapshot"));
    }

    /// Moves the `raft/` directory of a stopped host aside.
    pub(crate) fn move_raft_folder_aside(&self, number: u8) {
        let host = &self.hosts[&number];
        assert!(!host.running.get());
        let aside = data_dir().join(format!("raft.{}", host.starts.get()));
        let disk = host.disk();
        host.raft.take();
        disk.rename(&data_dir().join("raft"), &aside)
            .and_then(|()| disk.sync_dir(&data_dir()))
            .expect("the simulated disk has no fault");
    }

    /// Writes a `peers.json` that makes a stopped server the only voter.
    pub(crate) fn write_peers_json(&self, number: u8) {
        let host = &self.hosts[&number];
        assert!(!host.running.get());
        let disk = host.disk();
        let id = self.node_id(number).expect("the host has run before");
        let peers = format!(
            r#"[{{"id": "{id}", "address": "{}:8300"}}]"#,
            host.address.get()
        );
        write_atomic(&disk, &data_dir().join("raft/peers.json"), peers.as_bytes())
            .expect("the simulated disk has no fault");
    }
}
