//! `agent takeover prepare` accepts a working Consul cluster, and refuses a host on which the swap would fail.

use std::fs;
use std::thread;

use serde_json::{Value, json};
use tests::{Output, SERVERS, binary};

use super::fill;
use crate::run;
use crate::secure::{CLIENT, Management, Secure};

/// Runs `prepare` while keys change, and checks that it leaves no temporary files.
fn prepare(secure: &Secure, name: &str) -> Output {
    let temporary = secure.cluster.path("tmp");
    fs::create_dir(&temporary).expect("create the temporary directory");
    let address = format!("-http-addr=https://{}:8501", secure.cluster.address(name));
    let mut command = secure.command(binary("agent"), &secure.management);
    command.env("TMPDIR", &temporary);
    command.args(["takeover", "prepare", &address]);

    let preparing = thread::spawn(move || run(&mut command));
    for number in (0..u32::MAX).take_while(|_| !preparing.is_finished()) {
        let method = if number % 3 == 0 { "DELETE" } else { "PUT" };
        secure.write(
            method,
            &format!("/v1/kv/busy/{}", number % 10),
            &json!(number),
        );
    }
    let output = preparing.join().expect("run prepare");
    fs::remove_dir(temporary).expect("the temporary directory is empty");
    output
}

#[test]
#[ignore = "make test-all"]
fn prepare_reports_only_what_the_swap_would_change() {
    let secure = Secure::start_consul(Management::Configured);
    fill(&secure);
    let check = json!({"CheckID": "odd", "Name": "odd", "Status": "unknown"});
    let node = json!({"Node": "external", "Address": "127.0.0.1", "Check": check});
    secure.write("PUT", "/v1/catalog/register", &node);
    let own = json!({"Name": "own", "TTL": "1h", "Status": "passing"});
    secure.write("PUT", "/v1/agent/check/register", &own);
    secure.write("PUT", "/v1/session/create", &json!({"Checks": ["own"]}));
    for (name, service) in [("plain-", "${name.suffix}"), ("", "web-${1 + 1}")] {
        let template = json!({"Type": "name_prefix_match"});
        let query = json!({"Name": name, "Template": template, "Service": {"Service": service}});
        secure.write("POST", "/v1/query", &query);
    }

    let mut warnings = String::new();
    for name in SERVERS.into_iter().chain([CLIENT]) {
        let output = prepare(&secure, name);
        warnings.push_str(&output.stderr);
        output.success();
    }
    // Only the data comparison, which runs on the leader, reports this warning.
    assert!(
        warnings.contains("'warning': \"external/odd\""),
        "{warnings}"
    );
    assert!(
        warnings.contains(r#"will fail after the swap: ""."#),
        "{warnings}"
    );
    assert_eq!(warnings.matches("After the swap").count(), 1, "{warnings}");
    assert!(
        !warnings.contains("compared") && !warnings.contains("not checked"),
        "{warnings}"
    );

    // Consul keeps running with its original configuration while the file is changed.
    let original = fs::read_to_string(secure.cluster.path("A.json")).unwrap();
    let with = |key: &str, value: Value| {
        let mut config: Value = serde_json::from_str(&original).unwrap();
        config[key] = value;
        config.to_string()
    };
    for (config, wanted) in [
        (with("servr", json!(true)), "invalid config key servr"),
        (with("ports", json!({"https": 8443})), ":8501 (ports.https)"),
        (
            with("domain", json!("other")),
            "refuse the certificate of server B",
        ),
        (
            original.replace("dc1-server", "dc1-client"),
            "it lacks the name server.",
        ),
    ] {
        secure.write_file("A.json", &config);
        let errors = prepare(&secure, "A").failure();
        let is_wanted = |line: &str| line.starts_with("Error on A:") && line.contains(wanted);
        assert!(errors.lines().any(is_wanted), "{wanted}: {errors}");
    }

    let mut config: Value = serde_json::from_str(&original).unwrap();
    config["auto_encrypt"] = json!({"allow_tls": true});
    for verifies in [true, false] {
        config["verify_incoming_https"] = json!(verifies);
        secure.write_file("A.json", &config.to_string());
        let output = prepare(&secure, "A");
        let warns = output
            .stderr
            .contains("only those from the CA of tls.https");
        assert_eq!(warns, verifies, "{output:?}");
        output.success();
    }
}
