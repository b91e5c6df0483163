//! `agent login -renew`, the sidecar of an application.

use std::fs;
use std::process::Command;

use serde_json::json;
use tests::{Process, Signal};

use super::issuer::Issuer;
use super::{AclServer, count_tokens, create_jwt_method, register};

#[test]
fn sidecar_retries_with_the_current_bearer_token_and_logs_out_on_sigterm() {
    let server = AclServer::new();
    let http = server.http();
    let issuer = Issuer::new("a");
    create_jwt_method(&http, &issuer, &json!({"MaxTokenTTL": "1h"}));
    let tokens_before = count_tokens(&http);

    let address = format!("-http-addr={}", http.address);
    let bearer = server.cluster.path("bearer");
    let sink = server.cluster.path("sink");
    let token_file = format!("-token-file={}", sink.display());
    let startup_probe = || tests::run("agent", &["catalog", "datacenters", &address, &token_file]);

    fs::write(&bearer, "expired").expect("room");
    let mut command = Command::new(tests::binary("agent"));
    command.args(["login", "-renew", "-method=ci", &address]);
    command.arg(format!("-bearer-token-file={}", bearer.display()));
    command.arg(format!("-token-sink-file={}", sink.display()));
    // The containers of a pod often share their variables.
    command.env("CONSUL_HTTP_TOKEN_FILE", &sink);
    let mut sidecar = Process::start("login", command);
    sidecar.wait_for_line("Error logging in");
    startup_probe().failure();

    fs::write(&bearer, issuer.bearer("web", &json!({}))).expect("room");
    sidecar.wait_for_line("Wrote the token");
    startup_probe().success();
    let token = fs::read_to_string(&sink).expect("a token");
    assert_eq!(register(&http, "web", &token), 200);

    sidecar.signal(Signal::TERM);
    assert_eq!(sidecar.wait().code(), Some(0));
    assert_eq!(count_tokens(&http), tokens_before);
    assert!(!sink.exists());
    assert!(!sidecar.stderr().contains(&token));
}
