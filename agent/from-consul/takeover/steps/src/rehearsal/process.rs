//! Reads the permissions and the TCP connections of Consul's process. The new agent will inherit those permissions. Source:
//! proc(5).

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

/// Mask of `CAP_NET_BIND_SERVICE`.
const BIND_SERVICE: u64 = 1 << 10;

/// State of an open connection in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";

pub(super) struct Process {
    user: u32,
    /// The primary group, and then the supplementary ones.
    groups: Vec<u32>,
    /// The inheritable capability set. It includes the ambient capabilities that the service manager grants, even if a file
    /// capability has cleared the ambient set.
    inheritable_capabilities: u64,
    /// Local ports of the open TCP connections in the network namespace of the process.
    pub(super) connected_ports: BTreeSet<u16>,
}

impl Process {
    pub(super) fn read(pid: u32) -> Option<Self> {
        let read =
            |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
        Self::parse(&read("status"), &(read("net/tcp") + &read("net/tcp6")))
    }

    fn parse(status: &str, sockets: &str) -> Option<Self> {
        let field = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap_or_default().split_whitespace()
        };
        let connected_port = |line: &str| {
            let mut columns = line.split_whitespace();
            let (_, port) = columns.nth(1)?.split_once(':')?;
            let port = u16::from_str_radix(port, 16).ok()?;
            (columns.nth(1)? == ESTABLISHED).then_some(port)
        };
        let groups = field("Gid:").take(1).chain(field("Groups:"));
        Some(Self {
            user: field("Uid:").next()?.parse().ok()?,
            groups: groups.flat_map(str::parse).collect(),
            inheritable_capabilities: u64::from_str_radix(field("CapInh:").next()?, 16).ok()?,
            connected_ports: sockets.lines().filter_map(connected_port).collect(),
        })
    }

    /// Runs `binary` as Consul's user, and returns the error if that fails.
    pub(super) fn execution_error(&self, binary: &Path) -> Option<String> {
        // `Command` cannot set supplementary groups, so each group is tried as the primary group.
        let runs_with = |group: &u32| {
            let mut command = Command::new(binary);
            // Consul's user must not see the token in the environment.
            command
                .arg("version")
                .env_clear()
                .uid(self.user)
                .gid(*group);
            command.output().is_ok_and(|output| output.status.success())
        };
        let runs =
            rustix::process::geteuid().as_raw() == self.user || self.groups.iter().any(runs_with);
        (!runs).then(|| {
            format!(
                "Consul's user (ID {}) cannot execute {}: install it with mode 0755 in a directory such as /usr/local/bin.",
                self.user,
                binary.display()
            )
        })
    }

    /// Returns an error message if `binary` would not be allowed to bind this port.
    pub(super) fn capability_error(&self, binary: &Path, port: u16) -> Option<String> {
        let setting = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start");
        let first_unprivileged = setting.unwrap_or_default().trim().parse().unwrap_or(1024);
        let is_refused =
            port < first_unprivileged && !self.is_privileged(file_capabilities(binary));
        is_refused.then(|| {
            format!(
                "The new agent would not be allowed to listen on port {port}: run 'setcap cap_net_bind_service=+ep {}'.",
                binary.display()
            )
        })
    }

    fn is_privileged(&self, file_capabilities: u64) -> bool {
        self.user == 0 || (self.inheritable_capabilities | file_capabilities) & BIND_SERVICE != 0
    }
}

/// The first 32 permitted capabilities of a file: the second word of Linux's `vfs_cap_data`.
fn file_capabilities(path: &Path) -> u64 {
    let mut data = [0_u8; 24];
    let found = rustix::fs::getxattr(path, "security.capability", &mut data[..]);
    found.map_or(0, |_| {
        u32::from_le_bytes([data[4], data[5], data[6], data[7]]).into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(user: u32, capabilities: &str) -> Process {
        let status =
            format!("Uid:\t{user}\t{user}\nGid:\t7\t7\nGroups:\t8 9 \nCapInh:\t{capabilities}\n");
        let sockets = "sl local_address rem_address st\n0: 0100007F:2136 0100007F:9000 01\n1: 0100007F:2137 00000000:0000 0A\n";
        Process::parse(&status, sockets).unwrap()
    }

    #[test]
    fn process_groups_and_connected_ports_are_parsed_from_proc_files() {
        assert_eq!(process(5, "0").groups, [7, 8, 9]);
        assert_eq!(process(5, "0").connected_ports, BTreeSet::from([8502]));
    }

    #[test]
    fn privileged_port_needs_root_or_a_capability() {
        assert!(!process(5, "0").is_privileged(0));
        assert!(process(5, "0").is_privileged(BIND_SERVICE));
        assert!(process(5, "0400").is_privileged(0));
        assert!(process(0, "0").is_privileged(0));
    }
}
