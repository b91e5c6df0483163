//! Compares the reference pages for metrics, endpoints and filters with the agent.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use agent_filter::schema::{self, Schema};
use serde_json::{Value, json};
use tests::{Cluster, eventually};

use crate::ROOT;

fn read(page: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join("docs").join(page)).expect("a page")
}

/// The cells of all table rows.
fn rows(page: &str) -> impl Iterator<Item = Vec<&str>> {
    let rows = page.lines().filter_map(|line| line.strip_prefix("| "));
    rows.map(|row| row.trim_end_matches(" |").split(" | ").collect())
}

/// The texts between backticks.
fn code(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// The Rust code below a directory, without tests and white space.
fn source(directory: &Path) -> String {
    let entries = fs::read_dir(directory).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let paths = paths.filter(|path| {
        path.file_stem()
            .is_some_and(|name| name != "tests" && name != "ui")
    });
    let text = |path: &Path| {
        let text = fs::read_to_string(path).unwrap_or_default();
        let code = text.split("\nmod tests {").next().unwrap_or_default();
        code.split_whitespace().collect::<String>()
    };
    paths
        .map(|path| {
            if path.is_dir() {
                source(&path)
            } else {
                text(&path)
            }
        })
        .collect()
}

/// Names of the documented metrics, without `consul.`.
fn documented_metrics(page: &str) -> BTreeSet<&str> {
    let names = rows(page).flat_map(|row| code(row[0]));
    let names = names.filter_map(|name| name.strip_prefix("consul."));
    names.collect()
}

/// A development server that has registered itself.
fn server(arguments: &[&str]) -> Cluster {
    let mut cluster = Cluster::new();
    cluster["A"].start(&[&["-dev"], arguments].concat());
    cluster["A"].wait_until_up();
    eventually("the node is passing", || {
        let checks = get(&cluster, "/v1/health/state/passing");
        checks.contains("serfHealth").then_some(()).ok_or(checks)
    });
    cluster
}

fn get(cluster: &Cluster, path: &str) -> String {
    let reply = cluster["A"].http().request("GET", path, b"");
    String::from_utf8_lossy(&reply.expect("a response").body).into_owned()
}

#[test]
fn every_exported_metric_is_documented() {
    let page = read("reference/metrics.md");
    let documented: BTreeSet<String> = documented_metrics(&page)
        .iter()
        .map(|name| format!("consul_{}", name.replace(['.', '-'], "_")))
        .collect();
    let cluster = server(&["-hcl", "telemetry { prometheus_retention_time = \"1m\" }"]);
    for lookup in [
        "catalog/service",
        "catalog/connect",
        "health/service",
        "health/connect",
        "health/ingress",
    ] {
        get(&cluster, &format!("/v1/{lookup}/web?tag=v1"));
    }
    let text = get(&cluster, "/v1/agent/metrics?format=prometheus");
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let exported: Vec<&str> = types.filter_map(|line| line.split(' ').next()).collect();
    assert!(exported.contains(&"consul_raft_term"), "{text}");
    let mut missing = exported;
    missing.retain(|name| !documented.contains(*name));
    assert!(
        missing.is_empty(),
        "docs/reference/metrics.md lacks {missing:?}"
    );
}

/// Covers the metrics that appear only after a rare event.
#[test]
fn documented_metrics_match_the_source() {
    let page = read("reference/metrics.md");
    let documented = documented_metrics(&page);
    let source = source(&Path::new(ROOT).join("agent")).replace("metrics().", "metrics.");
    let recorded = [
        "count",
        "add",
        "counter",
        "gauge",
        "sample",
        "timer",
        "recent_timer",
    ]
    .map(|method| {
        let call = format!("metrics.{method}(\"");
        let after = source.split(&call).skip(1);
        let names = after.filter_map(|rest| rest.split('"').next());
        names.collect::<Vec<_>>()
    });
    let mut missing = recorded.concat();
    assert!(missing.contains(&"client.rpc.exceeded"), "{missing:?}");
    missing.retain(|name| !documented.contains(name));
    assert!(
        missing.is_empty(),
        "docs/reference/metrics.md lacks {missing:?}"
    );

    for name in documented {
        // The agent appends these suffixes to the lookup counters at run time.
        let family = name.strip_suffix(".query");
        let literal = family.or(name.strip_suffix(".query-tags")).unwrap_or(name);
        assert!(
            source.contains(&format!("\"{literal}\"")),
            "docs/reference/metrics.md has consul.{name}, which the agent does not record"
        );
    }
}

/// A test of `tests/clients` keeps the compatibility page equal to the agent's routes.
#[test]
fn every_endpoint_that_consul_lacks_is_documented() {
    let compatibility = read("reference/compatibility.md");
    let page = read("reference/endpoints.md");
    let ours = rows(&compatibility).filter(|row| row.get(1) == Some(&"ours"));
    let ours = ours.flat_map(|row| code(row[0]));
    let ours: BTreeSet<&str> = ours.filter(|name| name.contains(" /")).collect();
    let (index, _) = page.split_once("\n## ").expect("sections");
    let documented: BTreeSet<&str> = rows(index).flat_map(|row| code(row[0])).collect();
    assert!(ours.contains("GET /v1/agent/ready"), "{ours:?}");
    assert_eq!(
        documented, ours,
        "the first table of docs/reference/endpoints.md"
    );
}

#[test]
fn documented_filter_fields_match_the_schemas() {
    let page = read("reference/filters.md");
    for (entry, schema) in [
        ("node", schema::NODE),
        ("service", schema::NODE_SERVICE),
        ("check", schema::CHECK),
        ("instance with health", schema::SERVICE_HEALTH),
        ("catalog instance", schema::SERVICE_NODE),
        ("local service", schema::AGENT_SERVICE),
        ("node with services", schema::NODE_INFO),
        ("member", schema::MEMBER),
    ] {
        let Schema::Object(fields) = schema else {
            panic!("{entry} has no fields");
        };
        let fields: BTreeSet<&str> = fields.iter().map(|(name, _)| *name).collect();
        let row = rows(&page).find(|row| row[0] == entry).expect(entry);
        let documented: BTreeSet<&str> = code(row[2]).collect();
        assert_eq!(documented, fields, "docs/reference/filters.md: {entry}");
    }
}

#[test]
fn filter_examples_select_what_the_page_says() {
    let cluster = server(&[]);
    for instance in [
        json!({"Name": "web", "ID": "web-1", "Port": 8080, "Tags": ["v1"], "Meta": {"env": "prod"}}),
        json!({"Name": "web", "ID": "web-2", "Port": 9090, "Tags": ["v2", "canary"]}),
    ] {
        let http = cluster["A"].http();
        let body = instance.to_string();
        let reply = http.request("PUT", "/v1/agent/service/register", body.as_bytes());
        assert_eq!(reply.expect("a response").status, 200);
    }
    let select = |filter: &str| {
        let encoded: String = url::form_urlencoded::byte_serialize(filter.as_bytes()).collect();
        let text = get(
            &cluster,
            &format!("/v1/health/service/web?filter={encoded}"),
        );
        let found: Vec<Value> = serde_json::from_str(&text).expect(&text);
        let ids = found
            .iter()
            .filter_map(|instance| instance["Service"]["ID"].as_str());
        ids.collect::<Vec<_>>().join(", ")
    };
    eventually("both instances are in the catalog", || {
        let all = select("");
        (all == "web-1, web-2").then_some(()).ok_or(all)
    });
    let page = read("reference/filters.md");
    let examples = rows(&page).filter(|row| row.len() == 4 && row[3].starts_with("web-"));
    let examples: Vec<Vec<&str>> = examples.collect();
    assert!(examples.len() > 10, "the examples are not found");
    for row in examples {
        assert_eq!(select(row[2].trim_matches('`')), row[3], "{}", row[2]);
    }
}
