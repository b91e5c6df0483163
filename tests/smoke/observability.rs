//! Tests of the chart's alert rules and dashboard: every query is valid, and every metric in a query is exported by the operator
//! or an agent. Also tests the metrics of the leader's tasks.

use std::collections::BTreeSet;

use promql_parser::label::Matcher;
use promql_parser::parser::{self, Expr, MatrixSelector, VectorSelector};
use serde_json::Value;
use tests::{Agent, Cluster, SERVERS, eventually};

const CHART: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../charts/consulcluster-operator/files"
);

fn rules() -> Vec<(String, Value)> {
    let text = std::fs::read_to_string(format!("{CHART}/rules.yaml")).expect("rules");
    let file: Value = serde_yaml::from_str(&text).expect("YAML");
    let groups = file["groups"].as_array().expect("groups");
    let rules = groups
        .iter()
        .flat_map(|group| group["rules"].as_array().expect("rules"));
    rules
        .map(|rule| {
            (
                rule["alert"].as_str().expect("a name").to_owned(),
                rule.clone(),
            )
        })
        .collect()
}

/// All queries, each with the name of its alert, panel or variable. Variables of the dashboard are replaced with `.*`.
fn queries() -> Vec<(String, String)> {
    let mut all: Vec<_> = rules()
        .into_iter()
        .map(|(name, rule)| {
            (
                name,
                rule["expr"].as_str().expect("an expression").to_owned(),
            )
        })
        .collect();

    let text = std::fs::read_to_string(format!("{CHART}/dashboard.json")).expect("a dashboard");
    let dashboard: Value = serde_json::from_str(&text).expect("JSON");
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().expect("targets") {
            let query = target["expr"].as_str().expect("an expression");
            let query = query.replace("$namespace", ".*").replace("$cluster", ".*");
            all.push((panel["title"].to_string(), query));
        }
    }

    for variable in dashboard["templating"]["list"]
        .as_array()
        .expect("variables")
    {
        let query = variable["query"].as_str().expect("a query");
        if let Some(inner) = query.strip_prefix("label_values(") {
            let (selector, _) = inner.rsplit_once(',').expect("a label");
            let selector = selector.replace("$namespace", ".*");
            all.push((variable["name"].to_string(), selector));
        }
    }
    all
}

/// Names of this project's metrics in a query.
fn metrics(query: &str) -> BTreeSet<String> {
    let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words
        .filter(|word| word.starts_with("consul_") || word.starts_with("operator_"))
        .map(str::to_owned)
        .collect()
}

/// Names of the metrics in Prometheus' text format.
fn exported(text: &str) -> BTreeSet<String> {
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split(['{', ' ']).next())
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_query_is_valid_promql() {
    let queries = queries();
    assert!(queries.len() > 30, "{}", queries.len());
    for (source, query) in &queries {
        if let Err(why) = parser::parse(query) {
            panic!("{source}: {query}: {why}");
        }
        assert!(
            !metrics(query).is_empty(),
            "{source} uses no metric of this project: {query}"
        );
    }
    // Check that the parser does reject an invalid query.
    assert!(parser::parse("sum by (x) (rate(operator_steps_total[5m])").is_err());
}

#[test]
fn every_alert_has_a_severity_a_summary_and_a_description() {
    let rules = rules();
    let mut names = BTreeSet::new();
    for (name, rule) in &rules {
        assert!(names.insert(name), "{name} twice");
        let severity = rule["labels"]["severity"].as_str().unwrap_or_default();
        assert!(
            ["warning", "critical"].contains(&severity),
            "{name}: {severity}"
        );
        for text in ["summary", "description"] {
            let text = rule["annotations"][text].as_str().unwrap_or_default();
            assert!(text.len() > 10, "{name}: {text}");
        }
    }
}

/// Collects the matchers on the label `persistentvolumeclaim` in a query.
fn claim_matchers<'a>(query: &'a Expr, found: &mut Vec<&'a Matcher>) {
    match query {
        Expr::Binary(binary) => {
            claim_matchers(&binary.lhs, found);
            claim_matchers(&binary.rhs, found);
        }
        Expr::Paren(inner) => claim_matchers(&inner.expr, found),
        Expr::Call(call) => {
            for argument in &call.args.args {
                claim_matchers(argument, found);
            }
        }
        Expr::VectorSelector(VectorSelector { matchers, .. })
        | Expr::MatrixSelector(MatrixSelector {
            vs: VectorSelector { matchers, .. },
            ..
        }) => {
            let of_claim = |matcher: &&Matcher| matcher.name == "persistentvolumeclaim";
            found.extend(matchers.matchers.iter().filter(of_claim));
        }
        _ => {}
    }
}

#[test]
fn volume_alerts_match_only_the_claims_of_consul_servers() {
    let mut alerts = Vec::new();
    for (name, rule) in rules() {
        let query = rule["expr"].as_str().expect("an expression");
        if !query.contains("kubelet_volume_stats") {
            continue;
        }
        let query = parser::parse(query).expect("valid PromQL");
        let Expr::Binary(join) = &query else {
            panic!("{name} is not limited to clusters: {query}");
        };
        let labels = join
            .modifier
            .as_ref()
            .and_then(|modifier| modifier.matching.as_ref())
            .map(|matching| matching.labels().labels.join(" "));
        assert_eq!(labels.as_deref(), Some("namespace cluster"), "{name}");
        let joined = format!("{} {}", join.op, join.rhs);
        assert_eq!(joined, "and operator_cluster_servers", "{name}");
        let mut matchers = Vec::new();
        claim_matchers(&query, &mut matchers);
        assert!(!matchers.is_empty(), "{name}");
        for matcher in matchers {
            for (claim, expected) in [
                ("data-demo-server-0", true),
                ("data-my-server-1-server-12", true),
                ("data-demo-client-0", false),
                ("old-data-demo-server-0", false),
            ] {
                assert_eq!(matcher.is_match(claim), expected, "{name}: {claim}");
            }
        }
        alerts.push((name, rule["labels"]["severity"].clone()));
    }
    let severities: Vec<_> = alerts.iter().map(|(_, severity)| severity).collect();
    assert_eq!(severities, ["warning", "critical"], "{alerts:?}");
}

#[test]
fn every_metric_in_rules_and_dashboard_is_exported() {
    let mut cluster = Cluster::new();
    let config = cluster.folder().join("telemetry.json");
    std::fs::write(
        &config,
        r#"{"telemetry": {"prometheus_retention_time": "60s"}}"#,
    )
    .expect("written");
    let config = config.display().to_string();
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &config]);
    cluster["A"].wait_for_leader();
    cluster["B"].start(&["-server", "-config-file", &config]);
    cluster["B"].wait_until_up();
    let b = cluster.address("B");
    cluster["A"].cli(&["join", &b]).success();
    cluster.wait_for_voters(&SERVERS[..2]);

    let known: BTreeSet<String> = operator::controller::Metrics::names().into_iter().collect();
    let used: BTreeSet<String> = queries()
        .iter()
        .flat_map(|(_, query)| metrics(query))
        .collect();
    // Some metrics exist only on a follower (contact with the leader), others only on the leader (autopilot).
    eventually("all of them are exported", || {
        let mut exports = known.clone();
        for name in ["A", "B"] {
            let reply = cluster[name].get("/v1/agent/metrics?format=prometheus");
            exports.extend(exported(&reply.text()));
        }
        let missing: Vec<_> = used.difference(&exports).cloned().collect();
        missing
            .is_empty()
            .then_some(())
            .ok_or_else(|| missing.join(", "))
    });

    eventually("joins have Consul's label", || {
        let text = cluster["A"]
            .get("/v1/agent/metrics?format=prometheus")
            .text();
        let is_labelled = text.contains(r#"consul_serf_member_join{network="lan"}"#);
        is_labelled.then_some(()).ok_or(text)
    });
}

/// Names of the samples in the current window of an agent.
fn samples(agent: &Agent) -> BTreeSet<String> {
    let shown = agent.json("/v1/agent/metrics");
    let samples = shown["Samples"].as_array().expect("a list");
    let name = |sample: &Value| sample["Name"].as_str().unwrap_or_default().to_owned();
    samples.iter().map(name).collect()
}

#[test]
fn only_the_leader_exports_metrics_of_the_leaders_tasks() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    cluster["B"].start(&["-server"]);
    cluster["B"].wait_until_up();
    let b = cluster.address("B");
    cluster["A"].cli(&["join", &b]).success();

    // Each metrics window is shown for ten seconds, and only one window contains the start of the leadership.
    let mut seen = BTreeSet::new();
    let wanted =
        ["reconcile", "reconcileMember", "barrier"].map(|name| format!("consul.leader.{name}"));
    eventually("the leader's work is measured", || {
        seen.extend(samples(&cluster["A"]));
        if wanted.iter().all(|name| seen.contains(name)) {
            Ok(())
        } else {
            Err(format!("{seen:?}"))
        }
    });
    cluster.wait_for_voters(&SERVERS[..2]);
    let of_follower = samples(&cluster["B"]);
    let leads = |name: &&String| name.starts_with("consul.leader.");
    assert_eq!(of_follower.iter().find(leads), None);
}
