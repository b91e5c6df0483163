//! Auth methods that fetch the keys of their issuer, from a JWKS URL or by OIDC discovery.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use super::https_server::{HOST, HttpsServer, Request, new_authority};
use super::*;

/// Settings of an auth method that takes its keys from this server.
fn jwks_config(key_server: &HttpsServer) -> Value {
    json!({
        "JWKSURL": key_server.url("/keys"), "JWKSCACert": key_server.ca, "JWTSupportedAlgs": ["ES256"],
        "BoundAudiences": ["consul"], "ClaimMappings": { "team": "team" },
    })
}

/// Creates an auth method, with a rule that binds tokens to the service of their team.
fn create_method(http: &Http, name: &str, config: &Value) {
    assert_ok(&put_method(http, name, "jwt", config, &json!({})));
    assert_ok(&put_rule(http, name, "", "service", "${value.team}"));
}

/// Attempts a login that must be denied, and returns the error text.
fn refused(http: &Http, name: &str, bearer: &str) -> String {
    let reply = log_in(http, name, bearer);
    assert_eq!(reply.status, 403, "{}", reply.text());
    reply.text()
}

/// Starts a proxy that tunnels connections for [`HOST`] to this address, and returns its URL.
fn start_proxy(target: SocketAddr) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let tunnel = move |mut client: TcpStream| {
        let lines = BufReader::new(&client).lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        assert_eq!(head[0], format!("CONNECT {HOST}:443 HTTP/1.1"));
        let mut server = TcpStream::connect(target)?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        let mut from = server.try_clone()?;
        let mut to = client.try_clone()?;
        thread::spawn(move || io::copy(&mut from, &mut to));
        io::copy(&mut client, &mut server)
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || tunnel(client));
        }
    });
    url
}

#[test]
fn an_issuer_and_its_keys_are_reached_through_the_https_proxy() {
    let issuer = Issuer::new("a");
    let url = format!("https://{HOST}");
    let document = json!({ "issuer": url, "jwks_uri": format!("{url}/keys") });
    let set = issuer.jwks();
    let key_server = HttpsServer::new(move |request| match request.line.as_str() {
        "GET /keys" => (200, set.clone()),
        _ => (200, document.to_string()),
    });
    let proxy = format!("HTTPS_PROXY={}", start_proxy(key_server.address));
    let mut cluster = Cluster::new();
    cluster["A"].start_through(&["env", "NO_PROXY=", "no_proxy=", &proxy]);
    let tokens = format!("tokens {{ initial_management = \"{MANAGEMENT_TOKEN}\" }}");
    let server = AclServer::start(cluster, &tokens);
    let config = json!({
        "OIDCDiscoveryURL": url, "OIDCDiscoveryCACert": key_server.ca,
        "JWTSupportedAlgs": ["ES256"], "ClaimMappings": { "team": "team" },
        "BoundAudiences": ["consul"],
    });
    create_method(&server.http(), "ci", &config);
    let bearer = issuer.bearer("web", &json!({ "iss": url }));
    secret(&log_in(&server.http(), "ci", &bearer));
}

#[test]
fn keys_are_fetched_on_demand_and_cached() {
    let server = AclServer::new();
    let http = server.http();
    let old = Issuer::new("old");
    let new = Issuer::new("new");
    let set = old.jwks();
    let key_server = HttpsServer::new(move |_| (200, set.clone()));
    create_method(&http, "ci", &jwks_config(&key_server));
    assert!(key_server.requests().is_empty());
    for _ in 0..3 {
        secret(&log_in(&http, "ci", &old.bearer("web", &json!({}))));
    }
    assert_eq!(key_server.requests().len(), 1);
    assert_eq!(key_server.requests()[0].line, "GET /keys");
    // An unknown key causes a new request, but not for every login.
    for _ in 0..20 {
        let why = refused(&http, "ci", &new.bearer("web", &json!({})));
        assert!(why.contains("not signed by a key"), "{why}");
    }
    assert!(
        key_server.requests().len() < 10,
        "{:?}",
        key_server.requests()
    );
    let set = new.jwks();
    key_server.set(move |_| (200, set.clone()));
    tests::eventually("the new key is found", || {
        let reply = log_in(&http, "ci", &new.bearer("web", &json!({})));
        match reply.status {
            200 => Ok(()),
            _ => Err(reply.text()),
        }
    });
    let why = refused(&http, "ci", &old.bearer("web", &json!({})));
    assert!(why.contains("not signed by a key"), "{why}");
}

#[test]
fn logins_fail_while_the_key_server_is_untrusted_or_its_answer_invalid() {
    let server = AclServer::new();
    let http = server.http();
    let issuer = Issuer::new("a");
    let bearer = issuer.bearer("web", &json!({}));
    let set = issuer.jwks();
    let good = HttpsServer::new(move |_| (200, set.clone()));
    let mut config = jwks_config(&good);
    config["JWKSCACert"] = json!(new_authority().cert);
    create_method(&http, "stranger", &config);
    let why = refused(&http, "stranger", &bearer);
    assert!(why.contains("keys cannot be fetched"), "{why}");
    assert!(why.contains("certificate"), "{why}");
    for (name, status, body, wanted) in [
        (
            "broken",
            500,
            "oops".to_owned(),
            "Unexpected response code: 500",
        ),
        ("moved", 302, String::new(), "Unexpected response code: 302"),
        (
            "html",
            200,
            "<html>".to_owned(),
            "the key set cannot be parsed",
        ),
        (
            "empty",
            200,
            r#"{"keys":[]}"#.to_owned(),
            "contains no RSA, P-256, P-384, P-521 or Ed25519 public key",
        ),
        ("large", 200, " ".repeat(2 << 20), "length limit exceeded"),
    ] {
        let key_server = HttpsServer::new(move |_| (status, body.clone()));
        create_method(&http, name, &jwks_config(&key_server));
        let why = refused(&http, name, &bearer);
        assert!(why.contains(wanted), "{name}: {why}");
    }
    let mut nobody = jwks_config(&good);
    nobody["JWKSURL"] = json!("https://127.0.0.1:1/keys");
    create_method(&http, "nobody", &nobody);
    let why = refused(&http, "nobody", &bearer);
    assert!(why.contains("connection refused"), "{why}");
}

#[test]
fn keys_are_found_by_oidc_discovery() {
    let server = AclServer::new();
    let http = server.http();
    let issuer = Issuer::new("a");
    let key_server = HttpsServer::new(|_| (404, String::new()));
    let url = key_server.url("/corp");
    let keys = key_server.url("/published");
    let set = issuer.jwks();
    let document = json!({ "issuer": url, "jwks_uri": keys }).to_string();
    let discover = |document: String| {
        let set = set.clone();
        move |request: &Request| match request.line.as_str() {
            "GET /corp/.well-known/openid-configuration" => (200, document.clone()),
            "GET /published" => (200, set.clone()),
            _ => (404, String::new()),
        }
    };
    key_server.set(discover(document));
    let config = json!({
        "OIDCDiscoveryURL": url, "OIDCDiscoveryCACert": key_server.ca,
        "JWTSupportedAlgs": ["ES256"], "ClaimMappings": { "team": "team" },
        "BoundAudiences": ["consul"],
    });
    create_method(&http, "ci", &config);
    secret(&log_in(
        &http,
        "ci",
        &issuer.bearer("web", &json!({ "iss": url })),
    ));
    let why = refused(&http, "ci", &issuer.bearer("web", &json!({})));
    assert!(why.contains("issuer is \"corp\""), "{why}");

    // The issuer in the document must equal the URL in the settings.
    let mut slash = config;
    slash["OIDCDiscoveryURL"] = json!(format!("{url}/"));
    create_method(&http, "slash", &slash);
    let bearer = issuer.bearer("web", &json!({ "iss": url }));
    let why = refused(&http, "slash", &bearer);
    assert!(
        why.contains("OIDCDiscoveryURL must match it exactly"),
        "{why}"
    );
    let plain = json!({ "issuer": format!("{url}/"), "jwks_uri": "http://127.0.0.1/keys" });
    key_server.set(discover(plain.to_string()));
    tests::eventually("the document is fetched again", || {
        let why = refused(&http, "slash", &bearer);
        if why.contains("must be an https URL") {
            Ok(())
        } else {
            Err(why)
        }
    });
}
