//! Switches Consul's systemd unit between the two binaries, with a drop-in file that replaces its `ExecStart`.
//!
//! Consul's binary and unit file stay unchanged, so an upgrade of its package does not undo a swap.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use ipnet::IpNet;

use crate::Error;
use crate::invocation::Invocation;
use agent_env::{RealDisk, write_atomic};

/// Names of the drop-in files. systemd reads drop-ins in the order of their names, so the prefix `zz-` makes these come last.
const COMMAND_FILE: &str = "zz-takeover.conf";
const KILL_FILE: &str = "zz-takeover-kill.conf";

const STATE_DIRECTORY: &str = "var/lib/consulcluster-takeover";

/// Extension of the state file that lists the units that systemd stopped together with Consul.
const BOUND: &str = "bound";

const HEADER: &str = "# Written by 'agent takeover'.";

/// Drop-in that stops the unit with SIGKILL, because a graceful leave would end the node's sessions and remove a server from the
/// Raft configuration. The drop-in declares SIGKILL a successful exit, so that systemd does not start the units in `OnError=`.
const KILL: &str = "[Service]\nExecStop=\nKillSignal=SIGKILL\nSuccessExitStatus=SIGKILL\n";

/// The `systemctl` flag that affects only this unit. Without it, systemd would also stop every unit that requires Consul.
const ONLY_THIS_UNIT: &str = "--job-mode=ignore-requirements";

/// Consul's systemd service.
pub struct Unit {
    /// The unit's name without `.service`.
    pub(crate) name: String,
    /// Prefix for the paths of systemd's directories.
    root: PathBuf,
}

/// What the unit starts.
pub(crate) enum Start<'a> {
    /// The command of Consul's own unit file.
    Original,
    /// Another command with the same arguments.
    Program {
        path: &'a str,
        /// Flags that are appended to the original arguments.
        flags: Vec<String>,
        /// Addresses whose packets systemd drops. systemd ignores this setting before version 235, and without cgroup v2.
        blocked: BTreeSet<IpAddr>,
    },
    /// The unit does not start, even after a reboot.
    Nothing,
}

impl Unit {
    /// The unit with this name, or `None` if that is no valid name. `root` is `/`, except in tests.
    pub fn new(name: &str, root: PathBuf) -> Option<Self> {
        let name = name.strip_suffix(".service").unwrap_or(name).to_owned();
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.@:".contains(c);
        let is_valid = name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed);
        is_valid.then_some(Self { name, root })
    }

    /// A file of this unit in the state directory, which only root can change.
    pub(crate) fn state_file(&self, extension: &str) -> PathBuf {
        let name = format!("{STATE_DIRECTORY}/{}.{extension}", self.name);
        self.root.join(name)
    }

    /// All units of this host that have a state file with this extension.
    pub(crate) fn with_state_file(&self, extension: &str) -> Vec<Self> {
        let entries = fs::read_dir(self.root.join(STATE_DIRECTORY));
        let units = entries.into_iter().flatten().filter_map(|entry| {
            let file = entry.ok()?.file_name();
            let name = file.to_str()?.strip_suffix(&format!(".{extension}"))?;
            Self::new(name, self.root.clone())
        });
        units.collect()
    }

    pub(crate) fn main_pid(&self) -> Result<Option<u32>, Error> {
        let pid = property(&self.service(), "MainPID")?.parse().ok();
        Ok(pid.filter(|pid| *pid != 0))
    }

    pub(crate) fn running(&self) -> Result<Option<Invocation>, Error> {
        Ok(self.main_pid()?.and_then(|pid| Invocation::of(pid).ok()))
    }

    /// Whether the unit was stopped on purpose, or has not been started.
    pub(crate) fn is_inactive(&self) -> Result<bool, Error> {
        Ok(property(&self.service(), "ActiveState")? == "inactive")
    }

    pub(crate) fn is_switched(&self) -> bool {
        self.drop_in("etc", COMMAND_FILE).exists()
    }

    /// The arguments in the original `ExecStart`, as they are written there.
    pub(crate) fn arguments(&self) -> Result<String, Error> {
        let files = systemctl(&["cat", &self.service()])?;
        original_arguments(&files).ok_or_else(|| {
            Error::Refused(format!(
                "The ExecStart of {} must have the form 'PATH agent FLAGS', without a shell or a wrapper. Change it, or swap this host by hand (docs/start/migration.md).",
                self.service()
            ))
        })
    }

    /// Sets the command for the next start. The change takes effect with [`Self::kill`] or [`Self::reload`].
    pub(crate) fn select(&self, start: &Start<'_>) -> Result<(), Error> {
        let path = self.drop_in("etc", COMMAND_FILE);
        match start {
            Start::Original => remove(&path),
            Start::Nothing => write(&path, "[Unit]\nConditionPathExists=!/\n"),
            Start::Program {
                path: program,
                flags,
                blocked,
            } => {
                let mut words = vec![quote(program), self.arguments()?];
                words.extend(flags.iter().map(|flag| quote(flag)));
                let command = words.join(" ");

                let mut text = format!("[Service]\nExecStart=\nExecStart={command}\n");
                if !blocked.is_empty() {
                    let allowed = property(&self.service(), "IPAddressAllow")?;
                    text += &address_filter(&allowed, blocked);
                }
                write(&path, &text)
            }
        }
    }

    /// Stops the unit with SIGKILL. Every later stop also uses SIGKILL until [`Self::reload`] is called.
    pub(crate) fn kill(&self) -> Result<(), Error> {
        let bound = self.bound()?;
        if !bound.is_empty() {
            let all = [self.stopped_bound(), bound].concat();
            write(&self.state_file(BOUND), &all.join("\n"))?;
        }
        write(&self.drop_in("run", KILL_FILE), KILL)?;
        systemctl(&["daemon-reload"])?;
        systemctl(&["stop", ONLY_THIS_UNIT, &self.service()]).map(drop)
    }

    pub(crate) fn start(&self) -> Result<(), Error> {
        // Reset systemd's start rate limit. Ignore the error, which occurs for a stopped unit that systemd has unloaded.
        let _ = systemctl(&["reset-failed", &self.service()]);
        // Do not block: with `Type=notify`, Consul is ready only after it has joined other agents.
        systemctl(&["start", "--no-block", &self.service()]).map(drop)
    }

    /// The active units that systemd stops whenever Consul stops: those with `BindsTo`, and the units that need them.
    pub(crate) fn bound(&self) -> Result<Vec<String>, Error> {
        let mut found = Vec::new();
        let mut lists = vec![property(&self.service(), "BoundBy")?];
        while let Some(list) = lists.pop() {
            for unit in list.split_whitespace().map(str::to_owned) {
                if found.contains(&unit) || !is_wanted(&unit)? {
                    continue;
                }
                for relation in ["BoundBy", "RequiredBy", "ConsistsOf"] {
                    lists.push(property(&unit, relation)?);
                }
                found.push(unit);
            }
        }
        Ok(found)
    }

    /// Starts the other units that [`Self::kill`] has stopped together with Consul.
    pub(crate) fn start_bound(&self) -> Result<(), Error> {
        for unit in self.stopped_bound() {
            // Ignore errors, so that a unit that has since been removed or masked does not stop the takeover.
            let _ = systemctl(&["start", "--no-block", "--", &unit]);
        }
        remove(&self.state_file(BOUND))
    }

    fn stopped_bound(&self) -> Vec<String> {
        let text = fs::read_to_string(self.state_file(BOUND)).unwrap_or_default();
        let units = text.lines().filter(|line| *line != HEADER);
        units.map(str::to_owned).collect()
    }

    pub(crate) fn reload(&self) -> Result<(), Error> {
        remove(&self.drop_in("run", KILL_FILE))?;
        systemctl(&["daemon-reload"]).map(drop)
    }

    /// Installs and starts the unit that swaps an armed client.
    pub(crate) fn install_watcher(&self, agent: &str) -> Result<(), Error> {
        let text = format!(
            "[Unit]\nDescription=Replace Consul once its servers are replaced\n\n\
             [Service]\nExecStart={} takeover watch -unit={}\nRestart=on-failure\nRestartSec=3\n\n\
             [Install]\nWantedBy=multi-user.target\n",
            quote(agent),
            self.name
        );
        write(&self.watcher_file(), &text)?;
        systemctl(&["enable", &self.watcher()])?;
        let _ = systemctl(&["reset-failed", &self.watcher()]);
        systemctl(&["restart", &self.watcher()]).map(drop)
    }

    /// Removes the watcher unit. Its process exits by itself.
    pub(crate) fn remove_watcher(&self) -> Result<(), Error> {
        if self.watcher_file().exists() {
            systemctl(&["disable", "--no-reload", &self.watcher()])?;
            remove(&self.watcher_file())?;
            systemctl(&["daemon-reload"])?;
        }
        Ok(())
    }

    pub(crate) fn watcher(&self) -> String {
        format!("{}-takeover.service", self.name.replace('@', "-"))
    }

    fn watcher_file(&self) -> PathBuf {
        self.root.join("etc/systemd/system").join(self.watcher())
    }

    fn service(&self) -> String {
        format!("{}.service", self.name)
    }

    fn drop_in(&self, top: &str, name: &str) -> PathBuf {
        let service = self.service();
        self.root
            .join(format!("{top}/systemd/system/{service}.d/{name}"))
    }
}

/// Finds the last `ExecStart` before our own files in the output of `systemctl cat`, and removes its program.
fn original_arguments(files: &str) -> Option<String> {
    let lines = files.lines().map(str::trim);
    let lines: Vec<_> = lines
        .take_while(|line| *line != HEADER)
        .filter(|line| !line.starts_with(['#', ';']))
        .collect();
    let joined = lines.join("\n").replace("\\\n", " ");

    let mut settings = joined.lines().filter_map(|line| line.split_once('='));
    let (_, command) = settings.rfind(|(key, _)| key.trim() == "ExecStart")?;
    let (program, arguments) = command.trim().split_once(char::is_whitespace)?;
    // Refuse the `ExecStart` prefixes that change the privileges or the arguments of the process.
    let is_plain = !program.starts_with(['@', ':', '+', '!'])
        && arguments.split_whitespace().next() == Some("agent");
    is_plain.then(|| arguments.trim().to_owned())
}

/// Builds the settings that block these addresses. `IPAddressAllow=` takes precedence, so the addresses are also removed from the
/// `allowed` networks.
fn address_filter(allowed: &str, blocked: &BTreeSet<IpAddr>) -> String {
    let mut text = String::new();
    text.extend(blocked.iter().map(|ip| format!("IPAddressDeny={ip}\n")));

    // An old systemd does not print the list. In that case the list is left unchanged.
    let networks: Result<Vec<IpNet>, _> = allowed.split_whitespace().map(str::parse).collect();
    let mut networks = networks.unwrap_or_default();
    if !networks.is_empty() {
        text += "IPAddressAllow=\n";
    }
    while let Some(network) = networks.pop() {
        let mut inside = blocked.range(network.network()..=network.broadcast());
        if inside.next().is_none() {
            text += &format!("IPAddressAllow={network}\n");
        } else if let Ok(halves) = network.subnets(network.prefix_len() + 1) {
            networks.extend(halves);
        }
    }
    text
}

/// Quotes a word for a command line in a unit file (`man systemd.service`).
fn quote(word: &str) -> String {
    let word = word.replace('\\', "\\\\").replace('"', "\\\"");
    let word = word
        .replace('\n', "\\n")
        .replace('%', "%%")
        .replace('$', "$$");
    format!("\"{word}\"")
}

/// Whether a unit runs, or is about to start, as during a boot.
fn is_wanted(unit: &str) -> Result<bool, Error> {
    let has_job = !matches!(property(unit, "Job")?.as_str(), "" | "0");
    Ok(has_job
        || !matches!(
            property(unit, "ActiveState")?.as_str(),
            "inactive" | "failed"
        ))
}

fn property(unit: &str, name: &str) -> Result<String, Error> {
    let line = systemctl(&["show", "-p", name, "--", unit])?;
    let (_, value) = line.trim().split_once('=').unwrap_or_default();
    Ok(value.to_owned())
}

fn systemctl(arguments: &[&str]) -> Result<String, Error> {
    let failed = format!("'systemctl {}' failed", arguments.join(" "));
    let output = Command::new("systemctl").args(arguments).output();
    let output = output.map_err(Error::because(&failed))?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(Error::because(&failed)(why.trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn write(path: &Path, text: &str) -> Result<(), Error> {
    let write = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        write_atomic(&RealDisk, path, format!("{HEADER}\n{text}").as_bytes())?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o644))
    };
    write().map_err(Error::because(&format!("Cannot write {}", path.display())))
}

fn remove(path: &Path) -> Result<(), Error> {
    let sync = |()| fs::File::open(path.parent().unwrap_or(path))?.sync_all();
    match fs::remove_file(path).and_then(sync) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(Error::because(&format!("Cannot remove {}", path.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consul_arguments_are_read_from_the_last_exec_start_ignoring_the_takeover_drop_in() {
        let files = format!(
            "[Service]\nExecStart=/a agent -old\n# override.conf\nExecStart=\r\n\
             ExecStart = /b agent \\\r\n# comment\n  -node=%H $FLAGS\nExecStartPost=/c\n{HEADER}\nExecStart=/d agent\n"
        );
        assert_eq!(
            original_arguments(&files).unwrap(),
            "agent  -node=%H $FLAGS"
        );
    }

    #[test]
    fn exec_start_with_a_shell_or_wrapper_is_refused() {
        for command in ["/bin/sh -c 'consul agent'", "/start.sh", "+/a agent", ""] {
            assert_eq!(original_arguments(&format!("ExecStart={command}")), None);
        }
    }

    #[test]
    fn blocked_addresses_are_removed_from_the_allowed_networks() {
        let blocked = BTreeSet::from([IpAddr::from([10, 0, 0, 2])]);
        for unchanged in ["", "[unprintable]"] {
            assert_eq!(
                address_filter(unchanged, &blocked),
                "IPAddressDeny=10.0.0.2\n"
            );
        }
        assert_eq!(
            address_filter("10.0.0.0/30 ::/0", &blocked),
            "IPAddressDeny=10.0.0.2\nIPAddressAllow=\nIPAddressAllow=::/0\n\
             IPAddressAllow=10.0.0.3/32\nIPAddressAllow=10.0.0.0/31\n"
        );
    }

    #[test]
    fn quoting_prevents_systemd_from_expanding_a_word() {
        assert_eq!(quote(r#"a "%H" $b\"#), r#""a \"%%H\" $$b\\""#);
    }
}
