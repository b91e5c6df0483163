//! Shell completion, as in Consul: the shell runs this binary with `COMP_LINE` set, and `-autocomplete-install` configures the
//! shells to do so. `agent completion` prints a script for manual installation.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::{Arg, Command};

use super::{CommandResult, Failure, Io, Place, flags};

mod script;

pub(super) use script::{Shell, run};

/// Prints the completions of a command line.
pub(super) fn answer(tree: &Command, line: &str, io: &mut Io<'_>) -> CommandResult {
    for word in complete(tree, line) {
        writeln!(io.out, "{word}")?;
    }
    Ok(0)
}

/// The completions of the last word of a line.
fn complete(tree: &Command, line: &str) -> Vec<String> {
    let (before, prefix) = line.rsplit_once(char::is_whitespace).unwrap_or(("", line));

    let mut place = Place::root(tree);
    for word in before.split_whitespace().skip(1) {
        let Some(child) = place.child(word) else {
            break;
        };
        place = child;
    }

    let mut found: Vec<_> = if prefix.starts_with('-') {
        let names = flags::listed(place.definition()).filter_map(Arg::get_long);
        names.map(|name| format!("-{name}")).collect()
    } else {
        let commands = place.listed();
        commands
            .map(|command| command.get_name().to_owned())
            .collect()
    };
    found.retain(|word| word.starts_with(prefix));
    found.sort();
    found
}

/// A startup file of a shell, and the lines that enable completion in it.
#[derive(Debug, PartialEq, Eq)]
struct Hook {
    file: PathBuf,
    lines: Vec<String>,
}

/// The hooks for the user's shells. A shell counts as used if its startup file exists.
fn hooks(home: &Path, program: &Path, exists: &dyn Fn(&Path) -> bool) -> Vec<Hook> {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let program = program.display();
    let mut hooks = Vec::new();
    let bash = [".bashrc", ".bash_profile", ".bash_login", ".profile"];
    if let Some(file) = bash
        .map(|file| home.join(file))
        .into_iter()
        .find(|f| exists(f))
    {
        let lines = vec![format!("complete -C {program} {name}")];
        hooks.push(Hook { file, lines });
    }
    let zsh = home.join(".zshrc");
    if exists(&zsh) {
        let lines = vec![
            "autoload -U +X bashcompinit && bashcompinit".to_owned(),
            format!("complete -o nospace -C {program} {name}"),
        ];
        hooks.push(Hook { file: zsh, lines });
    }
    let fish = home.join(".config/fish");
    if exists(&fish) {
        let ask = format!("env COMP_LINE=(commandline --cut-at-cursor | string collect) {program}");
        let lines = vec![format!(
            "complete --command {name} --no-files --arguments \"({ask})\""
        )];
        let file = fish.join("completions").join(format!("{name}.fish"));
        hooks.push(Hook { file, lines });
    }
    hooks
}

/// Adds the hooks to the shells' startup files.
pub(super) fn install(io: &mut Io<'_>) -> CommandResult {
    for hook in &installed_shells(io)? {
        let shown = hook.file.display();
        let changed = add(hook).map_err(Failure::because(&shown.to_string()))?;
        if changed {
            writeln!(io.out, "installed in {shown}")?
        } else {
            writeln!(io.out, "already installed in {shown}")?
        }
    }
    Ok(0)
}

/// Removes the hooks from the shells' startup files.
pub(super) fn uninstall(io: &mut Io<'_>) -> CommandResult {
    for hook in &installed_shells(io)? {
        let shown = hook.file.display();
        let changed = remove(hook).map_err(Failure::because(&shown.to_string()))?;
        if changed {
            writeln!(io.out, "removed from {shown}")?
        } else {
            writeln!(io.out, "not installed in {shown}")?
        }
    }
    Ok(0)
}

/// The hooks for the current user and this binary.
///
/// # Errors
/// When no shell is found.
fn installed_shells(io: &Io<'_>) -> Result<Vec<Hook>, Failure> {
    let failed = "cannot determine the path of this binary";
    let program = std::env::current_exe().map_err(Failure::because(failed))?;
    let home = (io.env)("HOME").filter(|home| !home.is_empty());
    let Some(home) = home else {
        return Err(Failure::Message("HOME is not set".into()));
    };
    let hooks = hooks(Path::new(&home), &program, &|path| path.exists());
    if hooks.is_empty() {
        let text = "Did not find any shells to install";
        return Err(Failure::Message(text.into()));
    }
    Ok(hooks)
}

/// Reads a startup file; a missing file counts as empty.
fn read(file: &Path) -> std::io::Result<String> {
    match fs::read_to_string(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        result => result,
    }
}

/// Appends the missing lines of a hook to its file. Returns whether the file was changed.
fn add(hook: &Hook) -> std::io::Result<bool> {
    let text = read(&hook.file)?;
    let missing = |ours: &&String| !text.lines().any(|line| line == **ours);
    let missing: Vec<_> = hook.lines.iter().filter(missing).collect();
    if missing.is_empty() {
        return Ok(false);
    }
    if let Some(folder) = hook.file.parent() {
        fs::create_dir_all(folder)?;
    }
    let options = fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(&hook.file);
    let mut file = options?;
    let mut added = String::new();
    if !text.is_empty() && !text.ends_with('\n') {
        added.push('\n');
    }
    for line in missing {
        added.push_str(line);
        added.push('\n');
    }
    file.write_all(added.as_bytes())?;
    Ok(true)
}

/// Deletes the lines of a hook from its file. Returns whether the file was changed.
fn remove(hook: &Hook) -> std::io::Result<bool> {
    let text = read(&hook.file)?;
    let is_ours = |line: &str| hook.lines.iter().any(|ours| ours == line);
    if !text.lines().any(is_ours) {
        return Ok(false);
    }
    let left: Vec<&str> = text.lines().filter(|line| !is_ours(line)).collect();
    if left.is_empty() && hook.file.extension().is_some_and(|e| e == "fish") {
        fs::remove_file(&hook.file)?;
        return Ok(true);
    }
    let mut left = left.join("\n");
    left.push('\n');
    // Write in place instead of renaming a new file, because startup files are often symbolic links.
    fs::write(&hook.file, left)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(line: &str) -> Vec<String> {
        complete(&crate::command::tree("agent"), line)
    }

    #[test]
    fn commands_and_flags_are_completed() {
        assert_eq!(offered("agent mon"), ["monitor"]);
        assert_eq!(
            offered("agent kv "),
            [
                "delete", "export", "get", "history", "import", "put", "undo"
            ]
        );
        assert_eq!(offered("agent kv g"), ["get"]);
        assert_eq!(
            offered("agent operator "),
            ["autopilot", "limit", "raft", "usage"]
        );
        assert_eq!(offered("agent operator raft l"), ["list-peers"]);
        assert_eq!(offered("agent operator usage "), ["instances", "state"]);
        assert_eq!(offered("agent completion "), ["bash", "fish", "zsh"]);
        assert_eq!(offered("agent acl tok"), ["token"]);
        assert_eq!(offered("agent acl token cl"), ["clone"]);
        assert_eq!(offered("agent kv get -recu"), ["-recurse"]);
        assert_eq!(offered("agent kv put -ca-f"), ["-ca-file"]);
        assert_eq!(offered("agent agent -data"), ["-data-dir", "-datacenter"]);
        assert_eq!(offered("agent lock -n"), ["-n", "-name", "-namespace"]);
        assert_eq!(offered("agent zz "), offered("agent "));
        assert!(offered("agent ").len() > 25);
        assert!(offered("agent peer").is_empty());
        assert!(offered("agent acl token list -policy").is_empty());
        assert_eq!(offered("agent kv get some/key "), offered("agent kv get "));
    }

    #[test]
    fn install_and_uninstall_are_idempotent_for_every_shell() {
        let home = tempfile::tempdir().unwrap();
        let exists = |path: &Path| path.exists();
        let program = Path::new("/opt/bin/agent");
        assert_eq!(hooks(home.path(), program, &exists), []);
        let bashrc = home.path().join(".bashrc");
        fs::write(&bashrc, "alias l=ls").unwrap();
        fs::write(home.path().join(".zshrc"), "").unwrap();
        fs::create_dir_all(home.path().join(".config/fish")).unwrap();
        let hooks = hooks(home.path(), program, &exists);
        assert_eq!(hooks.len(), 3);
        for hook in &hooks {
            assert!(add(hook).unwrap(), "{hook:?}");
            assert!(!add(hook).unwrap(), "{hook:?}");
        }
        assert_eq!(
            fs::read_to_string(&bashrc).unwrap(),
            "alias l=ls\ncomplete -C /opt/bin/agent agent\n"
        );
        for hook in &hooks {
            assert!(remove(hook).unwrap(), "{hook:?}");
            assert!(!remove(hook).unwrap(), "{hook:?}");
        }
        assert_eq!(fs::read_to_string(&bashrc).unwrap(), "alias l=ls\n");
        assert!(!hooks[2].file.exists());
    }
}
