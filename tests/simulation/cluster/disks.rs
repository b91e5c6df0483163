//! What people do to the disks of hosts: copy them, put old copies back, and recover with `peers.json`.

use agent_env::{Disk as _, MemoryDisk, write_atomic};
use uuid::Uuid;

use super::host::data_dir;
use super::{Cluster, ip};

/// A copy of a host's disk at one moment.
pub(crate) struct Backup {
    disk: MemoryDisk,
    /// Node name of the agent.
    name: String,
    /// Last index of its log; 0 for a client.
    pub(crate) last_index: u64,
}

impl Cluster<'_> {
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

    /// Gives a stopped host an empty disk.
    pub(crate) fn wipe(&mut self, number: u8) {
        self.replace_disk(number, MemoryDisk::new());
    }

    fn replace_disk(&mut self, number: u8, disk: MemoryDisk) {
        let host = &self.hosts[&number];
        assert!(!host.running.get());
        self.disks += 1;
        host.disk_number.set(self.disks);
        host.disk.replace(disk);
    }

    /// Moves the `raft/` directory of a stopped host aside.
    pub(crate) fn move_raft_folder_aside(&self, number: u8) {
        let host = &self.hosts[&number];
        assert!(!host.running.get());
        let aside = data_dir().join(format!("raft.{}", host.starts.get()));
        let disk = host.disk();
        disk.rename(&data_dir().join("raft"), &aside)
            .and_then(|()| disk.sync_dir(&data_dir()))
            .expect("a simulated disk that is not faulty");
    }

    /// Writes a `peers.json` that makes a stopped server the only voter.
    pub(crate) fn write_peers_json(&self, number: u8) {
        let host = &self.hosts[&number];
        assert!(!host.running.get());
        let disk = host.disk();
        let id = disk.read(&data_dir().join("node-id"));
        let id = Uuid::try_parse_ascii(&id.expect("it has run before")).expect("a node id");
        let peers = format!(r#"[{{"id": "{id}", "address": "{}:8300"}}]"#, ip(number));
        write_atomic(&disk, &data_dir().join("raft/peers.json"), peers.as_bytes())
            .expect("a simulated disk that is not faulty");
    }
}
