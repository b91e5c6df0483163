//! Names that a release has published must not be removed, because programs depend on them. The list is
//! `tests/releases/names.txt`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tests::{binary, released_agent, source_path};

const LIST: &str = "tests/releases/names.txt";

/// Kinds of names that appear only in the code, each with its source directory. The name must be a string literal there.
const LITERALS: [(&str, &str); 3] = [
    ("agent-metric", "agent"),
    ("operator-metric", "operator"),
    ("reason", "operator"),
];

/// The sources of `agent::client`, with the module that it re-exports as a whole.
const CLIENT: [&str; 2] = ["agent/client/src", "agent/types/src/archive.rs"];

/// The module from which `agent::client` re-exports single functions.
const PEM: &str = "agent/types/src/pem.rs";

/// Lines of the list: a kind, and a name.
type Names = BTreeSet<String>;

/// The names of all kinds not in [`LITERALS`], from the binaries in `programs` and from files that `make lint` keeps current.
fn published(programs: &Path, read: impl Fn(&str) -> String) -> Names {
    let mut names = Names::new();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let plugin = folder.path().join("kubectl-consulcluster");
    symlink(programs.join("operator"), &plugin).expect("a new link");
    for program in [programs.join("agent"), programs.join("operator"), plugin] {
        add_command(&mut names, &program, &[]);
    }

    for (key, effect) in rows(&read("docs/reference/configuration-keys.md")) {
        if effect.starts_with("used") || effect.starts_with("deprecated") {
            names.insert(format!("key {key}"));
        }
    }
    for (route, status) in rows(&read("docs/reference/compatibility.md")) {
        if route.contains(" /v1/") && status != "missing" {
            names.insert(format!("route {route}"));
        }
    }

    let yaml = |path: &str| serde_yaml::from_str::<Value>(&read(path)).expect("YAML");
    let crds = yaml("crds/kustomization.yaml");
    for file in crds["resources"].as_array().expect("a list") {
        let spec = &yaml(&format!("crds/{}", file.as_str().expect("a name")))["spec"];
        let kind = spec["names"]["kind"].as_str().expect("a name");
        let schema = &spec["versions"][0]["schema"]["openAPIV3Schema"];
        add_paths(&mut names, &format!("field {kind}"), schema, properties);
    }
    let values = yaml("charts/consulcluster-operator/values.yaml");
    add_paths(&mut names, "value ", &values, |value| value);

    let client = CLIENT.map(&read).concat();
    names.extend(signatures(&client));
    names.extend(signatures(&read(PEM)).filter(|signature| is_reexported(signature, &client)));
    names
}

/// Whether the code of the client has a `pub use` for this function of [`PEM`].
fn is_reexported(signature: &str, client: &str) -> bool {
    let exports = client.split("pub use agent_types::pem::").skip(1);
    exports
        .filter_map(|rest| rest.split(';').next())
        .flat_map(|list| list.split(['{', ',', '}']))
        .any(|name| signature.starts_with(&format!("client fn {}(", name.trim())))
}

/// The signatures of all public functions, each on one line.
fn signatures(code: &str) -> impl Iterator<Item = String> {
    let items = code.split("pub ").skip(1);
    let is_function = |item: &&str| item.split(' ').take(2).any(|word| word == "fn");
    items.filter(is_function).map(|item| {
        let signature = item.split('{').next().expect("a first part");
        let line = signature.split_whitespace().collect::<Vec<_>>().join(" ");
        format!("client {}", line.replace("( ", "(").replace(", )", ")"))
    })
}

/// The first two cells of the rows of all tables whose first cell is code.
fn rows(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.lines().filter_map(|line| {
        let (name, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
        Some((name, rest.split(" |").next()?))
    })
}

/// Adds a command with its flags and sub-commands, from its help.
fn add_command(names: &mut Names, program: &Path, verbs: &[&str]) {
    let output = Command::new(program).args(verbs).arg("--help").output();
    let help = String::from_utf8(output.expect("it runs").stdout).expect("text");
    let file = program.file_name().and_then(|name| name.to_str());
    let command = [&[file.expect("a name")], verbs].concat().join(" ");
    let mut section = "";
    for line in help.lines() {
        let entry = line.trim_start();
        match line.len() - entry.len() {
            0 if entry.ends_with(':') => section = entry,
            // Descriptions are indented further.
            2..=6 if entry.starts_with('-') => {
                let words = entry.split([' ', ',', '=', '[']).filter(|w| !w.is_empty());
                let flags = words.take_while(|word| word.starts_with('-'));
                names.extend(flags.map(|flag| format!("flag {command} {flag}")));
            }
            2..=6 if section == "Commands:" && !entry.starts_with("help ") => {
                let name = entry.split("  ").next().expect("a first part");
                if names.insert(format!("command {command} {name}")) {
                    let verbs = [verbs, &name.split(' ').collect::<Vec<_>>()].concat();
                    add_command(names, program, &verbs);
                }
            }
            _ => {}
        }
    }
}

/// The fields of an object, or of the elements of a list.
fn properties(schema: &Value) -> &Value {
    &schema.get("items").unwrap_or(schema)["properties"]
}

/// Adds the paths of all members below `value`.
fn add_paths(names: &mut Names, path: &str, value: &Value, members: fn(&Value) -> &Value) {
    for (name, member) in members(value).as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        add_paths(names, &path, member, members);
        names.insert(path);
    }
}

/// All code below a directory, without tests.
fn code(path: &Path) -> String {
    if path
        .file_stem()
        .is_some_and(|name| name == "tests" || name == "ui")
    {
        return String::new();
    }
    let Ok(entries) = fs::read_dir(path) else {
        let text = fs::read_to_string(path).unwrap_or_default();
        let code = text.split("#[cfg(test)]\nmod tests {").next();
        return code.expect("a first part").to_owned();
    };
    entries
        .map(|entry| code(&entry.expect("an entry").path()))
        .collect()
}

fn read_source(path: &str) -> String {
    fs::read_to_string(source_path(path)).expect("a file of the repository")
}

#[test]
fn no_released_name_is_removed() {
    let agent = binary("agent");
    let read = |path: &str| code(&source_path(path));
    let today = published(agent.parent().expect("a directory"), read);
    let sources = LITERALS.map(|(kind, directory)| (kind, read(directory)));
    let exists = |line: &str| {
        let (kind, name) = line.split_once(' ').expect("a kind and a name");
        match sources.iter().find(|(literal, _)| *literal == kind) {
            Some((_, code)) => code.contains(&format!("\"{name}\"")),
            None => today.contains(line),
        }
    };

    let list = read_source(LIST);
    let released = list.lines().filter(|line| !line.starts_with('#'));
    let mut gone = Vec::new();
    // The help of a sub-command omits flags that only other commands of its group use. The sub-command must still accept them.
    let mut unlisted: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for line in released.filter(|line| !exists(line)) {
        // The help omits commands that are not supported.
        if let Some(command) = line.strip_prefix("command agent ") {
            let words = ["help"].into_iter().chain(command.split(' '));
            tests::run("agent", &words.collect::<Vec<_>>()).success();
            continue;
        }
        match line
            .strip_prefix("flag agent ")
            .and_then(|rest| rest.rsplit_once(' '))
        {
            Some((command, flag))
                if command.starts_with("acl ") || command.starts_with("peering ") =>
            {
                unlisted
                    .entry(command)
                    .or_default()
                    .push(format!("{flag}=false"));
            }
            _ => gone.push(line),
        }
    }

    for (command, flags) in unlisted {
        let words = command
            .split(' ')
            .chain(flags.iter().map(String::as_str))
            .chain(["-last"]);
        let said = tests::run("agent", &words.collect::<Vec<_>>()).failure();
        assert!(said.contains("not defined: -last\n"), "{command}: {said}");
    }
    assert!(gone.is_empty(), "released names must stay: {gone:#?}");
}

#[test]
#[ignore = "changes the source tree: for releases"]
fn make_the_names_of_a_release_permanent() {
    let version = std::env::var("NAMES_OF").expect("NAMES_OF has the version of a release");
    let commits = read_source("tests/releases/commits");
    let mut commits = commits.lines().filter_map(|line| line.split_once(' '));
    let (_, commit) = commits.find(|(of, _)| *of == version).expect("a release");
    let read = |path: &str| {
        // Read all lines of a file or directory at that commit.
        let mut git = Command::new("git");
        let grep = git.args(["grep", "-h", "", commit, "--", &format!(":/{path}")]);
        let output = grep.output();
        String::from_utf8(output.expect("git runs").stdout).expect("text")
    };
    let agent = released_agent(&version);
    let mut names = published(agent.parent().expect("a directory"), read);
    // The comment at the top sorts first.
    names.extend(read_source(LIST).lines().map(str::to_owned));
    let text: String = names.into_iter().map(|line| line + "\n").collect();
    fs::write(source_path(LIST), text).expect("a writable file");
}
