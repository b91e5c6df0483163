//! `connect expose`, and the flags of `connect redirect-traffic`. The redirect rules are tested separately, in a network
//! namespace.

use serde_json::{Value, json};

use super::*;

const EXPOSE: &str = "connect expose -ingress-gateway edge -service default/web -port 80";
const ENTRY: &str = r#"{"Kind":"ingress-gateway","Name":"edge","ModifyIndex":7,
    "Listeners":[{"Port":80,"Protocol":"http","Services":[{"Name":"web","MaxConnections":5}]}]}"#;

#[test]
fn expose_creates_the_entry_and_the_intention() {
    let ran = ran(
        EXPOSE,
        &[(404, ""), (404, ""), (200, "true"), (200, "true")],
    );
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
    assert_eq!(ran.sent[2], "PUT /v1/config?cas=0");
    let entry: Value = serde_json::from_str(&ran.bodies[2]).unwrap();
    let listener =
        json!({"Port": 80, "Protocol": "tcp", "Services": [{"Name": "web", "Hosts": []}]});
    assert_eq!(entry["Listeners"], json!([listener]));
    assert_eq!(
        ran.sent[3],
        "PUT /v1/connect/intentions/exact?source=edge&destination=web"
    );
}

#[test]
fn expose_preserves_other_service_settings_and_an_existing_l7_intention() {
    let line = format!("{EXPOSE} -protocol http -host web.example");
    let restricted = r#"{"Permissions":[{"Action":"allow"}]}"#;
    let ran = ran(&line, &[(200, ENTRY), (200, restricted), (200, "true")]);
    assert_eq!((ran.code, ran.sent.len()), (0, 3));
    assert_eq!(ran.sent[2], "PUT /v1/config?cas=7");
    let entry: Value = serde_json::from_str(&ran.bodies[2]).unwrap();
    let service = json!({"Name": "web", "MaxConnections": 5, "Hosts": ["web.example"]});
    assert_eq!(entry["Listeners"][0]["Services"], json!([service]));
    assert!(bad(EXPOSE, &[(200, ENTRY)]).contains("conflicting protocol \"http\""));
    assert!(bad(&line, &[(200, ENTRY), (404, ""), (200, "false")]).contains("please try again"));
}

#[test]
fn expose_changes_nothing_if_an_intention_denies_the_connection() {
    let ran = ran(EXPOSE, &[(404, ""), (200, r#"{"Action":"deny"}"#)]);
    assert!(
        ran.code == 1 && ran.err.contains("intention delete edge web"),
        "{ran:?}"
    );
    assert!(ran.sent.iter().all(|line| line.starts_with("GET")));
}

#[test]
fn redirect_traffic_refuses_incomplete_and_conflicting_flags() {
    for (flags, wanted) in [
        ("-proxy-id web", "-proxy-uid is required"),
        ("-proxy-uid 1", "either -proxy-id or -proxy-inbound-port"),
        (
            "-proxy-uid 1 -proxy-id web -proxy-outbound-port 2",
            "cannot be provided together",
        ),
        (
            "-proxy-uid 1 -proxy-id web -consul-dns-ip ::1",
            "requires -ipv6",
        ),
        ("-exclude-outbound-cidr web", "expected an IP address"),
    ] {
        let error = bad(
            &format!("connect redirect-traffic -netns /no/such {flags}"),
            &[],
        );
        assert!(error.contains(wanted), "{flags}: {error}");
    }
    assert!(bad("connect proxy", &[]).contains("agent connect envoy"));
}
