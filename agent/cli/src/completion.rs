//! Shell completion, as in Consul: the shell runs this program with `COMP_LINE`, and `-autocomplete-install` configures
//! the shells to do so. `agent completion` prints a script for those who install it themselves.
//!
//! Commands and flags are read from the help texts, so that a new one is completed without a change here.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use super::{CommandResult, Failure, Io};

mod script;

pub(super) use script::run;

/// Prints the completions of a command line.
pub(super) fn answer(line: &str, io: &mut Io<'_>) -> CommandResult {
    for word in complete(line, &help) {
        writeln!(io.out, "{word}")?;
    }
    Ok(0)
}

/// The help of a command, as it would be printed.
pub(super) fn help(path: &[&str]) -> String {
    let mut args: Vec<String> = path.iter().map(|&word| word.to_owned()).collect();
    args.push("-help".to_owned());
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let mut io = Io {
        out: &mut out,
        err: &mut err,
        input: &mut std::io::empty(),
        env: &|_| None,
    };
    super::run(&args, &mut io, &super::Binary::WITHOUT_DAEMON);
    String::from_utf8_lossy(&out).into_owned()
}

/// The completions of the last word of a line.
fn complete(line: &str, help: &dyn Fn(&[&str]) -> String) -> Vec<String> {
    let mut words: Vec<&str> = line.split_whitespace().collect();
    let prefix = match line.ends_with(char::is_whitespace) {
        true => "",
        false => words.pop().unwrap_or_default(),
    };
    let text = help(&command_path(words.into_iter().skip(1), help));
    let mut found = match prefix.starts_with('-') {
        true => flags(&text),
        false => commands(&text),
    };
    found.retain(|word| word.starts_with(prefix));
    found.sort();
    found.dedup();
    found
}

/// The first words of a command line, which select the command: `kv get`.
pub(super) fn command_path<'a>(
    words: impl Iterator<Item = &'a str>,
    help: &dyn Fn(&[&str]) -> String,
) -> Vec<&'a str> {
    let mut path = Vec::new();
    for word in words {
        // Sub-commands come before flags; after a flag, a word may be its value.
        if word.starts_with('-') || !commands(&help(&path)).contains(&word.to_owned()) {
            break;
        }
        path.push(word);
    }
    path
}

/// The sub-commands that a help text lists.
pub(super) fn commands(help: &str) -> Vec<String> {
    let listed = help
        .lines()
        .skip_while(|line| *line != "Commands:")
        .skip(1)
        .take_while(|line| line.starts_with("    "));
    let names = listed.filter_map(|line| line.split_whitespace().next());
    names.map(str::to_owned).collect()
}

/// The flags that a help text lists.
fn flags(help: &str) -> Vec<String> {
    let lines = help.lines().filter(|line| line.starts_with("  -"));
    let names = lines.filter_map(|line| {
        let name = line.trim_start().split([' ', ',', '=']).next()?;
        Some(format!("-{}", name.trim_start_matches('-')))
    });
    names.collect()
}

/// A startup file of a shell, and the lines that enable completion in it.
#[derive(Debug, PartialEq, Eq)]
struct Hook {
    file: PathBuf,
    lines: Vec<String>,
}

/// The hooks of the shells in use, which are those whose startup files exist.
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
        match changed {
            true => writeln!(io.out, "installed in {shown}")?,
            false => writeln!(io.out, "already installed in {shown}")?,
        }
    }
    Ok(0)
}

/// Removes the hooks from the shells' startup files.
pub(super) fn uninstall(io: &mut Io<'_>) -> CommandResult {
    for hook in &installed_shells(io)? {
        let shown = hook.file.display();
        let changed = remove(hook).map_err(Failure::because(&shown.to_string()))?;
        match changed {
            true => writeln!(io.out, "removed from {shown}")?,
            false => writeln!(io.out, "not installed in {shown}")?,
        }
    }
    Ok(0)
}

/// The hooks for this user and this program.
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

/// The text of a startup file, which is empty when there is none.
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
    // Written in place, not renamed over: startup files are often symbolic links.
    fs::write(&hook.file, left)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(line: &str) -> Vec<String> {
        complete(line, &help)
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
        assert_eq!(offered("agent kv get some/key "), offered("agent kv get "));
    }

    #[test]
    fn every_shell_in_use_gets_its_lines_once_and_loses_them_again() {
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
