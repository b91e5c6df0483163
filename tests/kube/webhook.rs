//! A mutating admission webhook, which changes pods as the injector of a service mesh does.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};

use agent_client::tls::crypto_provider;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tests::{Resource, TestEnv, image, wait_for};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::backup::own_address;

/// Returns the JSON patch for a pod.
type Mutation = fn(pod: &Value) -> Value;

/// A container with the agent's image that passes the Pod Security level `restricted`.
pub(crate) fn container(name: &str, args: &[&str]) -> Value {
    json!({
        "name": name, "image": image("agent"), "args": args,
        "securityContext": {
            "runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"},
            "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
        },
    })
}

/// Mutates all new pods of the namespace with the label `inject=true`. Returns these pods as they were submitted.
pub(crate) fn inject(env: &TestEnv, mutation: Mutation) -> Receiver<Value> {
    let host = own_address(env);
    let listener = TcpListener::bind((host.as_str(), 0)).expect("a port");
    let url = format!("https://{}/", listener.local_addr().expect("bound"));
    let own = rcgen::generate_simple_self_signed([host]).expect("a certificate");
    let config = ServerConfig::builder_with_provider(crypto_provider().into())
        .with_safe_default_protocol_versions()
        .expect("TLS versions")
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], own.signing_key.into());
    let config = Arc::new(config.expect("a key pair"));
    let (sender, pods) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let config = config.clone();
            let sender = sender.clone();
            std::thread::spawn(move || review(stream, config, mutation, &sender));
        }
    });

    let name = &env.namespace;
    let namespace = env.kube.get(&format!("/api/v1/namespaces/{name}"));
    let uid = namespace.expect("the namespace")["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": name, "uid": uid});
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": name, "ownerReferences": [owner]},
        "webhooks": [{
            "name": "inject.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": url, "caBundle": STANDARD.encode(own.cert.pem())},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
            "objectSelector": {"matchLabels": {"inject": "true"}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        }],
    });
    let path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
    env.kube.create(path, &configuration).expect("a webhook");

    let probe = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "probe", "labels": {"inject": "true"}},
        "spec": {"containers": [container("agent", &[])]},
    });
    let dry_run = format!("{}?dryRun=All", Resource::PODS.list(name));
    wait_for("the API server calls the webhook", || {
        let created = env.kube.create(&dry_run, &probe);
        pods.try_iter().last().ok_or(format!("{created:?}"))
    });
    pods
}

/// Answers one AdmissionReview.
fn review(
    stream: TcpStream,
    config: Arc<ServerConfig>,
    mutation: Mutation,
    pods: &Sender<Value>,
) -> io::Result<()> {
    let connection = ServerConnection::new(config).map_err(io::Error::other)?;
    let mut stream = BufReader::new(StreamOwned::new(connection, stream));
    let mut length = 0;
    for line in stream.by_ref().lines() {
        let line = line?;
        if line.is_empty() {
            break;
        } else if let Some(value) = line.strip_prefix("Content-Length: ") {
            length = value.parse().map_err(io::Error::other)?;
        }
    }
    let mut review: Value = serde_json::from_reader(stream.by_ref().take(length))?;
    let mut request = review["request"].take();
    let patch = STANDARD.encode(mutation(&request["object"]).to_string());
    review["response"] =
        json!({"uid": request["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch});
    // Ignore the error: the test may have dropped the receiver.
    let _ = pods.send(request["object"].take());
    let body = review.to_string();
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close";
    let stream = stream.get_mut();
    write!(
        stream,
        "{head}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )?;
    stream.flush()
}
