use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::text::KEY_LINES_MAX;
use super::*;

const TOKEN: &str = "8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11";
const GOSSIP_KEY: &str = "7QkJ3mYxV0p2nB1cD9eF8gH5iJ4kL6mN+oP/rS0tUvw=";
const PASSWORD: &str = "Correct-horse/7@x";
const PRIVATE_KEY: &str = "-----BEGIN EC PRIVATE KEY-----
MHcCAQEEIF1abcdefghijklmnopqrstuvwxyz0123456789ABCDEFGHIJKLMNOPq
AwEHoUQDQgAEyT==
-----END EC PRIVATE KEY-----
";

/// Redacts without any known value, as for a user who may not read the Secrets.
fn redacted(text: &str) -> String {
    Redactor::new([]).text(text)
}

#[test]
fn secret_values_are_redacted_in_logs_urls_headers_flags_and_config_files() {
    for place in [
        "token={}",
        "2026-11-23T10:40:31.911Z [INFO] agent: registered: token={} node=a",
        r#"message="set token=\"{}\" node=a""#,
        r#"{"@message":"started","acl_agent_token":"{}"} and more"#,
        "GET https://demo:8501/v1/kv/a?index=1&token={} from=10.0.0.1",
        "X-Consul-Token: {}",
        "got header: Authorization: Bearer {}",
        "curl -H \"Authorization: Basic {}\"",
        "-encrypt={}",
        "started with -encrypt {} -server",
        "-hcl=encrypt = \"{}\"",
        "-hcl=acl { tokens { agent = \"{}\", dns = \"x\" } }",
        "cannot dial postgres://consul:{}@db:5432/consul",
        "AWS_SECRET_ACCESS_KEY={}",
        "db:\n  - user: consul\n    password: {}\n    port: 1",
        "secret: '{}'",
    ] {
        for secret in [TOKEN, GOSSIP_KEY, PASSWORD] {
            let text = redacted(&place.replace("{}", secret));
            // No part of the secret may remain either.
            for part in [&secret[..8], &secret[secret.len() - 7..]] {
                assert!(!text.contains(part), "{place}: {text}");
            }
            assert!(text.contains(REDACTED), "{place}: {text}");
        }
    }
}

#[test]
fn text_around_a_secret_is_not_redacted() {
    let line = format!("10:40 [INFO] agent: registered: token={TOKEN} node=a");
    let wanted = "10:40 [INFO] agent: registered: token=<redacted> node=a";
    assert_eq!(redacted(&line), wanted);
    for text in [
        "cluster leadership acquired: cluster_id=8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11",
        "MountVolume.SetUp failed for volume \"secure\" : secret \"demo-server-secure\" not found",
        "couldn't find key token in Secret prod/demo-security",
        "Basic authentication is off",
        "registry.example/agent@sha256:0123456789012345678901234567890123456789012345678901234567890123",
        "GET http://10.0.0.1:8500/v1/agent/self?stale",
        "security     gossip Full, TLS Full, ACLs Full; certificates expire in 311d",
    ] {
        assert_eq!(redacted(text), text);
    }
}

#[test]
fn keys_and_tokens_are_recognised_by_their_format_without_a_field_name() {
    let short_key = STANDARD.encode([
        7_u8, 200, 33, 4, 95, 166, 77, 8, 109, 10, 211, 12, 13, 144, 5, 16,
    ]);
    let web_token = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2lnbmF0dXJl-X_1";
    for secret in [GOSSIP_KEY, &short_key, web_token] {
        let text = redacted(&format!("installed {secret} on all members"));
        let kept = text.replace('=', "");
        assert_eq!(kept, "installed <redacted> on all members", "{secret}");
    }
    let text = redacted(&format!("the ACL tokens {TOKEN} and {TOKEN} are gone"));
    assert_eq!(text, "the ACL tokens <redacted> and <redacted> are gone");
}

#[test]
fn private_keys_are_removed_from_texts_and_from_logs() {
    let wanted = "-----BEGIN EC PRIVATE KEY-----<redacted>-----END EC PRIVATE KEY-----";
    assert_eq!(redacted(PRIVATE_KEY).trim_end(), wanted);
    let one_line = format!("pem={:?} next", PRIVATE_KEY.trim_end());
    assert_eq!(redacted(&one_line), format!("pem=\"{wanted}\" next"));

    let redactor = Redactor::new([]);
    let mut log = redactor.log();
    let lines = format!("before\n{PRIVATE_KEY}after");
    let lines: Vec<String> = lines.lines().map(|line| log.line(line)).collect();
    assert_eq!(lines.first().unwrap(), "before");
    assert_eq!(lines.last().unwrap(), "after");
    assert!(!lines.concat().contains("MHcCAQEE"), "{lines:?}");
    // A log may end within a key, and another container may continue it.
    let mut log = redactor.log();
    log.line("-----BEGIN PRIVATE KEY-----");
    let found = (0..=KEY_LINES_MAX).find(|_| !log.line("node is alive").is_empty());
    assert_eq!(found, Some(KEY_LINES_MAX - 1));
}

#[test]
fn redacting_an_object_changes_only_its_secret_values() {
    let config = json!({
        "encrypt": GOSSIP_KEY,
        "acl": {"enabled": true, "token_ttl": "30s", "tokens": {"agent": TOKEN, "dns": ""}},
        "connect": {"ca_config": {"PrivateKey": PRIVATE_KEY, "leaf_cert_ttl": "72h"}},
        "telemetry": {"prometheus_retention_time": "60s"},
    });
    let mut hidden = config.clone();
    hidden["encrypt"] = json!(REDACTED);
    hidden["acl"]["tokens"]["agent"] = json!(REDACTED);
    hidden["connect"]["ca_config"]["PrivateKey"] = json!(REDACTED);
    let reference = json!({"secretKeyRef": {"name": "demo-server-secure", "key": "token"}});
    let mut object = json!({
        "metadata": {
            "annotations": {
                "kubectl.kubernetes.io/last-applied-configuration": config.to_string(),
                "consulcluster.dev/rotate-gossip-key": "1",
            },
            "managedFields": [{"manager": "kubectl"}],
        },
        "spec": {
            "config": config,
            "recovery": {"token": "3f9a", "moveAside": {"server": "demo-server-1", "token": "monday"}},
            "acl": {"tokenSecretRef": {"name": "consul-token", "key": "token"}},
            "imagePullSecrets": [{"name": "registry"}],
            "automountServiceAccountToken": false,
            "destination": {"s3": {"credentialsSecret": "s3"}},
            "containers": [{
                "args": ["agent", "-encrypt", GOSSIP_KEY, "-http-token-file", "/token", "-server"],
                "env": [
                    {"name": "NO_PROXY", "value": "*"},
                    {"name": "HTTPS_PROXY", "value": format!("http://me:{PASSWORD}@proxy:3128")},
                    {"name": "MY_SETTING", "value": PASSWORD},
                    {"name": "CONSUL_HTTP_TOKEN", "valueFrom": reference},
                ],
                "readinessProbe": {"httpGet": {"httpHeaders": [{"name": "X-Key", "value": PASSWORD}]}},
            }],
            "volumes": [{"name": "secure", "secret": {"secretName": "demo-server-secure", "defaultMode": 288}}],
        },
        "data": {"agent.json": config.to_string()},
    });
    let mut wanted = object.clone();
    wanted["metadata"] = json!({"annotations": {
        "kubectl.kubernetes.io/last-applied-configuration": REDACTED,
        "consulcluster.dev/rotate-gossip-key": "1",
    }});
    wanted["data"]["agent.json"] = Value::Null;
    wanted["spec"]["config"] = hidden.clone();
    let container = &mut wanted["spec"]["containers"][0];
    container["args"][2] = json!(REDACTED);
    container["env"][1]["value"] = json!("http://<redacted>@proxy:3128");
    container["env"][2]["value"] = json!(REDACTED);
    container["readinessProbe"]["httpGet"]["httpHeaders"] =
        json!([{"name": REDACTED, "value": REDACTED}]);

    Redactor::new([]).json(&mut object);
    let text = object["data"]["agent.json"].take();
    let text: Value = serde_json::from_str(text.as_str().unwrap()).unwrap();
    assert_eq!(text, hidden);
    assert_eq!(object, wanted);
}

/// Every key of the agent's configuration that holds a token or a key, as the documentation lists
/// them.
#[test]
fn all_secret_settings_of_the_agent_are_removed() {
    let page = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/configuration-keys.md"
    );
    let page = std::fs::read_to_string(page).unwrap();
    let keys = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let mut count = 0;
    for key in keys {
        let parts: Vec<&str> = key.split('.').collect();
        let last = *parts.last().unwrap();
        let is_secret = parts.contains(&"tokens") || last.ends_with("token") || last == "encrypt";
        // `raft_set_aside.token` is a confirmation code, not a secret.
        if !is_secret || key == "raft_set_aside.token" {
            continue;
        }
        count += 1;
        let inner = json!("x7");
        let mut config = parts
            .iter()
            .rev()
            .fold(inner, |value, part| json!({*part: value}));
        Redactor::new([]).json(&mut config);
        assert!(!config.to_string().contains("x7"), "{key}: {config}");
        let text = redacted(&format!("a {key}=x7"));
        assert!(!text.contains("x7"), "{text}");
    }
    assert!(count > 10, "{count}");
}

#[test]
fn values_of_secrets_are_removed_everywhere_and_certificates_are_not() {
    let certificate =
        "-----BEGIN CERTIFICATE-----\nMIIBpublic0123456789\n-----END CERTIFICATE-----\n";
    let acl = json!({"acl": {"default_policy": "deny-all", "tokens": {"dns": "secret-of-dns"}}});
    let acl = acl.to_string();
    let data = [
        ("token", TOKEN),
        ("gossip.key", GOSSIP_KEY),
        ("gossip.since", "1700000000"),
        ("signer.key", PRIVATE_KEY),
        ("ca.crt", certificate),
        ("acl-full.json", acl.as_str()),
        ("username", "consulcluster"),
        ("pin", "1234"),
    ];
    let data = data.map(|(key, value)| (key.to_owned(), ByteString(value.into())));
    let values = secret_values(&BTreeMap::from(data));
    let wanted = [
        "secret-of-dns",
        GOSSIP_KEY,
        "MHcCAQEEIF1abcdefghijklmnopqrstuvwxyz0123456789ABCDEFGHIJKLMNOPq",
        "AwEHoUQDQgAEyT==",
        TOKEN,
    ];
    assert_eq!(values, wanted);

    let redactor = Redactor::new(values);
    let escaped = GOSSIP_KEY.replace('+', "%2B").replace('/', "%2F");
    let text = format!(
        "a {TOKEN} b {} c secret-of-dns",
        escaped.replace('=', "%3D")
    );
    assert_eq!(
        redactor.text(&text),
        "a <redacted> b <redacted> c <redacted>"
    );
    let mut keyring = json!({GOSSIP_KEY: 3});
    redactor.json(&mut keyring);
    assert_eq!(keyring, json!({REDACTED: 3}));
}

#[test]
fn token_saved_with_a_byte_order_mark_is_redacted() {
    let saved = ByteString(format!("\u{feff}{TOKEN}\r\n").into());
    let data = [("token".to_owned(), saved)].into();
    assert_eq!(secret_values(&data), [TOKEN]);
}
