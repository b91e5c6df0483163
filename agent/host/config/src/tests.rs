use super::layer::Number;
use agent_types::document;

use super::testing::{file, load_text, machine};
use super::*;
use proptest::prelude::*;

mod errors;
mod keys;
mod services;
mod sources;

/// Loads a valid configuration with additional JSON keys.
pub(super) fn load_with(more: &str) -> Result<Loaded, Error> {
    load_text("a.json", &format!(r#"{{"data_dir": "/d"{more}}}"#))
}

fn error(result: Result<Loaded, Error>) -> String {
    result.expect_err("should be refused").to_string()
}

#[test]
fn defaults_match_consul_except_where_documented() {
    let Loaded { config, warnings } = load_with("").expect("valid");
    assert_eq!(warnings, Vec::<String>::new());
    assert_eq!(config.node_name, "host");
    assert!(!config.server && config.leave_on_terminate && !config.skip_leave_on_interrupt);
    assert_eq!(config.bootstrap, Bootstrap::Never);
    assert_eq!(config.gossip_bind().to_string(), "0.0.0.0:8301");
    assert_eq!(config.rpc_advertise().to_string(), "10.0.0.1:8300");
    assert_eq!(
        config.http,
        [HttpAddress::Tcp("127.0.0.1:8500".parse().expect("valid"))]
    );
    assert_eq!(config.reconnect_timeout, Duration::from_secs(72 * 3600));
    assert_eq!(config.raft.trailing_logs, 10240);
    assert!(!config.raft.trailing_logs_set);
    assert_eq!(config.raft_multiplier, 5);
    assert_eq!(config.domain, "consul.");
    let server = load_with(r#", "server": true"#).expect("valid").config;
    assert!(!server.leave_on_terminate && server.skip_leave_on_interrupt);
}

#[test]
fn same_content_in_json_and_hcl_gives_the_same_configuration() {
    let json = r#"{
        "server": true, "bootstrap_expect": 3, "data_dir": "/var/lib/consul",
        "retry_join": ["10.0.0.2", "10.0.0.3:8301"], "node_meta": {"rack": "r 1", "Zone": "z"},
        "ports": {"http": -1, "server": 9300}, "performance": {"raft_multiplier": 1},
        "autopilot": {"min_quorum": 3, "last_contact_threshold": "1m30s"},
        "Raft_Trailing_Logs": 5, "log_level": "err"
    }"#;
    let hcl = r#"
        # comments of
        // all /* three */
        /* kinds */
        server = true
        bootstrap_expect = 3
        "data_dir" = "/var/lib/consul"
        retry_join = [
          "10.0.0.2",
          "10.0.0.3:8301", # trailing comma
        ]
        node_meta { "rack" = "r 1", Zone = "z" }
        ports = { http = -1 server = 9300 }
        performance { raft_multiplier = 1 }
        autopilot {
          min_quorum = 3
          last_contact_threshold = "1m30s"
        }
        raft_trailing_logs = 5
        log_level = "err"
    "#;
    let json = load_text("a.json", json).expect("valid JSON");
    let hcl = load_text("a.hcl", hcl).expect("valid HCL");
    assert_eq!(json, hcl);
    assert_eq!(json.config.http, []);
    assert_eq!(json.config.node_meta["Zone"], "z");
    assert!(json.config.raft.trailing_logs_set);
}

#[test]
fn hcl_string_forms_are_parsed() {
    let text = "node_name = <<-X\n    a\n      b\n    X\n";
    let root = document::parse(text).expect("valid");
    let document::Value::Object(entries) = root.value else {
        panic!("an object");
    };
    assert_eq!(
        entries[0].node.value,
        document::Value::String("a\n  b\n".into())
    );
    let root =
        document::parse("a \"b\" \"c\" { d = \"\\u00e9\\n${x \\\"y\\\"}\" }").expect("valid");
    assert_eq!(
        format!("{:?}", root.value)
            .matches("String(\"é\\n${x \\\"y\\\"}\")")
            .count(),
        1
    );
    assert_eq!(
        document::parse("").expect("empty").value,
        document::Value::Object(Vec::new())
    );
    let loaded = load_text("a.hcl", r#" { "data_dir": "/d" } "#).expect("JSON in an HCL file");
    assert_eq!(loaded.config.data_dir, PathBuf::from("/d"));
}

#[test]
fn later_sources_replace_scalars_and_append_lists() {
    let files = [
        file(
            "a.json",
            r#"{"data_dir": "/a", "node_name": "a", "retry_join": ["1.1.1.1"], "ports": {"http": 1}}"#,
        ),
        file(
            "b.hcl",
            "node_name = \"b\"\nretry_join = \"2.2.2.2, 2.2.2.3\"\nports { serf_lan = 2 }\nnode_meta { a = \"1\" }",
        ),
        file("empty.hcl", ""),
    ];
    let mut flags = FlagSettings::default();
    flags.layer.node_name = Some("flag".into());
    flags.layer.retry_join = vec!["3.3.3.3".into()];
    flags.layer.ports.http = Some(Number(7));
    flags.hcl = vec!["node_name = \"fragment\"".into()];
    let config = load(&files, &flags, &machine()).expect("valid").config;
    assert_eq!(config.node_name, "fragment");
    assert_eq!(
        config.retry_join,
        ["1.1.1.1", "2.2.2.2", "2.2.2.3", "3.3.3.3"]
    );
    assert_eq!((config.ports.http, config.ports.serf_lan), (Some(7), 2));
    assert_eq!(config.node_meta.len(), 1);
}

#[test]
fn syntax_errors_are_reported_with_line_and_column() {
    for (name, text, wanted) in [
        (
            "a.json",
            "{\n  \"server\": tru\n}",
            "a.json:2:13: expected a value, found 't'",
        ),
        (
            "a.json",
            "{\"server\": true,}",
            "a.json:1:17: trailing comma before '}': remove it",
        ),
        (
            "a.json",
            "{\"retry_join\": [\"a\", ]}",
            "a.json:1:22: trailing comma before ']': remove it",
        ),
        (
            "a.json",
            "// Server\n{}",
            "a.json:1:1: JSON has no comments: remove this one",
        ),
        (
            "a.json",
            "{“server”: true}",
            "a.json:1:2: expected a string in double quotes, found '“': use straight double quotes",
        ),
        (
            "a.json",
            "{\"server\": true",
            "a.json:1:16: expected ',' or '}', but the file ends here",
        ),
        (
            "a.json",
            "[]",
            "a.json:1:1: expected an object in braces, found '['",
        ),
        (
            "a.json",
            "{}x",
            "a.json:1:3: expected the end of the file, found 'x'",
        ),
        (
            "a.hcl",
            "server true",
            "a.hcl:1:12: expected '=' or '{', but the file ends here",
        ),
        (
            "a.hcl",
            "server = yes",
            "a.hcl:1:10: expected a value: a boolean is true or false, and text needs quotes",
        ),
        (
            "a.hcl",
            "```hcl\nserver = true\n```",
            "a.hcl:1:1: expected a key, found a Markdown code fence: remove it",
        ),
        (
            "a.hcl",
            "node_name = a",
            "a.hcl:1:13: expected a value: text needs quotes",
        ),
        (
            "a.hcl",
            "node_name = 'a'",
            "a.hcl:1:13: expected a value, found '\\'': use straight double quotes",
        ),
        (
            "a.hcl",
            "\n\nports {\n  http = 1\n",
            "a.hcl:5:1: expected a key or '}', but the file ends here",
        ),
        (
            "a.hcl",
            "a = \"b\n\"",
            "a.hcl:1:5: this string has no closing quote",
        ),
        (
            "a.hcl",
            "a = \"\\q\"",
            "a.hcl:1:6: invalid escape in a string: write a literal backslash as two",
        ),
        (
            "a.hcl",
            "a = 10_000",
            "a.hcl:1:5: not a number: text needs quotes",
        ),
        (
            "a.hcl",
            "a = 01",
            "a.hcl:1:5: not a number: text needs quotes",
        ),
        ("a.hcl", "/* a", "a.hcl:1:1: this comment is not closed"),
        (
            "a.json",
            "{\"servr\": true}",
            "a.json:1:2: invalid config key servr; did you mean server?",
        ),
        (
            "a.hcl",
            "ports {\n  htp = 1\n}",
            "a.hcl:2:3: invalid config key ports.htp; did you mean ports.http?",
        ),
        (
            "a.json",
            "{\"dev\": true}",
            "a.json:1:2: invalid config key dev",
        ),
        (
            "a.json",
            "{\"server\": \"yes\"}",
            "a.json:1:12: server: expected a boolean, found a string",
        ),
        (
            "a.json",
            "{\"server\": \"true\"}",
            "a.json:1:12: server: expected a boolean, found a string: remove the quotes",
        ),
        (
            "a.json",
            "{\"ports\": {\"http\": \"80\"}}",
            "a.json:1:20: ports.http: expected a whole number, found a string: remove the quotes",
        ),
        (
            "a.json",
            "{\"ports\": {\"http\": 80.5}}",
            "a.json:1:20: ports.http: expected a whole number, found a number",
        ),
        (
            "a.hcl",
            "retry_interval = 30",
            "a.hcl:1:18: retry_interval: expected a duration in quotes, like \"30s\", found a number",
        ),
        (
            "a.hcl",
            "retry_interval = \"30\"",
            "a.hcl:1:18: retry_interval: time: missing unit in duration \"30\": units are h, m, s, ms, us and ns",
        ),
        (
            "a.hcl",
            "ports = 3",
            "a.hcl:1:9: ports: expected an object, found a number",
        ),
        (
            "a.hcl",
            "retry_join = [1]",
            "a.hcl:1:15: retry_join: expected a string, found a number: add quotes",
        ),
        (
            "a.hcl",
            "server = true\nServer = false",
            "a.hcl:2:1: Server is set twice, first on line 1",
        ),
        (
            "a.hcl",
            "acl_token = \"a\"\nACL_token = \"b\"",
            "a.hcl:2:1: ACL_token is set twice, first on line 1",
        ),
    ] {
        assert_eq!(error(load_text(name, text)), wanted, "{text}");
    }
}

#[test]
fn invalid_settings_are_refused_with_consul_messages() {
    for (more, wanted) in [
        (
            r#", "bootstrap": true"#,
            "'bootstrap = true' requires 'server = true'",
        ),
        (
            r#", "bootstrap_expect": 3"#,
            "'bootstrap_expect > 0' requires 'server = true'",
        ),
        (
            r#", "server": true, "bootstrap": true, "bootstrap_expect": 3"#,
            "'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive",
        ),
        (
            r#", "bootstrap_expect": -1"#,
            "bootstrap_expect cannot be -1. Must be greater than or equal to zero",
        ),
        (
            r#", "performance": {"raft_multiplier": 11}"#,
            "performance.raft_multiplier cannot be 11. Must be between 1 and 10",
        ),
        (
            r#", "bind_addr": "nowhere""#,
            "bind_addr must be an ip address, not \"nowhere\"",
        ),
        (
            r#", "advertise_addr": "0.0.0.0""#,
            "advertise_addr: Advertise address cannot be 0.0.0.0, :: or [::]",
        ),
        (r#", "node_name": " ""#, "node_name cannot be empty"),
        (
            r#", "node_name": "a\u200bb""#,
            "node_name \"a\\u{200b}b\" cannot contain characters that are not printable, or be longer than 512 bytes",
        ),
        (r#", "datacenter": """#, "datacenter cannot be empty"),
        (r#", "node_id": "x""#, "node_id must be a UUID, not \"x\""),
        (
            r#", "quorum_recovery": {"raft_id": "7"}"#,
            "quorum_recovery.cluster_id must be a UUID, not \"\"",
        ),
        (
            r#", "quorum_recovery": {"cluster_id": "00000000-0000-0000-0000-000000000001", "raft_id": "x"}"#,
            "quorum_recovery.raft_id must be a number in quotes, not \"x\"",
        ),
        (
            r#", "quorum_recovery": {"cluster_id": "00000000-0000-0000-0000-000000000001", "raft_id": "7", "last_log_term": 1}"#,
            "quorum_recovery.last_log_index cannot be 0. Must be at least 1",
        ),
        (
            r#", "raft_set_aside": {"token": "t"}"#,
            "raft_set_aside.node_name cannot be empty",
        ),
        (
            r#", "raft_set_aside": {"node_name": "a", "token": "a/b"}"#,
            "raft_set_aside.token must be 1 to 64 characters from A-Z a-z 0-9 . _ -, not \"a/b\"",
        ),
        (
            r#", "log_level": "loud""#,
            "log_level: Invalid log level: loud. Valid log levels are: [TRACE DEBUG INFO WARN ERROR]",
        ),
        (
            r#", "ports": {"server": 0}"#,
            "ports.server cannot be 0. Must be between 1 and 65535",
        ),
        (
            r#", "ports": {"http": 70000}"#,
            "ports.http cannot be 70000. Must be between 1 and 65535",
        ),
        (
            r#", "node_meta": {"a b": "c"}"#,
            "Couldn't load metadata pair (\"a b\", \"c\"): Key contains invalid characters",
        ),
        (
            r#", "encrypt": "abc""#,
            "encrypt: a gossip key is 16, 24 or 32 bytes in base64, and this is not base64: 'agent keygen' prints a key",
        ),
        (
            r#", "encrypt": "YWJj""#,
            "encrypt: a gossip key is 16, 24 or 32 bytes in base64, and this is 3 bytes long: 'agent keygen' prints a key",
        ),
    ] {
        let error = load_with(more).expect_err("should be refused");
        assert_eq!(error.message(), wanted, "{more}");
    }
    assert!(error(load_text("a.json", "")).starts_with("data_dir cannot be empty: set -data-dir"));
    let mut many = machine();
    many.private_ipv4.push("10.0.0.2".parse().expect("valid"));
    let files = [file("a.json", r#"{"data_dir": "/d"}"#)];
    assert_eq!(
        error(load(&files, &FlagSettings::default(), &many)),
        "Multiple private IPv4 addresses found. Please configure one with 'bind' and/or 'advertise'."
    );
}

#[test]
fn an_ipv6_only_machine_advertises_its_ipv6_address() {
    let advertised = |ips: &[&str], public: &[&str], bind: &str| {
        let public = public.iter().map(|ip| ip.parse().expect("valid"));
        let machine = Machine {
            private_ipv4: Vec::new(),
            public_ipv6: public.collect(),
            network: machine::network(ips),
            ..machine()
        };
        let text = format!(r#"{{"data_dir": "/d", "bind_addr": "{bind}"}}"#);
        let files = [file("a.json", &text)];
        match load(&files, &FlagSettings::default(), &machine) {
            Ok(loaded) => loaded.config.advertise_addr.to_string(),
            Err(error) => error.to_string(),
        }
    };
    for bind in ["0.0.0.0", "::"] {
        let both = ["fd00::5/64", "2001:db8::5/64"];
        assert_eq!(advertised(&both, &["2001:db8::5"], bind), "2001:db8::5");
        let private = ["127.0.0.1/8", "fd00::5/64", "fe80::5/64"];
        assert_eq!(advertised(&private, &[], bind), "fd00::5");
        let several = advertised(&["fd00::5/64", "fd01::5/64"], &[], bind);
        let wanted = "Multiple private IPv6 addresses found.";
        assert!(several.starts_with(wanted), "{several}");
    }
    // With a public IPv4 address, the user must choose what to advertise; the agent does not fall back to IPv6.
    let undecided = advertised(&["192.0.2.1/24"], &["2001:db8::5"], "0.0.0.0");
    assert!(
        undecided.starts_with("No private IPv4 address found."),
        "{undecided}"
    );
}

#[test]
fn risky_and_ineffective_settings_cause_warnings() {
    let warnings = |more| load_with(more).expect("valid").warnings;
    assert_eq!(
        warnings(r#", "server": true, "bootstrap": true"#),
        ["bootstrap = true: do not enable unless necessary"]
    );
    assert_eq!(
        warnings(r#", "server": true, "bootstrap_expect": 3"#),
        ["bootstrap_expect > 0: expecting 3 servers"]
    );
    assert_eq!(
        warnings(r#", "server": true, "bootstrap_expect": 1"#).len(),
        2
    );
    assert_eq!(
        warnings(r#", "server": true, "bootstrap_expect": 2"#).len(),
        2
    );
    assert_eq!(
        warnings(r#", "ui_config": {"metrics_provider": "prometheus"}"#),
        [
            "a.json:1:34: ui_config.metrics_provider has no effect here: the web interface shows no metrics: link a dashboard with ui_config.dashboard_url_templates"
        ]
    );
    assert_eq!(warnings(r#", "domain": "example""#).len(), 0);
    assert_eq!(warnings(r#", "raft_snapshot_interval": "5s""#).len(), 1);
    assert_eq!(warnings(r#", "node_name": "a_b""#).len(), 1);
    let single = load_with(r#", "server": true, "bootstrap_expect": 1"#).expect("valid");
    assert_eq!(single.config.bootstrap, Bootstrap::Alone);
}

#[test]
fn dev_mode_is_a_single_server_on_loopback() {
    let mut flags = FlagSettings::default();
    flags.layer.dev = Some(true);
    let Loaded { config, warnings } = load(&[], &flags, &machine()).expect("valid");
    assert!(config.server && config.data_dir_is_temporary && warnings.is_empty());
    assert!(config.ui_config.enabled);
    assert_eq!(config.bootstrap, Bootstrap::Alone);
    assert_eq!(config.rpc_bind().to_string(), "127.0.0.1:8300");
    assert_eq!(
        (config.log.level, config.raft_multiplier),
        (tracing::Level::DEBUG, 1)
    );
    flags.layer.ui_config.dir = Some("/srv/ui".into());
    let own = load(&[], &flags, &machine()).expect("valid").config;
    assert_eq!(own.ui_config.dir, Some("/srv/ui".into()));
    flags.layer.bootstrap_expect = Some(Number(3));
    assert_eq!(
        error(load(&[], &flags, &machine())),
        "'bootstrap_expect > 0' not allowed in dev mode"
    );
}

#[test]
fn http_listens_on_the_configured_addresses() {
    let http = |more| {
        let loaded = load_with(more).expect("valid");
        loaded
            .config
            .http
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        http(r#", "client_addr": "127.0.0.1 ::1""#),
        ["127.0.0.1:8500", "[::1]:8500"]
    );
    assert_eq!(
        http(r#", "client_addr": "127.0.0.1, ::1""#),
        ["127.0.0.1:8500", "[::1]:8500"]
    );
    assert_eq!(
        http(r#", "client_addr": "0.0.0.0", "addresses": {"http": "unix:///run/a.sock"}"#),
        ["unix:///run/a.sock"]
    );
    for off in [r#", "ports": {"http": -1}"#, r#", "ports": {"http": 0}"#] {
        assert_eq!(http(off), Vec::<String>::new());
    }
}

#[test]
fn ipv6_addresses_may_have_brackets() {
    let more = r#", "bind_addr": "[::]", "advertise_addr": "[fd00::1]", "client_addr": "[::]""#;
    let config = load_with(more).expect("valid").config;
    assert_eq!(config.gossip_bind().to_string(), "[::]:8301");
    assert_eq!(config.rpc_advertise().to_string(), "[fd00::1]:8300");
    let http = "[::]:8500".parse().expect("valid");
    assert_eq!(config.http, [HttpAddress::Tcp(http)]);
    let loaded = load_with(r#", "recursors": ["[::1]"]"#).expect("valid");
    assert_eq!(loaded.config.dns.recursors[0].to_string(), "[::1]:53");
    let refused = error(load_with(r#", "bind_addr": "[10.0.0.1]""#));
    assert!(refused.contains("must be an ip address"), "{refused}");
}

#[test]
fn config_entries_block_is_case_insensitive() {
    let loaded = load_with(
        r#", "Config_Entries": {"Bootstrap": [{"Kind": "service-defaults", "Name": "a"}]}"#,
    );
    assert_eq!(loaded.expect("valid").config.config_entries.len(), 1);
}

#[test]
fn reload_reports_settings_that_need_a_restart() {
    let old = load_with("").expect("valid").config;
    let new = r#", "log_level": "debug", "node_meta": {"a": "b"}, "ports": {"http": 9}, "raft_trailing_logs": 5"#;
    let new = load_with(new).expect("valid").config;
    let diff = Config::reloadable_diff(&old, &new);
    assert_eq!(diff.live, ["node_meta", "log_level"]);
    assert_eq!(
        diff.restart,
        ["addresses.http", "ports", "raft_trailing_logs"]
    );
    let running = old.reloaded(&new);
    assert_eq!(
        Config::reloadable_diff(&running, &new).live,
        Vec::<&str>::new()
    );
    assert_eq!(running.ports, old.ports);
    assert_eq!(Config::reloadable_diff(&old, &old), Diff::default());
}

#[test]
fn deep_nesting_is_an_error_without_stack_overflow() {
    let deep = "[".repeat(100_000);
    assert!(error(load_text("a.hcl", &format!("a = {deep}"))).contains("nested too deeply"));
    assert!(error(load_text("a.json", &format!("{{\"a\": {deep}"))).contains("nested too deeply"));
    assert!(error(load_text("a.hcl", &"a ".repeat(100_000))).contains("nested too deeply"));
    assert!(error(load_text("a.hcl", &"a {".repeat(100_000))).contains("nested too deeply"));
}

/// Values with the same syntax in JSON and HCL.
fn value() -> impl Strategy<Value = String> {
    let leaf = prop_oneof![
        any::<bool>().prop_map(|b| b.to_string()),
        any::<i32>().prop_map(|n| n.to_string()),
        "[ -!#-\\[\\]-~é]{0,6}".prop_map(|s| format!("\"{s}\"")),
    ];
    leaf.prop_recursive(3, 16, 4, |inner| {
        prop::collection::vec(inner, 0..4).prop_map(|v| format!("[{}]", v.join(", ")))
    })
}

fn without_positions(node: &document::Node) -> String {
    let text = format!("{node:?}");
    text.split("Position {")
        .map(|part| part.split_once('}').map_or(part, |(_, rest)| rest))
        .collect()
}

#[test]
fn numbers_that_are_not_valid_json_are_refused() {
    for number in [
        "0.", "-", "-.5", ".5", "1.e3", "1e", "+1", "01", "0x10", "1e999",
    ] {
        let text = format!("{{\"a\": {number}}}");
        assert!(document::parse_json(&text).is_err(), "{number}");
    }
}

proptest! {
    // A failing input is printed; add it as a case above.
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_input_never_panics(text in "\\PC{0,60}|[\\[\\]{}\"=:,#/*<\\-a-z0-9\\\\\n ]{0,80}") {
        let _ = load_text("a.json", &text);
        let _ = load_text("a.hcl", &text);
    }

    #[test]
    fn json_parser_agrees_with_serde(text in "[\\[\\]{}\",:tfn0-9.eE+\\- ]{0,20}", wrapped in value()) {
        for text in [text, wrapped] {
            let text = format!("{{\"a\":{text}}}");
            let ours = document::parse_json(&text);
            let theirs = serde_json::from_str::<serde_json::Value>(&text);
            prop_assert_eq!(ours.is_ok(), theirs.is_ok(), "{}: {:?} {:?}", text, ours, theirs);
        }
    }

    #[test]
    fn hcl_values_are_parsed_like_json_values(text in value()) {
        let json = document::parse_json(&format!("{{\"a\": {text}}}")).expect("valid JSON");
        let hcl = document::parse(&format!("a = {text}")).expect("valid HCL");
        prop_assert_eq!(without_positions(&json), without_positions(&hcl));
    }
}

#[test]
fn a_key_may_be_repeated_with_the_same_value() {
    let once =
        "data_dir = \"/d\"\nlog_level = \"warn\"\nacl_token = \"a\"\nrecursors = [\"127.0.0.9\"]\n";
    let config = |text: &str| load_text("a.hcl", text).expect("valid").config;
    assert_eq!(config(&once.repeat(2)), config(once));
}

#[test]
fn error_lists_all_unknown_keys_of_a_file() {
    let error = load_text(
        "a.hcl",
        "servr = true\nports { htp = 1 }\nnode_meta { a = \"b\" }",
    );
    let wanted = "a.hcl:1:1: invalid config key servr; did you mean server?\na.hcl:2:9: invalid config key ports.htp; did you mean ports.http?";
    assert_eq!(error.map(drop).unwrap_err().to_string(), wanted);
}

#[test]
fn token_cache_uses_the_shortest_of_the_token_policy_and_role_ttls() {
    for (ttls, seconds) in [
        (r#""token_ttl": "1h""#, 3600),
        (r#""token_ttl": "1h", "policy_ttl": "1s""#, 1),
        (
            r#""token_ttl": "1h", "policy_ttl": "1m", "role_ttl": "2s""#,
            2,
        ),
        (r#""policy_ttl": "1h""#, 30),
    ] {
        let loaded = load_with(&format!(r#", "acl": {{{ttls}}}"#)).expect("valid");
        assert_eq!(loaded.config.acl.token_ttl.as_secs(), seconds, "{ttls}");
    }
}
