//! Tests of the stored text, and of entries that other releases have stored.

use super::*;
use crate::model::{Mesh, ServiceDefaults, ServiceSplitter};

fn stored(kind: &str, name: &str, json: Value) -> ConfigEntry {
    ConfigEntry {
        kind: kind.to_owned(),
        name: name.to_owned(),
        json: json.to_string().into(),
        ..ConfigEntry::default()
    }
}

/// Servers compare entries by their text, so these are the texts of 0.7.0.
#[test]
fn stored_text_keeps_its_order_and_its_empty_fields() {
    for (raw, text) in [
        (
            json!({"Meta": {"b": "1", "a": 2}, "Name": "j", "Kind": "jwt-provider", "JSONWebKeySet": {"Local": {"JWKS": "k"}}}),
            r#"{"Kind":"jwt-provider","Name":"j","JSONWebKeySet":{"Local":{"JWKS":"k"}},"Meta":{"b":"1","a":"2"},"ClockSkewSeconds":30}"#,
        ),
        (
            json!({"Kind": "http-route", "Name": "r", "Hostnames": []}),
            r#"{"Kind":"http-route","Name":"r","Parents":null,"Rules":null,"Hostnames":[],"Status":{"Conditions":null}}"#,
        ),
        (
            json!({"Kind": "service-router", "Name": "a", "Routes": [{"Match": {}, "Destination": {"IdleTimeout": -1}}]}),
            r#"{"Kind":"service-router","Name":"a","Routes":[{"Match":{},"Destination":{"IdleTimeout":"-1ns"}}]}"#,
        ),
        (
            json!({"Kind": "service-splitter", "Name": "a", "Splits": [{"Weight": 50}, {"Weight": "50", "Service": "b"}]}),
            r#"{"Kind":"service-splitter","Name":"a","Splits":[{"Weight":50},{"Weight":50.0,"Service":"b"}]}"#,
        ),
    ] {
        assert_eq!(&*read(raw).unwrap().json, text);
    }
}

#[test]
fn response_has_empty_fields_that_are_not_stored() {
    let entry = read(json!({"Kind": "proxy-defaults"})).unwrap();
    let response = json!(entry.response());
    assert_eq!(response.get("Config"), Some(&Value::Null));
    assert_eq!(response["AccessLogs"], json!({}));
    // The response must not change how later entries are stored.
    assert_eq!(
        shown(json!({"Kind": "proxy-defaults"})).get("AccessLogs"),
        None
    );
}

#[test]
fn entry_that_the_rules_would_refuse_still_has_its_fields() {
    let json = json!({"Kind": "service-splitter", "Name": "a", "Splits": [{"Weight": 5, "Service": "b "}]});
    read(json.clone()).unwrap_err();
    let entry = stored("service-splitter", "a", json);
    assert_eq!(
        entry.get::<ServiceSplitter>().unwrap().splits[0].service,
        "b "
    );
}

/// 0.1.0 stored any value as `HTTP.Incoming`.
#[test]
fn value_of_the_wrong_type_is_shown_and_affects_no_other_field() {
    let http = json!({"SanitizeXForwardedClientCert": true, "Incoming": "any"});
    let entry = stored("mesh", "mesh", json!({"Kind": "mesh", "HTTP": http}));
    assert!(
        entry
            .get::<Mesh>()
            .unwrap()
            .http
            .sanitize_x_forwarded_client_cert
    );
    assert_eq!(json!(entry.response())["HTTP"], http);
}

#[test]
fn fields_and_kinds_of_a_later_release_are_kept_and_shown() {
    let json = json!({"Kind": "service-defaults", "Name": "a", "Protocol": "http", "Later": 1});
    let field = stored("service-defaults", "a", json);
    let kind = stored(
        "later",
        "a",
        json!({"Kind": "later", "Name": "a", "Later": 1}),
    );
    let entries = EntrySet::from_iter([field, kind]);
    assert_eq!(
        entries.get::<ServiceDefaults>("a").unwrap().protocol,
        "http"
    );
    let response = json!(entries.row("service-defaults", "a").unwrap().response());
    assert_eq!(response["MeshGateway"], json!({}));
    let shown = entries
        .iter()
        .map(|entry| json!(entry.response())["Later"].take());
    assert_eq!(Vec::from_iter(shown), [1, 1]);
}

#[test]
fn intention_is_not_added_to_an_entry_that_would_lose_a_field() {
    let sources = json!([{"Name": "web", "Action": "allow", "Later": 1}]);
    let json = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources});
    let entry = stored("service-intentions", "db", json);
    let error = put(Some(&entry), &wanted("api", "db", "deny")).unwrap_err();
    assert!(error.to_string().contains("Sources[0].Later"), "{error}");
}
