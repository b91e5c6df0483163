//! Checks the dependencies between crates against the groups of `docs/internals/architecture.md`.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::ROOT;

/// The highest group that the operator may use.
const OPERATOR_GROUP_MAX: &str = "agent/host/";

/// A package of the workspace. Directories are relative to the root, and end with a slash.
struct Crate {
    directory: String,
    /// The directories of the workspace's crates that it uses outside of its tests.
    uses: Vec<String>,
    /// Whether `cargo test` compiles its library with the unit tests.
    runs_tests: bool,
}

fn page() -> String {
    fs::read_to_string(Path::new(ROOT).join("docs/internals/architecture.md")).expect("the page")
}

/// The directories in the table of groups, from the top down.
fn groups(page: &str) -> Vec<&str> {
    let rows = page.lines().skip_while(|line| !line.starts_with("| group"));
    rows.take_while(|line| line.starts_with('|'))
        .filter_map(|line| line.split('`').nth(1))
        .collect()
}

/// The crates of the agent and the operator.
fn crates() -> Vec<Crate> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .current_dir(ROOT)
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{output:?}");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("JSON");

    let root = metadata["workspace_root"].as_str().expect("a path");
    let relative = |path: &Value| {
        let path = Path::new(path.as_str()?).strip_prefix(root).ok()?;
        Some(format!("{}/", path.display()))
    };
    let packages = metadata["packages"].as_array().expect("a list").iter();
    packages
        .map(|package| {
            let manifest = relative(&package["manifest_path"]).expect("a member");
            let dependencies = package["dependencies"].as_array().expect("a list").iter();
            let mut targets = package["targets"].as_array().expect("a list").iter();
            Crate {
                runs_tests: targets
                    .any(|target| target["kind"][0] == "lib" && target["test"] == true),
                directory: manifest.trim_end_matches("Cargo.toml/").to_owned(),
                uses: dependencies
                    .filter(|dependency| dependency["kind"] != "dev")
                    .filter_map(|dependency| relative(&dependency["path"]))
                    .collect(),
            }
        })
        .filter(|package| !package.directory.starts_with("tests/"))
        .collect()
}

/// Whether the crate in the directory `user` may depend on the one in `used`.
fn may_use(groups: &[&str], user: &str, used: &str) -> bool {
    let depth = |directory: &str| groups.iter().position(|group| directory.starts_with(group));
    let top = match user {
        "agent/" => Some(0),
        _ if user.starts_with("agent/testing/") => return true,
        _ if user.starts_with("operator/") && used.starts_with("operator/") => return true,
        _ if user.starts_with("operator/") => depth(OPERATOR_GROUP_MAX),
        _ => depth(user),
    };
    let is_node_in_cli =
        user == "agent/cli/" && (used.starts_with("agent/api/") || used.starts_with("agent/node/"));
    !is_node_in_cli && top.zip(depth(used)).is_some_and(|(top, used)| top <= used)
}

#[test]
fn a_group_uses_only_the_groups_below_it() {
    let page = page();
    let groups = groups(&page);
    let crates = crates();
    assert!(crates.iter().any(|package| !package.uses.is_empty()));
    for Crate {
        directory, uses, ..
    } in &crates
    {
        for used in uses {
            assert!(
                may_use(&groups, directory, used),
                "{directory} may not use {used}: see the groups in docs/internals/architecture.md"
            );
        }
    }
}

#[test]
fn upward_dependencies_and_crates_without_a_group_are_refused() {
    let page = page();
    let groups = groups(&page);
    for (user, used) in [
        ("agent/data/state/", "agent/cluster/raft/"),
        ("agent/base/env/", "agent/client/"),
        ("agent/cli/", "agent/node/"),
        ("agent/cli/", "operator/api/"),
        ("agent/node/", "agent/testing/"),
        ("agent/new/", "agent/base/env/"),
        ("operator/plan/", "agent/node/"),
    ] {
        assert!(!may_use(&groups, user, used), "{user} uses {used}");
    }
}

#[test]
fn every_crate_says_what_it_may_use_and_is_in_the_manual() {
    let page = page();
    for Crate { directory, .. } in crates() {
        let source = fs::read_to_string(Path::new(ROOT).join(&directory).join("src/lib.rs"));
        let says_it = source.expect("a library").contains("//! May use ");
        assert!(says_it, "{directory}src/lib.rs lacks \"May use ...\"");

        if let Some(name) = directory.strip_prefix("agent/") {
            let name = name.trim_end_matches('/');
            let is_listed = name.is_empty() || page.contains(&format!("| `{name}` |"));
            assert!(is_listed, "architecture.md has no row for `{name}`");
        }
    }
}

#[test]
fn a_crate_whose_unit_tests_are_turned_off_has_none() {
    for Crate { directory, .. } in crates().iter().filter(|package| !package.runs_tests) {
        let search = Command::new("grep")
            .args(["-rlE", r"#\[(cfg\(test\)|(tokio::)?test\b)"])
            .arg(Path::new(ROOT).join(directory).join("src"))
            .output()
            .expect("grep runs");
        assert_eq!(
            search.status.code(),
            Some(1),
            "remove `test = false` from {directory}Cargo.toml: {search:?}"
        );
    }
}
