//! Hints about what to do next with a local cluster. Their commands work from the current directory.

use std::path::Path;

use agent_types::colour::{Palette, Tone};
use agent_types::diagnosis::quote;

use super::locate;
use operator_local::{Local, address};
use operator_plan::agent_config::web_interface;

/// One line of advice.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Hint {
    label: String,
    tone: Tone,
    text: String,
}

impl Hint {
    /// A hint with something to copy: a command, an address or a path.
    pub(super) fn command(label: &str, text: String) -> Self {
        Hint {
            label: label.to_owned(),
            tone: Tone::Command,
            text,
        }
    }

    /// Formats the hint as one line, without a trailing newline.
    pub(super) fn paint(&self, palette: Palette) -> String {
        format!("{}: {}", self.label, palette.paint(self.tone, &self.text))
    }
}

/// Hints for inspecting a steady cluster.
pub(super) fn for_cluster(local: &Local) -> Vec<Hint> {
    let first = local.desired().server_slots.first();
    let first = first.map_or("", |slot| &slot.address);
    let mut hints = Vec::new();
    if let Some(path) = web_interface(&local.cluster().spec) {
        let url = format!("http://{first}:8500{path}");
        hints.push(Hint::command("web interface", url));
    }

    let mut members = format!("{} members", shell_path(local.program()));
    if first != address::BASE.to_string() {
        members.push_str(&format!(" -http-addr={first}:8500"));
    }
    hints.push(Hint::command("list the members", members));
    let status = format!("{} local status {}", own_command(), selector(local));
    hints.push(Hint::command("list the processes", status));
    hints
}

/// Hints for an operator that stays in the foreground and watches `file`.
pub(super) fn for_foreground(local: &Local, leader: &str, file: Option<&Path>) -> Vec<Hint> {
    let mut hints = Vec::new();
    if let Some(pid) = local.pid(leader) {
        let label = "kill the leader, from another terminal";
        hints.push(Hint::command(label, format!("kill -9 {pid}")));
    }
    if let Some(file) = file {
        let label = "change the cluster by editing";
        hints.push(Hint::command(label, display_path(file)));
    }
    hints.push(Hint {
        label: "here".to_owned(),
        tone: Tone::Normal,
        text: "Ctrl-C stops the agents and keeps their data".to_owned(),
    });
    hints
}

/// The hint that shows how to stop agents that keep running after the operator exits.
pub(super) fn down(local: &Local) -> Hint {
    let command = format!("{} local down {}", own_command(), selector(local));
    Hint::command("stop the agents", command)
}

/// The hint that shows how to start a stopped cluster.
pub(super) fn resume(local: &Local) -> Hint {
    Hint::command("start it", resume_command(local))
}

/// The command that runs the operator until the cluster is ready.
pub(super) fn resume_command(local: &Local) -> String {
    let dir = shell_path(local.cluster_dir().path());
    format!("{} local up --resume --detach --dir {dir}", own_command())
}

/// The arguments that select this cluster.
fn selector(local: &Local) -> String {
    let dir = local.cluster_dir().path();
    let name = &local.desired().name;
    let is_default =
        std::env::current_dir().is_ok_and(|cwd| cwd.join(locate::path(name, None)) == dir);
    if is_default {
        name.clone()
    } else {
        format!("--dir {}", shell_path(dir))
    }
}

/// The path of the operator binary, quoted for a shell.
pub(super) fn own_command() -> String {
    std::env::current_exe().map_or_else(|_| "operator".to_owned(), |path| shell_path(&path))
}

/// Quotes a path for a shell. A file in the working directory gets `./`, so that the shell does not search `PATH` for it.
pub(super) fn shell_path(path: &Path) -> String {
    let mut text = display_path(path);
    if path.is_absolute() && !text.contains('/') {
        text.insert_str(0, "./");
    }
    quote(&text).into_owned()
}

/// The path relative to the working directory, if possible.
pub(super) fn display_path(path: &Path) -> String {
    let cwd = std::env::current_dir().ok();
    let below = cwd.and_then(|cwd| path.strip_prefix(cwd).ok());
    let below = below.filter(|below| !below.as_os_str().is_empty());
    below.unwrap_or(path).display().to_string()
}
