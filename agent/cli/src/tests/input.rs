//! Realistic user input in files, arguments and environment variables.

use super::*;

#[test]
fn error_for_an_unknown_flag_points_to_the_help_of_the_subcommand() {
    for (line, command) in [
        ("kv get -zz a", "kv get"),
        ("kv get", "kv get"),
        ("acl token read -zz", "acl token read"),
        ("operator raft list-peers -zz", "operator raft list-peers"),
        ("lock kv", "lock"),
        ("-zz", "agent"),
    ] {
        let hint = format!("\nRun 'agent {command} -help' for its flags.\n");
        let refused = bad(line, &[]);
        assert!(refused.ends_with(&hint), "{line}: {refused}");
    }
}

#[test]
fn newlines_and_terminal_control_codes_in_names_are_escaped() {
    for (line, answer) in [
        ("catalog services", r#"{"a\nb\u001b[2J":["t"]}"#),
        ("catalog services -tags", r#"{"a\nb\u001b[2J":["t"]}"#),
        (
            "catalog nodes",
            r#"[{"Node":"a\nb\u001b[2J","Address":"127.0.0.1"}]"#,
        ),
        ("kv get -keys a", r#"["a\nb\u001b[2J"]"#),
        ("config list -kind mesh", r#"[{"Name":"a\nb\u001b[2J"}]"#),
        ("acl policy list", r#"[{"ID":"p","Name":"a\nb\u001b[2J"}]"#),
        ("acl token read -self", r#"{"Description":"a\nb\u001b[2J"}"#),
        ("intention list", r#"[{"SourceName":"a\nb\u001b[2J"}]"#),
    ] {
        let (out, _) = good(line, &[(200, answer)]);
        assert!(out.contains(r"a\nb\u{1b}[2J"), "{line}: {out}");
        assert!(!out.contains('\u{1b}'), "{line}: {out}");
    }
    let refused = bad("members", &[(500, "one\ntwo\u{1b}[2J")]);
    assert!(refused.ends_with("(one\ntwo\\u{1b}[2J)\n"), "{refused}");
}

#[test]
fn services_of_a_file_are_registered_and_deregistered() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("web.json");
    let text = "\u{feff}{\"service\": {\r\n\"ID\": \"w1\", \"name\": \"web\", \"port\": 80}}\r\n";
    std::fs::write(&file, text).expect("written");
    let file = file.display();
    let registered = ran(&format!("services register {file}"), &[(200, "")]);
    assert_eq!(registered.out, "Registered service: web\n");
    assert_eq!(registered.sent, ["PUT /v1/agent/service/register"]);
    assert_eq!(registered.bodies, [r#"{"id":"w1","name":"web","port":80}"#]);
    let (_, sent) = good(&format!("services deregister {file}"), &[(200, "")]);
    assert_eq!(sent, ["PUT /v1/agent/service/deregister/w1"]);
    let misspelt = text.replace("port", "prot");
    std::fs::write(folder.path().join("web.json"), misspelt).expect("written");
    let refused = bad(&format!("services register {file}"), &[]);
    assert!(refused.starts_with(&format!("{file}:2:")), "{refused}");
    assert!(refused.contains("invalid config key prot"), "{refused}");
}

#[test]
fn config_entry_errors_include_file_line_and_entry() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("web.hcl");
    let refused = |text: &str, answers: &[ScriptedAnswer]| {
        std::fs::write(&file, text).expect("written");
        let refused = bad(&format!("config write {}", file.display()), answers);
        refused.replace(&file.display().to_string(), "FILE")
    };

    let entry = "Kind = \"service-defaults\"\nName = \"web\"\nupstream_config {\n  defaults { protocl = \"http\" }\n}\n";
    let answer =
        "1 error occurred:\n\t* invalid config key \"UpstreamConfig.Defaults.protocl\"\n\n";
    let text = refused(entry, &[(400, answer)]);
    let wanted = "Error writing config entry service-defaults/web from FILE:4:14: Unexpected response code: 400 ";
    assert!(text.starts_with(wanted), "{text}");
    let text = refused(entry, &[(500, "No cluster leader")]);
    assert!(text.contains("service-defaults/web from FILE: "), "{text}");

    let prefix = "Failed to decode config entry input: FILE";
    for (entry, wanted) in [
        ("Kind = \"mesh\"\nx = http\n", ":2:5: expected a value"),
        ("", ": Payload does not contain a kind/Kind key"),
        ("Kind = 1", ":1:1: Payload does not contain"),
        ("Kind = \"a\"\nKind = \"b\"\n", ":2:1: Kind is set twice"),
    ] {
        let text = refused(entry, &[]);
        let wanted = format!("{prefix}{wanted}");
        assert!(text.starts_with(&wanted), "{text}");
    }
}

#[test]
fn kv_import_accepts_an_export_and_a_kv_api_response() {
    let exported = r#"[{"key":"p/a","flags":7,"value":"aGk="},{"key":"p/b","value":""}]"#;
    // PowerShell saves the output of a command in UTF-16.
    let utf16 = format!("\u{feff}{exported}\r\n");
    let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let folder = tempfile::tempdir().expect("a folder");
    for (name, bytes) in [("a.json", PAIRS.as_bytes()), ("b.json", &utf16[..])] {
        let file = folder.path().join(name);
        std::fs::write(&file, bytes).expect("written");
        let line = format!("kv import @{}", file.display());
        let imported = ran(&line, &[(200, "true"), (200, "true")]);
        assert_eq!(imported.out, "Imported: p/a\nImported: p/b\n", "{name}");
        let wanted = ["PUT /v1/kv/p/a?flags=7", "PUT /v1/kv/p/b?flags=0"];
        assert_eq!(imported.sent, wanted, "{name}");
        assert_eq!(imported.bodies, ["hi", ""], "{name}");
        let refused = bad(&line.replace('@', ""), &[]);
        assert!(refused.contains("to read the file, write @"), "{refused}");
    }
    let refused = bad(r#"kv import ["p/a"]"#, &[]);
    assert!(
        refused.contains("expected an object with key, flags and value at line 1"),
        "{refused}"
    );
}

#[test]
fn errors_for_invalid_environment_variables_identify_the_variable() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("token");
    std::fs::write(&file, "AccessorID: a\r\nSecretID: s\r\n").expect("written");
    let file = file.display().to_string();
    for (name, value, wanted) in [
        (
            "CONSUL_NAMESPACE",
            "team",
            "CONSUL_NAMESPACE is not supported",
        ),
        (
            "CONSUL_PARTITION",
            "team",
            "CONSUL_PARTITION is not supported",
        ),
        (
            "CONSUL_CLIENT_CERT",
            "/a.pem",
            "and -client-key or CONSUL_CLIENT_KEY",
        ),
        (
            "CONSUL_CLIENT_KEY",
            "/a.pem",
            "-client-cert or CONSUL_CLIENT_CERT",
        ),
        (
            "CONSUL_CACERT",
            "/no/such",
            "certificates /no/such: No such file",
        ),
        (
            "CONSUL_CAPATH",
            "/no/such",
            "CA directory /no/such: No such file",
        ),
        (
            "CONSUL_HTTP_TOKEN_FILE",
            &file,
            "it must contain only the secret ID",
        ),
    ] {
        let refused = run_with("leave", "", &[(name, value)], &[]);
        assert_eq!((refused.code, refused.sent.len()), (1, 0), "{name}");
        assert!(refused.err.contains(wanted), "{name}: {}", refused.err);
    }
    for (name, value, warning) in [
        ("CONSUL_NAMESPACE", "default", ""),
        ("CONSUL_HTTP_TOKEN", "secret\r", ""),
        (
            "CONSUL_HTTP_SSL",
            "no",
            "CONSUL_HTTP_SSL=no has no effect: expected true or false\n",
        ),
    ] {
        let left = run_with("leave", "", &[(name, value)], &[(200, "")]);
        assert_eq!((left.code, left.err.as_str()), (0, warning), "{name}");
    }
}

#[test]
fn trailing_newline_after_an_id_token_or_key_is_ignored() {
    let id = "a1b2c3d4-0000-4000-8000-000000000001";
    for (line, sent, body) in [
        (
            format!("acl role delete -id={id}\r"),
            format!("DELETE /v1/acl/role/{id}"),
            "",
        ),
        (
            "acl set-agent-token default s\r".to_owned(),
            "PUT /v1/agent/token/default".to_owned(),
            r#"{"Token":"s"}"#,
        ),
        (
            "keyring -use=a=\r".to_owned(),
            "PUT /v1/operator/keyring".to_owned(),
            r#"{"Key":"a="}"#,
        ),
    ] {
        let done = ran(&line, &[(200, "")]);
        assert_eq!(
            (done.sent, done.bodies),
            (vec![sent], vec![body.to_owned()])
        );
    }
}

#[test]
fn login_sets_mode_0600_on_an_existing_token_sink_file() {
    use std::os::unix::fs::PermissionsExt as _;
    let folder = tempfile::tempdir().expect("a folder");
    let bearer = folder.path().join("bearer");
    let sink = folder.path().join("sink");
    std::fs::write(&bearer, "b").expect("written");
    std::fs::write(&sink, "an older secret").expect("written");
    let everybody = std::fs::Permissions::from_mode(0o644);
    std::fs::set_permissions(&sink, everybody).expect("changed");
    let bearer = bearer.display();
    let file = sink.display();
    let line = format!("login -method=m -token-sink-file={file} -bearer-token-file={bearer}");
    good(&line, &[(200, r#"{"SecretID": "s"}"#)]);
    assert_eq!(std::fs::read_to_string(&sink).expect("readable"), "s");
    let mode = std::fs::metadata(&sink)
        .expect("there")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn login_with_renew_refuses_a_browser_login_and_a_sink_that_is_no_regular_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let sink = directory.path().display();
    let line = format!("login -renew -method=m -token-sink-file={sink}");

    let error = bad(&format!("{line} -type=oidc"), &[]);
    assert!(error.contains("Cannot use '-renew'"), "{error}");
    let error = bad(&format!("{line} -bearer-token-file=jwt"), &[]);
    assert!(error.contains("is not a regular file"), "{error}");
}

#[test]
fn login_needs_a_bearer_token() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "\u{feff}\r\n").expect("written");
    let file = file.path().display();
    let line = format!("login -method=m -token-sink-file=/dev/null -bearer-token-file={file}");
    assert_eq!(
        bad(&line, &[]),
        format!("No bearer token found in {file}\n")
    );
    let missing = bad("login -method=m -token-sink-file=/dev/null", &[]);
    assert!(missing.contains("'-bearer-token-file'"), "{missing}");
    // An OIDC login runs in a browser and uses no bearer token.
    let both = bad(&format!("{line} -type=oidc"), &[]);
    assert!(both.contains("Cannot use '-bearer-token-file'"), "{both}");
}

#[test]
fn flags_have_the_same_meaning_as_in_consul() {
    for (line, input, answer, wanted) in [
        (
            "kv get -keys -recurse a",
            "",
            "[]",
            "/v1/kv/a?keys&separator=",
        ),
        (
            "kv import -prefix=/p -",
            r#"[{"key":"k"}]"#,
            "true",
            "/v1/kv/p/k?flags=0",
        ),
        ("catalog nodes -service=", "", "[]", "/v1/catalog/nodes"),
        ("catalog services -node=", "", "{}", "/v1/catalog/services"),
        (
            "config write -cas -",
            r#"{"Kind":"mesh"}"#,
            "true",
            "/v1/config?cas=0",
        ),
        (
            "watch -passingonly false -type=service -service=a",
            "",
            "[]",
            "/v1/health/service/a",
        ),
    ] {
        let ran = run_with(line, input, &[], &[(200, answer)]);
        assert!(
            ran.code == 0 && ran.sent[0].ends_with(wanted),
            "{line}: {ran:?}"
        );
    }
}

#[test]
fn intention_create_with_deny_refuses_a_file_whose_action_is_allow() {
    for (action, wanted) in [("allow", ""), ("deny", "Created: a => b (deny)\n")] {
        let file = format!(r#"{{"sourcename":"a","destinationname":"b","action":"{action}"}}"#);
        let ran = run_with("intention create -deny -file -", &file, &[], &[(200, "{}")]);
        assert_eq!(
            (ran.out.as_str(), ran.sent.is_empty()),
            (wanted, wanted.is_empty())
        );
    }
}

#[test]
fn check_outside_a_service_prevents_the_registration_but_not_the_deregistration() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = r#"service { name = "a" } check { name = "c" service_id = "a" ttl = "1m" }"#;
    std::fs::write(&file, text).unwrap();
    let path = file.path().display();
    let refused = ran(&format!("services register {path}"), &[]);
    assert_eq!((refused.code, refused.sent.len()), (1, 0));
    assert!(
        refused.err.contains("checks outside a service"),
        "{refused:?}"
    );
    good(&format!("services deregister {path}"), &[(200, "")]);
}

#[test]
fn kv_get_keys_uses_an_explicit_separator_even_with_recurse() {
    let ran = ran("kv get -keys -recurse -separator=x a", &[(200, "[]")]);
    assert_eq!(ran.sent, ["GET /v1/kv/a?keys&separator=x"]);
}

#[test]
fn kv_put_stops_reading_at_the_maximum_value_size() {
    let input = "y".repeat(crate::kv::VALUE_BYTES_MAX as usize + 1);
    let ran = run_with("kv put k -", &input, &[], &[]);
    assert!(ran.err.contains("larger than 32 MiB"), "{}", ran.err);
    assert_eq!((ran.code, ran.sent.len()), (1, 0));
}
