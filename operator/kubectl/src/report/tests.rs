//! Tests of complete reports against a fake API server that has every kind of secret in every kind of place.

use std::collections::BTreeMap;
use std::convert::Infallible;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::read::GzDecoder;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http::{Request, Response};
use http_body_util::StreamBody;
use hyper::body::Frame;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

use super::*;

const TOKEN: &str = "8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11";
/// The token of a ConsulACLToken, and its public ID.
const APP_TOKEN: &str = "0c8f4b5e-6d2a-4f43-9a57-5b1f0e9d7a36";
const APP_ACCESSOR: &str = "b7a9d2c4-3e15-4c8e-8f60-2d4c6a8e0b12";
const GOSSIP_KEY: &str = "7QkJ3mYxV0p2nB1cD9eF8gH5iJ4kL6mN+oP/rS0tUvw=";
const PASSWORD: &str = "Correct-horse/7@x";
const KEY_LINE: &str = "MHcCAQEEIF1abcdefghijklmnopqrstuvwxyz0123456789ABCDEFGHIJKLMNOPq";

fn private_key() -> String {
    format!("-----BEGIN EC PRIVATE KEY-----\n{KEY_LINE}\n-----END EC PRIVATE KEY-----\n")
}

/// A configuration of an agent with all secrets.
fn config() -> Value {
    json!({
        "encrypt": GOSSIP_KEY,
        "acl": {"tokens": {"agent": TOKEN}},
        "connect": {"ca_config": {"private_key": private_key()}},
        "watches": [{"http_handler_config": {"header": {"X-Auth": [PASSWORD]}}}],
    })
}

/// Log lines in which each secret has a telling name.
fn named() -> String {
    let key = private_key();
    format!(
        "[INFO] agent: started\n[INFO] agent: set token: token={TOKEN}\n{key}[WARN] agent: no answer: \
         url=http://me:{PASSWORD}@proxy/?token={TOKEN}\n[DEBUG] serf: encrypt=\"{GOSSIP_KEY}\"\n[INFO] agent: ready\n"
    )
}

fn metadata(name: &str) -> Value {
    json!({
        "name": name, "namespace": "prod", "uid": format!("uid-of-{name}"),
        "labels": {"consulcluster.dev/cluster": "demo", "consulcluster.dev/role": "server"},
        "annotations": {"kubectl.kubernetes.io/last-applied-configuration": config().to_string()},
        "managedFields": [{"manager": TOKEN}],
    })
}

fn cluster() -> Value {
    json!({
        "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulCluster", "metadata": metadata("demo"),
        "spec": {"servers": 1, "addedLater": {"enabled": true}, "config": config(), "extraArgs": ["-hcl=encrypt = \"key\"", "-encrypt", GOSSIP_KEY]},
    })
}

fn pod(name: &str, container: &str) -> Value {
    let status = json!({
        "name": container, "image": "agent:1", "imageID": "", "ready": true, "restartCount": 1,
        "state": {"running": {}}, "lastState": {"terminated": {"exitCode": 1, "message": named()}},
    });
    let env = json!([{"name": "SETTING", "value": PASSWORD}, {"name": "HTTP_PROXY", "value": format!("http://me:{PASSWORD}@proxy")}]);
    json!({
        "metadata": metadata(name),
        "spec": {"nodeName": "node-1", "containers": [{
            "name": container, "image": "agent:1", "env": env, "args": ["-encrypt", GOSSIP_KEY, format!("-http-token={TOKEN}")],
        }]},
        "status": {"podIP": "10.0.0.1", "phase": "Running", "containerStatuses": [status]},
    })
}

/// The answer of the API server: status and body.
fn answer(uri: &http::Uri, may_read_secrets: bool) -> (u16, String) {
    let path = uri.path();
    let query = uri.query().unwrap_or_default();
    let list = |items: Value| {
        let list = json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": items});
        (200, list.to_string())
    };
    let refuse = || {
        let message = "forbidden: User \"viewer\" cannot read this";
        let status = json!({"kind": "Status", "status": "Failure", "message": message, "reason": "Forbidden", "code": 403});
        (403, status.to_string())
    };
    // Values of readable Secrets must be removed even where they appear without a name.
    let bare = if may_read_secrets {
        format!("{PASSWORD} {TOKEN} {APP_TOKEN} {KEY_LINE} {GOSSIP_KEY}\n")
    } else {
        String::new()
    };
    let (folder, name) = path.rsplit_once('/').unwrap_or_default();
    let secret = |data: Value| {
        let secret = json!({"metadata": metadata(name), "data": data});
        (200, secret.to_string())
    };
    match name {
        "demo" => (200, cluster().to_string()),
        "consulclusters" => list(json!([cluster()])),
        "consulsnapshotschedules" => {
            let s3 = json!({"bucket": "backups", "credentialsSecret": "storage"});
            let spec =
                json!({"cluster": "demo", "schedule": "0 3 * * *", "destination": {"s3": s3}});
            list(json!([{"metadata": metadata("nightly"), "spec": spec}]))
        }
        "consulacltokens" => {
            let spec = json!({"cluster": "demo", "policies": ["read"]});
            let status = json!({"consulID": APP_ACCESSOR});
            list(json!([{"metadata": metadata("app"), "spec": spec, "status": status}]))
        }
        _ if folder.ends_with("/secrets") && !may_read_secrets => refuse(),
        "demo-security" => secret(json!({
            "token": STANDARD.encode(TOKEN), "gossip.key": STANDARD.encode(GOSSIP_KEY),
            "signer.key": STANDARD.encode(private_key()),
        })),
        "storage" => secret(json!({"AWS_SECRET_ACCESS_KEY": STANDARD.encode(PASSWORD)})),
        "app" => secret(json!({
            "token": STANDARD.encode(APP_TOKEN), "accessor": STANDARD.encode(APP_ACCESSOR),
        })),
        "log" => (200, format!("{}{bare}", named())),
        "nodes" => refuse(),
        "pods" if folder == "/api/v1" => refuse(),
        "pods" if folder.ends_with("/consulcluster-system") => {
            list(json!([pod("consulcluster-operator-7d9f", "operator")]))
        }
        "pods" if query.contains("%2Fcluster%3Ddemo") => {
            list(json!([pod("demo-server-0", "agent")]))
        }
        "configmaps" => {
            let data = json!({"agent.json": config().to_string(), "other": format!("password: {PASSWORD}")});
            list(json!([{"metadata": metadata("demo-config"), "data": data}]))
        }
        "events" => {
            let about = |name: &str| json!({"metadata": metadata("event"), "involvedObject": {"name": name}, "message": format!("{name}: {}{bare}", named())});
            list(json!([about("demo-server-0"), about("unrelated")]))
        }
        _ if path.contains("/proxy/") => {
            let answer = json!({"DebugConfig": config(), "RetryJoin": [format!("provider=x secret_access_key={PASSWORD}")], "Note": bare});
            (200, format!("{answer}\n"))
        }
        // Includes the Secrets that do not exist.
        _ if folder.ends_with("/secrets") => (
            404,
            json!({"code": 404, "reason": "NotFound", "message": "not found"}).to_string(),
        ),
        _ => list(json!([])),
    }
}

fn client(may_read_secrets: bool) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| async move {
        let uri = request.uri();
        let (status, text) = answer(uri, may_read_secrets);
        let first = stream::once(async move { Ok(Frame::data(Bytes::from(text))) });
        let is_endless = ["/v1/agent/monitor", "/v1/agent/metrics/stream"]
            .iter()
            .any(|path| uri.path().ends_with(path));
        let frames: BoxStream<'static, Result<Frame<Bytes>, Infallible>> = if is_endless {
            first.chain(stream::pending()).boxed()
        } else {
            first.boxed()
        };
        let response = Response::builder().status(status);
        Ok::<_, Infallible>(response.body(StreamBody::new(frames)).unwrap())
    });
    Client::new(service, "prod")
}

/// Files of a report by their path in its folder.
async fn report(may_read_secrets: bool) -> BTreeMap<String, String> {
    let context = KubeContext {
        client: client(may_read_secrets),
        namespace: "prod".to_owned(),
        name: None,
    };
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("report.tar.gz");
    let args = ReportArgs {
        cluster: None,
        output: Some(path.clone()),
        duration: GoDuration(Duration::from_secs(30)),
        operator_namespace: None,
    };
    run(&context, &args).await.unwrap();
    let mut files = BTreeMap::new();
    let file = GzDecoder::new(File::open(&path).unwrap());
    for entry in tar::Archive::new(file).entries().unwrap() {
        let entry = entry.unwrap();
        let path = entry.path().unwrap().display().to_string();
        let (folder, name) = path.split_once('/').unwrap();
        assert!(folder.starts_with("consulcluster-prod-demo-20"), "{path}");
        files.insert(name.to_owned(), io::read_to_string(entry).unwrap());
    }
    files
}

#[tokio::test(start_paused = true)]
async fn no_file_in_the_report_archive_contains_a_secret() {
    for may_read_secrets in [true, false] {
        let files = report(may_read_secrets).await;
        for (name, text) in &files {
            for secret in [TOKEN, APP_TOKEN, GOSSIP_KEY, PASSWORD, KEY_LINE] {
                assert!(!text.contains(secret), "{name} contains {secret}: {text}");
                let encoded = STANDARD.encode(secret);
                assert!(!text.contains(&encoded), "{name} contains {secret}");
            }
        }
        for name in [
            "README.txt",
            "status.txt",
            "objects/consulclusters.yaml",
            "objects/consulsnapshotschedules.yaml",
            "objects/consulacltokens.yaml",
            "objects/configmaps.yaml",
            "objects/events.yaml",
            "objects/pods.yaml",
            "agents/demo-server-0/agent.json",
            "agents/demo-server-0/autopilot-state.json",
            "agents/demo-server-0/consul.log",
            "agents/demo-server-0/metrics-recorded.json",
            "logs/demo-server-0/agent.log",
            "logs/demo-server-0/agent.previous.log",
            "operator/pods.yaml",
            "operator/consulcluster-operator-7d9f/operator.log",
        ] {
            let text = files.get(name).unwrap_or_else(|| panic!("no {name}"));
            assert!(!text.is_empty(), "{name} is empty");
        }
        let cluster = &files["objects/consulclusters.yaml"];
        assert!(cluster.contains("addedLater"), "{cluster}");
        let token = &files["objects/consulacltokens.yaml"];
        assert!(token.contains(APP_ACCESSOR), "{token}");
        let log = &files["logs/demo-server-0/agent.log"];
        assert!(log.starts_with("[INFO] agent: started\n"), "{log}");
        assert!(log.contains("\n[INFO] agent: ready\n"), "{log}");
        let events = &files["objects/events.yaml"];
        assert!(!events.contains("unrelated"), "{events}");
        assert_eq!(files.contains_key("objects/secrets.yaml"), may_read_secrets);
    }
}

#[tokio::test(start_paused = true)]
async fn report_archive_lists_the_objects_that_the_user_may_not_read() {
    let files = report(false).await;
    let readme = &files["README.txt"];
    for gap in [
        "- nodes: forbidden: User \"viewer\" cannot read this\n",
        "- Secret demo-security: forbidden: User \"viewer\" cannot read this\n",
    ] {
        assert!(readme.contains(gap), "{readme}");
    }
    assert!(readme.contains("operator  agent:1\n"), "{readme}");

    let files = report(true).await;
    let described: Vec<Value> = serde_yaml::from_str(&files["objects/secrets.yaml"]).unwrap();
    let secret = |name: &str| described.iter().find(|item| item["name"] == name).unwrap();
    assert_eq!(secret("demo-security")["bytes"]["token"], TOKEN.len());
    assert_eq!(secret("demo-client-secure")["exists"], false);
}
