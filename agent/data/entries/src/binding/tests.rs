use serde_json::{Value, json};

use super::*;
use crate::{ConfigEntry, EntrySet, normalize, read};

/// Entries with the order of their creation.
struct Written(EntrySet);

impl Written {
    fn new(entries: impl IntoIterator<Item = Value>) -> Self {
        let web = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
        let entries = entries.into_iter().chain([web]).zip(1..);
        let entries = entries.map(|(entry, create_index)| ConfigEntry {
            create_index,
            ..read(entry).unwrap()
        });
        Self(entries.collect())
    }

    /// `TYPE SECTION: STATUS REASON` of each condition of an entry, and the messages.
    fn status(&self, name: &str) -> (Vec<String>, String) {
        let entry = self.0.iter().find(|entry| entry.name == name).unwrap();
        let shown = add_status(std::slice::from_ref(entry), &self.0);
        let mut fields = shown[0].unparsed().fields().unwrap().clone();
        let all = &normalize::status_of(&mut fields).unwrap().conditions;
        let lines = all.iter().map(|condition| {
            let section = &condition.resource.section_name;
            format!(
                "{} {section}: {} {}",
                condition.r#type, condition.status, condition.reason
            )
        });
        let messages = all.iter().map(|condition| condition.message.as_str());
        (lines.collect(), messages.collect())
    }
}

fn gateway() -> Value {
    json!({"Kind": "api-gateway", "Name": "Edge", "Listeners": [
        {"Name": "web", "Port": 80, "Protocol": "http", "Hostname": "*.example.com"},
        {"Name": "raw", "Port": 81, "Protocol": "tcp"},
        {"Name": "tls", "Port": 443, "Protocol": "http", "TLS": {"Certificates": [{"Name": "gone"}]}},
        {"Name": "twin", "Port": 80, "Protocol": "http"},
    ]})
}

fn http_route(parent: Value, hostnames: &[&str], rule: Value) -> Value {
    json!({"Kind": "http-route", "Name": "r", "Parents": [parent], "Hostnames": hostnames, "Rules": [rule]})
}

#[test]
fn older_of_two_tcp_routes_gets_the_listener_and_the_conflict_is_reported() {
    let route = |name: &str| {
        let parents = json!([{"Name": "edge"}, {"Name": "edge", "SectionName": "raw"}]);
        json!({"Kind": "tcp-route", "Name": name, "Parents": parents, "Services": [{"Name": "db"}]})
    };
    let alone = Written::new([gateway(), route("older")]);
    assert_eq!(
        alone.status("Edge").0[4],
        "Conflicted raw: False NoConflict"
    );
    let written = Written::new([gateway(), route("older"), route("newer")]);
    let expected = [
        "Accepted : False InvalidCertificates",
        "ResolvedRefs web: True ResolvedRefs",
        "Conflicted web: False NoConflict",
        "ResolvedRefs raw: True ResolvedRefs",
        "Conflicted raw: True RouteConflict",
        "ResolvedRefs tls: False InvalidCertificateRef",
        "Conflicted tls: False NoConflict",
        "ResolvedRefs twin: True ResolvedRefs",
        "Conflicted twin: True PortConflict",
    ];
    assert_eq!(written.status("Edge").0, expected);
    let bound = [
        "Accepted : True Accepted",
        "Bound : True Bound",
        "Bound raw: True Bound",
    ];
    assert_eq!(written.status("older").0, bound);
    assert_eq!(written.status("newer").0[1], "Bound : False FailedToBind");
}

#[test]
fn route_is_bound_only_to_a_compatible_listener() {
    let to = |section: &str| json!({"Name": "edge", "SectionName": section});
    for (parent, hostname, reason, message) in [
        (to(""), "a.example.com", "Bound", "successfully"),
        (to("web"), "*", "Bound", "successfully"),
        (to("web"), "badexample.com", "FailedToBind", "Hostnames"),
        (to("raw"), "*", "FailedToBind", "no http listener"),
        (to("tls"), "*", "FailedToBind", "certificate \"gone\""),
        (to("twin"), "*", "FailedToBind", "same port"),
        (json!({"Name": "other"}), "*", "GatewayNotFound", ""),
        (
            json!({"Name": "edge", "Namespace": "x"}),
            "*",
            "GatewayNotFound",
            "",
        ),
    ] {
        let route = http_route(parent, &[hostname], json!({"Services": [{"Name": "web"}]}));
        let (lines, messages) = Written::new([gateway(), route]).status("r");
        assert_eq!(lines.len(), 2);
        assert!(lines[1].ends_with(reason), "{lines:?}");
        assert!(messages.contains(message), "{messages}");
    }
}

#[test]
fn a_route_that_envoy_could_not_serve_is_not_accepted() {
    let web = json!([{"Name": "web"}]);
    let matching = |condition: Value| json!({"Matches": [condition], "Services": web});
    let setting =
        |header: Value| json!({"Filters": {"Headers": [{"Set": header}]}, "Services": web});
    let chain = "InvalidDiscoveryChain";
    let value = "UnsupportedValue";
    for (rule, reason) in [
        (json!({}), "NoUpstreamServicesTargeted"),
        (
            json!({"Services": [{"Name": "db"}, {"Name": "web"}]}),
            chain,
        ),
        (
            json!({"Services": [{"Name": "web", "Partition": "x"}]}),
            chain,
        ),
        (
            matching(json!({"Path": {"Match": "glob", "Value": "/"}})),
            value,
        ),
        (
            matching(json!({"Path": {"Match": "regex", "Value": "("}})),
            value,
        ),
        (
            matching(json!({"Path": {"Match": "exact", "Value": "a"}})),
            value,
        ),
        (
            matching(json!({"Headers": [{"Name": "a", "Value": "b"}]})),
            value,
        ),
        (matching(json!({"Query": [{"Match": "present"}]})), value),
        (setting(json!({"Host": "a"})), value),
        (setting(json!({"a b": "a"})), value),
        (setting(json!({"a": "100%"})), value),
    ] {
        let route = http_route(json!({"Name": "edge"}), &[], rule.clone());
        let (lines, _) = Written::new([gateway(), route]).status("r");
        let accepted = format!("Accepted : False {reason}");
        assert_eq!(lines, [&accepted, "Bound : False FailedToBind"], "{rule}");
    }
}

#[test]
fn hostname_intersection_is_the_narrower_of_the_listener_and_route_names() {
    for (listener, route, expected) in [
        ("", &[][..], &["*"][..]),
        ("", &["A.b:80", "a.b"], &["a.b"]),
        ("*.b", &[], &["*.b"]),
        ("*.b", &["a.b", "*.c.b", "b", "ab"], &["*.c.b", "a.b"]),
        ("a.b", &["*.b", "c.b"], &["a.b"]),
        ("a.*.b", &[], &[]),
    ] {
        let route: Vec<String> = route.iter().map(ToString::to_string).collect();
        let found = hostnames::intersection(listener, &route);
        assert_eq!(found, expected, "{listener} {route:?}");
    }
}
