//! The compatibility page: differences from Consul's community edition for every endpoint, command and DNS name.
//!
//! The page is generated from the agent's rows of endpoints, and from the tables here. Tests compare them with the agent: every endpoint has a row, missing ones are
//! refused, and the clients in a row are exactly those that used the endpoint.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use agent_http::{Endpoint, endpoint_of, endpoints};
use tests::{Cluster, run};

use crate::requests::Request;

mod cli;
mod grpc;
mod http;
mod metrics;
mod names;
mod suite;
mod versions;

pub(crate) use names::check as check_names;
pub(crate) use suite::{GO_SUITES, GoSuite};

/// How an endpoint, command or name compares with Consul.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Same,
    /// Supported, with a difference that the note describes.
    Differs,
    /// Exists in Consul only.
    Missing,
    /// Exists in consulcluster only.
    Ours,
}

/// A row for an endpoint.
struct Row {
    method: &'static str,
    path: &'static str,
    status: Status,
    note: &'static str,
    /// Names of the clients that use the endpoint, separated by spaces.
    by: &'static str,
}

/// Names of the tested clients, with their packages and versions.
const CLIENTS: [(&str, &str); 5] = [
    (
        "go",
        "Consul's Go modules `github.com/hashicorp/consul/api/v2` 2.0.0 and `github.com/hashicorp/consul/api` 1.35.0",
    ),
    ("python", "`py-consul` 1.9.0"),
    ("node", "the npm package `consul` 2.0.1"),
    ("prometheus", "the service discovery of Prometheus 3.17.0"),
    ("curl", "the curl examples in Consul's documentation"),
];

/// Compares the requests of a client with the rows that name it.
///
/// # Panics
/// If they differ. The message lists the rows to change.
#[track_caller]
pub(crate) fn check_client(client: &str, requests: &BTreeSet<Request>) {
    let used: BTreeSet<_> = requests
        .iter()
        .filter_map(|(method, path)| endpoint_of(method, path))
        .map(|endpoint| (endpoint.method, endpoint.path))
        .collect();
    let listed: BTreeSet<_> = http::ROWS
        .iter()
        .filter(|row| row.by.split(' ').any(|by| by == client))
        .map(|row| (row.method, row.path))
        .collect();
    let unused: Vec<_> = listed.difference(&used).collect();
    let unlisted: Vec<_> = used.difference(&listed).collect();
    assert!(
        unused.is_empty() && unlisted.is_empty(),
        "tests/clients/compatibility/http.rs: remove {client:?} from {unused:?}, add it to {unlisted:?}"
    );
}

/// Renders the whole compatibility page.
fn page() -> String {
    let mut page = String::from(
        "# Compatibility with Consul, community edition\n\n\
         This page is generated from tables that tests compare with running agents. To change it, see \
         [contributing](../contributing.md#common-changes).\n\n\
         | status | meaning |\n| --- | --- |\n\
         | same | behaves like Consul in all tests |\n\
         | differs | supported, with the difference in the note |\n\
         | missing | exists in Consul only |\n\
         | ours | exists in consulcluster only: [additional endpoints](endpoints.md) |\n\n\
         ## Tested clients\n",
    );
    for (name, what) in CLIENTS {
        let _ = writeln!(page, "- *{name}*: {what}");
    }
    page.push_str("\nDNS is tested with `dig` and `dnsperf`. The Go modules and `py-consul` also pass their own test suites, with \
         [these exceptions](../internals/client-suites.md).\n\n## In general\n");
    for line in http::GENERAL {
        let _ = writeln!(page, "- {line}");
    }
    page.push_str("\n### Details\n");
    for line in http::DETAILS {
        let _ = writeln!(page, "- {line}");
    }
    versions::table(&mut page);
    http_table(&mut page);
    grpc::table(&mut page);
    cli::table(&mut page);
    names::table(&mut page);
    metrics::table(&mut page);
    page
}

/// Lists the agent's endpoints by path, followed by those that only Consul has.
fn http_table(page: &mut String) {
    page.push_str(
        "\n## HTTP API\n\
         Every endpoint also takes `dc`, `token` and `pretty`. Reads take the parameters of consistency modes and, in most cases, of blocking queries.\n\n\
         | endpoint | status | parameters | note |\n| --- | --- | --- | --- |\n",
    );
    let mut add = |row: &Row, params: &[&str]| {
        let Row {
            method, path, note, ..
        } = row;
        let status = label(row.status);
        let params: Vec<_> = params.iter().map(|name| format!("`{name}`")).collect();
        let params = params.join(" ");
        let _ = writeln!(page, "| `{method} {path}` | {status} | {params} | {note} |");
    };

    let mut endpoints: Vec<_> = endpoints().collect();
    endpoints.sort_by_key(|endpoint| endpoint.path);
    for Endpoint {
        method,
        path,
        params,
        ..
    } in endpoints
    {
        let row = http::ROWS
            .iter()
            .find(|row| (row.method, row.path) == (method, path));
        add(
            row.expect("a row in tests/clients/compatibility/http.rs"),
            params,
        );
    }
    for row in http::ROWS
        .iter()
        .filter(|row| row.status == Status::Missing)
    {
        add(row, &[]);
    }
}

fn label(status: Status) -> &'static str {
    match status {
        Status::Same => "same",
        Status::Differs => "differs",
        Status::Missing => "missing",
        Status::Ours => "ours",
    }
}

#[test]
fn the_page_on_compatibility_matches_the_endpoint_and_command_tables() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    for (name, page) in [
        ("reference/compatibility.md", page()),
        ("internals/client-suites.md", suite::page()),
    ] {
        let path = docs.join(name);
        if std::env::var_os("COMPATIBILITY").is_some_and(|wanted| wanted == "write") {
            fs::write(&path, &page).expect("written");
        }
        let committed = fs::read_to_string(&path).unwrap_or_default();
        assert!(
            committed == page,
            "docs/{name} differs from the tables in tests/clients/compatibility: \
             run `COMPATIBILITY=write cargo test --workspace --test clients the_page`"
        );
    }
}

#[test]
fn client_versions_match_the_pinned_ones() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients");
    for (client, file, pin) in [
        ("go", "go/go.mod", "hashicorp/consul/api v"),
        ("python", "python/requirements.txt", "py-consul=="),
        ("node", "node/package.json", "\"consul\": \""),
        // Version 3.17 of Prometheus is v0.317 of its module.
        (
            "prometheus",
            "prometheus/go.mod",
            "prometheus/prometheus v0.3",
        ),
    ] {
        let (_, package) = CLIENTS
            .iter()
            .find(|(name, _)| *name == client)
            .expect("it is in the list");
        let version = package.split(' ').next_back().expect("a version");
        let version = if client == "prometheus" {
            version.strip_prefix("3.").unwrap_or(version)
        } else {
            version
        };
        let pinned = fs::read_to_string(folder.join(file)).expect("it is there");
        assert!(
            pinned.contains(&format!("{pin}{version}")),
            "{client}: {file} pins another version than {package}"
        );
    }

    let modules = fs::read_to_string(folder.join("go/go.mod")).expect("it is there");
    for GoSuite {
        module, version, ..
    } in GO_SUITES
    {
        assert!(
            modules.contains(&format!("{module} v{version}\n")),
            "go/go.mod pins another version of {module} than {version}"
        );
    }
}

#[test]
fn every_consul_endpoint_is_listed_in_the_compatibility_table() {
    let existing: BTreeSet<_> = endpoints()
        .map(|endpoint| (endpoint.method, endpoint.path))
        .collect();
    let rows: BTreeSet<_> = http::ROWS
        .iter()
        .filter(|row| row.status != Status::Missing)
        .map(|row| (row.method, row.path))
        .collect();
    let without: Vec<_> = existing.difference(&rows).collect();
    let unknown: Vec<_> = rows.difference(&existing).collect();
    assert!(
        without.is_empty() && unknown.is_empty(),
        "tests/clients/compatibility/http.rs: no row for {without:?}; no endpoint for {unknown:?}"
    );

    assert_eq!(
        http::ROWS
            .iter()
            .map(|row| (row.method, row.path))
            .collect::<BTreeSet<_>>()
            .len(),
        http::ROWS.len(),
        "an endpoint has two rows"
    );

    for row in http::ROWS {
        let has_note = row.status == Status::Same || !row.note.is_empty();
        assert!(has_note, "{} {}: the note is missing", row.method, row.path);
        let is_used = row.status != Status::Same || !row.by.is_empty() || !row.note.is_empty();
        assert!(is_used, "{} {}: no client uses it", row.method, row.path);
        for by in row.by.split(' ').filter(|by| !by.is_empty()) {
            assert!(
                CLIENTS.iter().any(|(name, _)| *name == by),
                "unknown client {by}"
            );
        }
    }
}

#[test]
fn endpoints_and_commands_listed_as_missing_are_not_implemented() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-dev"]);
    cluster["A"].wait_until_up();
    for row in http::ROWS {
        if row.status != Status::Missing {
            continue;
        }
        let reply = cluster["A"].http().request(row.method, row.path, b"");
        let status = reply.expect("an answer").status;
        assert!(
            matches!(status, 404 | 405),
            "{} {} answers {status}: it is no longer missing",
            row.method,
            row.path
        );
    }
    for verb in cli::missing() {
        let output = run("agent", &[verb]);
        assert_eq!(output.code, Some(127), "{verb}: {output:?}");
    }
}
