//! Checks that the tables cover every endpoint and configuration key, and that the compatibility page documents each known
//! difference.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use agent_http::{endpoint_of, endpoints};
use serde_json::Value;

use crate::random;
use crate::table::{Known, Reason, Request, groups, known_everywhere};

fn page(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    fs::read_to_string(folder.join(name)).expect("the page")
}

fn requests() -> Vec<Request> {
    let groups = groups().expect("valid tables");
    assert!(groups.len() > 5, "the tables are found");
    groups
        .into_iter()
        .flat_map(|(_, group)| group.requests)
        .collect()
}

#[test]
fn every_consul_endpoint_has_a_comparison_request() {
    let page = page("reference/compatibility.md");
    let requests = requests();
    let asked: BTreeSet<_> = requests
        .iter()
        .filter_map(|request| {
            let (path, _) = request
                .path
                .split_once('?')
                .unwrap_or((request.path.as_str(), ""));
            endpoint_of(&request.method, path).map(|row| (row.method, row.path))
        })
        .collect();

    let existing = endpoints().map(|row| (row.method, row.path));
    let missing: Vec<_> = existing
        .filter(|endpoint| !asked.contains(endpoint))
        .filter(|(method, path)| !page.contains(&format!("| `{method} {path}` | ours |")))
        .collect();
    assert!(
        missing.is_empty(),
        "tests/compare/requests has no request for {missing:#?}"
    );
}

#[test]
fn every_effective_config_key_appears_in_a_validate_comparison() {
    let files: Vec<Value> = requests()
        .iter()
        .filter(|request| request.method == "VALIDATE")
        .filter_map(|request| serde_json::from_str(&request.body).ok())
        .collect();

    let page = page("reference/configuration-keys.md");
    let rows = page.lines().filter_map(|line| {
        let (key, effect) = line.strip_prefix("| `")?.split_once("` | ")?;
        let is_used = effect.starts_with("used") || effect.starts_with("deprecated");
        is_used.then_some(key)
    });
    // Consul never had these keys, has removed them, or has them only in its Enterprise edition.
    let is_own = |key: &str| {
        matches!(
            key,
            "acl.enable_insecure_jwks"
                | "http_config.allowed_hosts"
                | "join_before_bootstrap"
                | "limits.state_quota"
                | "raft_self_heal"
                | "recursor"
                | "performance.request_threads"
        ) || key.starts_with("audit.")
            || key.starts_with("history.")
            || key.starts_with("quorum_recovery.")
            || key.starts_with("raft_clone.")
            || key.starts_with("raft_set_aside.")
    };

    let missing: Vec<&str> = rows
        .filter(|key| !is_own(key))
        .filter(|key| {
            let pointer = format!("/{}", key.replace('.', "/"));
            files.iter().all(|file| file.pointer(&pointer).is_none())
        })
        .collect();
    assert!(
        missing.is_empty(),
        "tests/compare/requests/config-keys.txt has no value for {missing:#?}"
    );
}

#[test]
fn known_differences_are_on_the_compatibility_page() {
    let page = page("reference/compatibility.md");
    let mut known: Vec<Known> = known_everywhere().expect("a valid table");
    let groups = groups().expect("valid tables").into_iter();
    let groups = groups
        .map(|(_, group)| group)
        .chain(random::GROUPS.map(|(_, draw)| draw(1)));
    for group in groups {
        known.extend(group.known);
        let of_requests = group.requests.into_iter().flat_map(|request| request.known);
        known.extend(of_requests);
    }

    let words = known.iter().filter_map(|known| match &known.reason {
        Reason::Page(words) => Some(words.as_str()),
        Reason::Since(_) => None,
    });
    let missing: Vec<&str> = words
        .chain(crate::answer::IGNORED)
        .filter(|words| !page.contains(words))
        .collect();
    assert!(missing.is_empty(), "not on the page: {missing:#?}");
}
