//! Errors give the position of the invalid value, and never quote a secret.

use super::*;

fn refusal(files: &[SourceFile], flags: &FlagSettings) -> String {
    error(load(files, flags, &machine()))
}

#[test]
fn error_for_an_invalid_value_names_the_file_that_sets_it() {
    let files = [
        file("a.hcl", "data_dir = \"/d\"\nports { http = 80 }"),
        file("b.json", r#"{"ports": {"http": 70000}}"#),
        file("c.hcl", "node_name = \"c\""),
    ];
    let wanted = "ports.http cannot be 70000. Must be between 1 and 65535";
    let mut flags = FlagSettings::default();
    assert_eq!(refusal(&files, &flags), format!("b.json:1:20: {wanted}"));
    // A flag overrides the file's value, so the error has no file position.
    flags.layer.ports.http = Some(Number(70000));
    assert_eq!(refusal(&files, &flags), wanted);
    flags.hcl = vec!["ports { http = 70000 }".into()];
    assert_eq!(
        refusal(&files, &flags),
        format!("-hcl (number 1):1:16: {wanted}")
    );
}

#[test]
fn invalid_value_of_a_deprecated_key_is_reported_with_its_position() {
    for (text, wanted) in [
        (
            "key_file = \"k\"",
            "a.hcl:2:12: tls.internal_rpc: key_file set, but no cert_file provided",
        ),
        (
            "acl_down_policy = \"x\"",
            "a.hcl:2:19: acl.down_policy cannot be \"x\"",
        ),
    ] {
        let text = format!("data_dir = \"/d\"\n{text}");
        let found = error(load_text("a.hcl", &text));
        assert!(found.starts_with(wanted), "{found}");
    }
}

#[test]
fn errors_never_quote_secrets() {
    const SECRET: &str = "7e1ab0e5-2ed7-4d10-b2b6-d9cbb0a2ab31";
    for text in [
        format!("acl {{ tokens {{ agent = {SECRET} }} }}"),
        format!("acl {{ tokens {{ agent = a{SECRET} }} }}"),
        format!("acl {{ tokens = \"{SECRET}\" }}"),
        format!("acl {{ tokens {{ agent = \"{SECRET} \" }} }}"),
        format!("encrypt = \"{SECRET}\""),
        format!("encrypt = {{ key = \"{SECRET}\" }}"),
        format!("service {{ name = \"a\" token = [\"{SECRET}\"] }}"),
        format!("service {{ name = \"a\" check {{ ttl = \"1s\" token {{ x = \"{SECRET}\" }} }} }}"),
    ] {
        let found = error(load_text("a.hcl", &format!("data_dir = \"/d\"\n{text}")));
        assert!(!found.contains(SECRET), "{text}: {found}");
        assert!(found.starts_with("a.hcl:2:"), "{text}: {found}");
    }
}

#[test]
fn unknown_key_is_refused_unless_it_is_null() {
    for template in [
        r#""newer": VALUE"#,
        r#""ports": {"newer": VALUE}"#,
        r#""watches": [{"type": "nodes", "handler": "true", "newer": VALUE}]"#,
        r#""service": {"name": "a", "newer": VALUE}"#,
        r#""service": {"name": "a", "connect": {"sidecar_service": {"newer": VALUE}}}"#,
        r#""check": {"name": "a", "ttl": "1m", "newer": VALUE}"#,
        r#""config_entries": {"newer": VALUE}"#,
        r#""config_entries": {"bootstrap": [{"kind": "mesh", "newer": VALUE}]}"#,
    ] {
        let load = |value| load_with(&format!(", {}", template.replace("VALUE", value)));
        assert!(load("null").is_ok(), "{template}: {:?}", load("null"));
        assert!(error(load("false")).contains("newer"), "{template}");
    }

    assert!(load_with(r#", "ports": null, "node_meta": null"#).is_ok());
    assert!(!error(load_with(r#", "wrong": 1, "newer": null"#)).contains("newer"));
}
