//! Gossip keys, certificates and tokens on a real Kubernetes cluster: HTTPS probes, files that arrive late in running
//! pods, and agents that reject requests.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, SystemTime};

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use tests::{
    Kube, Resource, TestEnv, Writers, binary, kubectl, longest_gap, run_command, wait_for,
};

/// Reads a value of the cluster's security Secret.
fn secret(env: &TestEnv, key: &str) -> String {
    find_secret(env, key).expect("a value")
}

/// Like [`secret`], but returns an error if the value does not exist.
fn find_secret(env: &TestEnv, key: &str) -> Result<String, String> {
    secret_value(env, "c-security", key)
}

/// Reads a value of a Secret.
pub(crate) fn secret_value(env: &TestEnv, secret: &str, key: &str) -> Result<String, String> {
    let template = format!("go-template={{{{index .data \"{key}\" | base64decode}}}}");
    let namespace = &env.namespace;
    kubectl(&["-n", namespace, "get", "secret", secret, "-o", &template])
}

/// Waits until gossip encryption, TLS and ACLs are fully enabled and no change is in progress.
pub(crate) fn wait_until_secured(env: &TestEnv) -> Value {
    wait_for("gossip, TLS and ACLs are enabled", || {
        let cluster = env.get("c").map_err(|e| e.to_string())?;
        let security = &cluster["status"]["security"];
        let full = ["gossip", "tls", "acl"].map(|part| &security[part] == "Full");
        (full == [true; 3] && security["message"].is_null())
            .then(|| security.clone())
            .ok_or_else(|| cluster["status"].to_string())
    })
}

/// Sends a GET to the agent in a pod over HTTPS.
pub(crate) fn get_with_token(
    env: &TestEnv,
    pod: &str,
    path: &str,
    token: &str,
) -> Result<Value, String> {
    let path = Kube::secure_path(&env.namespace, pod, path, token);
    env.kube.get(&path).map_err(|e| e.to_string())
}

fn names(list: &Value, key: &str) -> BTreeSet<String> {
    let all = list.as_array().into_iter().flatten();
    all.filter_map(|entry| entry[key].as_str().map(str::to_owned))
        .collect()
}

/// Starts writers for three servers. They try HTTPS with the token first and then HTTP, so that they also work before
/// security is enabled.
fn start_writers(env: &TestEnv, token: &str) -> Writers {
    let namespace = env.namespace.clone();
    let token = token.to_owned();
    Writers::with_paths(&env.kube, 3, move |server, path| {
        let pod = format!("c-server-{server}");
        vec![
            Kube::secure_path(&namespace, &pod, path, &token),
            Kube::agent_path(&namespace, &pod, path),
        ]
    })
}

/// Stops the writers and checks that no acknowledged write is lost.
fn stop_and_check(writers: Writers, env: &TestEnv, token: &str) {
    let attempts = writers.check_at(&env.kube, |path| {
        Kube::secure_path(&env.namespace, "c-server-0", path, token)
    });
    let longest = longest_gap(&attempts).as_secs_f64();
    let done = attempts
        .iter()
        .filter(|attempt| attempt.failure.is_none())
        .count();
    println!("{done} writes, at most {longest:.2} s between two");
}

/// Checks that no log and no Event contains a secret of the cluster or this token.
fn assert_no_secret_is_logged(env: &TestEnv, token: &str) {
    let namespace = &env.namespace;
    let mut output = kubectl(&["-n", namespace, "get", "events", "-o", "json"]).expect("events");
    for pod in env.operators() {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        output.push_str(&kubectl(&["-n", namespace, "logs", name]).expect("a log"));
    }
    for server in env.servers("c") {
        let name = server["metadata"]["name"].as_str().unwrap_or_default();
        output.push_str(&kubectl(&["-n", namespace, "logs", name]).expect("a log"));
    }
    for key in ["token", "agent.token", "recovery.token", "gossip.key"] {
        assert!(!output.contains(&secret(env, key)), "{key} was logged");
    }
    assert!(!output.contains(token), "a token was logged");
}

/// Returns the resource kind for a type of Consul object, such as ACL policies.
pub(crate) const fn consul_objects(plural: &'static str) -> Resource {
    Resource::new("apis/consulcluster.dev/v1alpha1", plural)
}

/// Creates a resource for a Consul object, and waits until the object is synced to Consul.
pub(crate) fn make_object(env: &TestEnv, resource: Resource, kind: &str, name: &str, spec: &Value) {
    env.make(resource, kind, name, spec);
    wait_for(&format!("{kind} {name} is synced"), || {
        let object = env.kube.get(&resource.one(&env.namespace, name));
        let status = object.map_err(|e| e.to_string())?["status"].take();
        let conditions = status["conditions"].as_array();
        let mut conditions = conditions.into_iter().flatten();
        let is_synced = conditions.any(|c| c["type"] == "Synced" && c["status"] == "True");
        is_synced.then_some(()).ok_or(status.to_string())
    });
}

/// Checks that policies, roles, tokens and intentions are synced with their resources. Returns the secret ID of the token.
fn check_consul_objects(env: &TestEnv, token: &str) -> String {
    const ENTRIES: Resource = consul_objects("consulconfigentries");
    let policies = consul_objects("consulaclpolicies");
    let roles = consul_objects("consulaclroles");
    let tokens = consul_objects("consulacltokens");
    let spec = json!({"cluster": "c", "rules": "key_prefix \"\" { policy = \"read\" }"});
    make_object(env, policies, "ConsulACLPolicy", "read-keys", &spec);
    let spec = json!({"cluster": "c", "policies": ["read-keys"]});
    make_object(env, roles, "ConsulACLRole", "readers", &spec);
    let spec = json!({"cluster": "c", "roles": ["readers"]});
    make_object(env, tokens, "ConsulACLToken", "app", &spec);
    let own = secret_value(env, "app", "token").expect("the token");
    // The key does not exist. Without the right to read it, the status would be 403.
    wait_for("the token may read keys", || {
        match get_with_token(env, "c-server-0", "/v1/kv/none", &own) {
            Err(why) if why.contains("404") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });

    const INTENTION: &str = "/v1/config/service-intentions/db";
    let entry = |action: &str| json!({"Sources": [{"Name": "web", "Action": action}]});
    let spec = json!({"cluster": "c", "kind": "service-intentions", "name": "db", "entry": entry("allow")});
    make_object(env, ENTRIES, "ConsulConfigEntry", "web-to-db", &spec);
    let mut by_hand = entry("deny");
    by_hand["Kind"] = json!("service-intentions");
    by_hand["Name"] = json!("db");
    let path = Kube::secure_path(&env.namespace, "c-server-0", "/v1/config", token);
    let reply = env.kube.raw("PUT", &path, by_hand.to_string().as_bytes());
    assert_eq!(reply.expect("an answer").status, 200);
    // Any change of the resource triggers a reconcile immediately.
    let touched = json!({"metadata": {"annotations": {"touched": "once"}}});
    let path = ENTRIES.one(&env.namespace, "web-to-db");
    env.kube.patch(&path, &touched).expect("an annotation");
    wait_for("the manual change is reverted", || {
        let found = get_with_token(env, "c-server-0", INTENTION, token)?;
        let action = &found["Sources"][0]["Action"];
        (action == "allow").then_some(()).ok_or(found.to_string())
    });

    let all = [
        (ENTRIES, "web-to-db", INTENTION),
        (tokens, "app", ""),
        (roles, "readers", "/v1/acl/role/name/readers"),
        (policies, "read-keys", "/v1/acl/policy/name/read-keys"),
    ];
    // Delete all resources before waiting, because each deletion takes some seconds.
    for (resource, name, _) in &all {
        let own = resource.one(&env.namespace, name);
        env.kube.delete(&own).expect("deleted");
    }
    for (resource, name, path) in all {
        let own = resource.one(&env.namespace, name);
        wait_for(&format!("{name} is gone"), || match env.kube.get(&own) {
            Err(error) if error.status == 404 => Ok(()),
            other => Err(format!("{other:?}")),
        });
        let left = get_with_token(env, "c-server-0", path, token);
        assert!(path.is_empty() || left.is_err(), "{name}: {left:?}");
    }
    wait_for("the token is revoked", || {
        match get_with_token(env, "c-server-0", "/v1/kv/none", &own) {
            Err(why) if why.contains("403") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    own
}

/// A new cluster has security enabled, its clients and backups work, and keys are rotated without an interruption.
#[test]
fn a_new_cluster_is_secured_and_rotates_its_keys_without_restarts() {
    let env = TestEnv::new("secure");
    env.apply("c", json!({"servers": 3, "clients": 1}));
    env.wait_ready("c");
    wait_until_secured(&env);
    let token = secret(&env, "token");

    // There is no HTTP port, and requests without a token are denied.
    let pod = Resource::PODS.one(&env.namespace, "c-server-0");
    let plain = env.kube.get(&format!("{pod}:8500/proxy/v1/agent/version"));
    assert!(plain.is_err(), "{plain:?}");
    let anonymous = get_with_token(&env, "c-server-0", "/v1/kv/x", "");
    assert!(
        anonymous.as_ref().is_err_and(|why| why.contains("403")),
        "{anonymous:?}"
    );

    // All agents, including the client, register themselves.
    let nodes = ["c-client-0", "c-server-0", "c-server-1", "c-server-2"];
    wait_for("every agent is in the catalog", || {
        let found = names(
            &get_with_token(&env, "c-server-1", "/v1/catalog/nodes", &token)?,
            "Node",
        );
        (found == nodes.map(str::to_owned).into())
            .then_some(())
            .ok_or(format!("{found:?}"))
    });

    let own_token = check_consul_objects(&env, &token);

    // The token file in the pod works for the CLI.
    let file = "-token-file=/consul/secure/token";
    let members = [
        "-n",
        &env.namespace,
        "exec",
        "c-server-2",
        "--",
        "consul",
        "members",
        file,
    ];
    let message = kubectl(&members).expect("the members");
    assert_eq!(message.matches("alive").count(), 4, "{message}");
    let status = ["kubectl", "status", "c", "--namespace", &env.namespace];
    let status_text = run_command(Command::new(binary("operator")).args(status)).expect("a status");
    println!("{status_text}");
    assert!(status_text.contains("c-server-2"), "{status_text}");

    // A snapshot uses HTTPS and the token from the Secret.
    env.claim("keep");
    let to = json!({"cluster": "c", "destination": {"pvc": {"claimName": "keep"}}, "encryption": {"disabled": true}});
    env.make(Resource::SNAPSHOTS, "ConsulSnapshot", "now", &to);
    env.wait_phase_of(Resource::SNAPSHOTS, "now", "Completed");

    let writers = start_writers(&env, &token);
    let before = env.server_uids("c");
    delete_the_security_secret(&env);
    let path = Resource::CLUSTERS.one(&env.namespace, "c");
    for (annotation, key) in [
        ("rotate-gossip-key", "gossip.key"),
        ("rotate-authority", "signer.crt"),
    ] {
        let old = secret(&env, key);
        let name = format!("consulcluster.dev/{annotation}");
        let patch = json!({"metadata": {"annotations": {name: "once"}}});
        env.kube.patch(&path, &patch).expect("an annotation");
        wait_for(&format!("another {key}"), || {
            let now = secret(&env, key);
            (now != old).then_some(()).ok_or_else(|| {
                env.get("c")
                    .map_or_else(|e| e.to_string(), |c| c["status"].to_string())
            })
        });
        wait_until_secured(&env);
    }
    assert_eq!(env.server_uids("c"), before, "no server is restarted");
    stop_and_check(writers, &env, &token);
    assert_no_secret_is_logged(&env, &own_token);
}

/// Deletes the security Secret. The operator rebuilds it from the agents' files. These lack the CA's private key, so the operator
/// creates a new CA.
fn delete_the_security_secret(env: &TestEnv) {
    let all = |keys: [&str; 2]| keys.map(|key| secret(env, key));
    let kept = all(["token", "gossip.key"]);
    let authority = secret(env, "signer.crt");
    let path = Resource::SECRETS.one(&env.namespace, "c-security");
    env.kube.delete(&path).expect("deleted");
    wait_for("it is created again with a new CA", || {
        match find_secret(env, "signer.crt")? {
            same if same == authority => Err("it was not created again yet".to_owned()),
            other if other.contains("BEGIN CERTIFICATE") => Ok(()),
            other => Err(other),
        }
    });
    wait_until_secured(env);
    assert_eq!(all(["token", "gossip.key"]), kept);
    let events = env.events("c");
    let events = events
        .iter()
        .filter(|(reason, _)| reason == "SecretRebuilt");
    assert_eq!(events.count(), 1, "{:?}", env.events("c"));
}

/// Starts a client agent that is not managed by the cluster.
fn start_unmanaged_client(env: &TestEnv, node: &str) {
    let client = Resource::PODS.one(&env.namespace, "c-client-0");
    let mut spec = env.kube.get(&client).expect("a client")["spec"].take();
    let fields = spec.as_object_mut().expect("a spec");
    for field in ["nodeName", "hostname", "subdomain"] {
        fields.remove(field);
    }
    let args = spec["containers"][0]["args"].as_array_mut();
    for arg in args.expect("arguments") {
        if arg.as_str().is_some_and(|arg| arg.starts_with("-node=")) {
            *arg = json!(format!("-node={node}"));
        }
    }
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": node}, "spec": spec,
    });
    let pods = Resource::PODS.list(&env.namespace);
    env.kube.create(&pods, &pod).expect("a pod");
    wait_for(&format!("{node} is a member"), || {
        let members = (env.kube).agent(&env.namespace, "c-server-0", "/v1/agent/members");
        let members = members.map_err(|e| e.to_string())?;
        names(&members, "Name")
            .contains(node)
            .then_some(())
            .ok_or(members.to_string())
    });
}

/// Security is enabled in an order in which all agents can communicate at any time.
#[test]
fn security_can_be_enabled_on_a_running_cluster() {
    let env = TestEnv::new("secured").without_security();
    env.apply("c", json!({"servers": 3, "clients": 1}));
    env.wait_ready("c");
    let token = "5a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";
    let user_secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "mine"}, "stringData": {"token": token},
    });
    let list = Resource::SECRETS.list(&env.namespace);
    env.kube.create(&list, &user_secret).expect("a Secret");
    start_unmanaged_client(&env, "vm-1");
    let writers = start_writers(&env, token);
    let acl = json!({"tokenSecretRef": {"name": "mine"}});
    env.apply(
        "c",
        json!({"servers": 3, "clients": 1, "gossip": {"enabled": true}, "tls": {"mode": "Generated"}, "acl": acl}),
    );
    // The operator does not enforce security while an agent may lack the keys.
    wait_for("the operator waits for the unmanaged agent", || {
        let status = env.get("c").map_err(|e| e.to_string())?["status"].take();
        let message = status["security"]["message"].as_str().unwrap_or_default();
        message
            .contains("vm-1 are not pods of this cluster")
            .then_some(())
            .ok_or(status.to_string())
    });
    let unmanaged = Resource::PODS.one(&env.namespace, "vm-1");
    env.kube.delete(&unmanaged).expect("deleted");
    wait_until_secured(&env);
    assert_eq!(secret(&env, "token"), token);
    stop_and_check(writers, &env, token);
    wait_for("all agents are members again", || {
        let members = get_with_token(&env, "c-server-0", "/v1/agent/members", token)?;
        let all = members.as_array().into_iter().flatten();
        let alive = all.filter(|member| member["Status"] == 1).count();
        (alive == 4).then_some(()).ok_or(members.to_string())
    });
    // Server-side apply removes the HTTP port, although the Service was created with it.
    let service = Resource::SERVICES.one(&env.namespace, "c");
    wait_for("the Service only has the port of HTTPS", || {
        let service = env.kube.get(&service).map_err(|e| e.to_string())?;
        let ports = service["spec"]["ports"].as_array().into_iter().flatten();
        let ports: Vec<_> = ports.map(|port| port["port"].clone()).collect();
        (ports == [json!(8501)])
            .then_some(())
            .ok_or(service.to_string())
    });
}

/// Whether the servers' certificate is valid for the Service in this DNS domain.
fn is_certified_in(env: &TestEnv, domain: &str) -> bool {
    let der = CertificateDer::from_pem_slice(secret(env, "server.crt").as_bytes()).expect("PEM");
    let certificate = webpki::EndEntityCert::try_from(&der).expect("a certificate");
    let name = format!("c.{}.svc.{domain}", env.namespace);
    let name = name.try_into().expect("a DNS name");
    certificate.verify_is_valid_for_subject_name(&name).is_ok()
}

#[test]
fn certificates_follow_the_cluster_domain_without_a_restart() {
    let env = TestEnv::new("domain");
    let mut spec = json!({"servers": 1});
    env.apply("c", spec.clone());
    env.wait_ready("c");
    let before = env.server_uids("c");
    assert!(is_certified_in(&env, "cluster.local"));
    spec["tls"]["clusterDomain"] = json!("k8s.example");
    env.apply("c", spec);
    wait_for("the certificate has the new domain", || {
        let is_issued = is_certified_in(&env, "k8s.example");
        is_issued.then_some(()).ok_or("not yet")
    });
    wait_until_secured(&env);
    env.wait_ready("c");
    assert!(!is_certified_in(&env, "cluster.local"));
    assert_eq!(env.server_uids("c"), before);
}

type Authority = rcgen::CertifiedIssuer<'static, rcgen::KeyPair>;

const DAY: Duration = Duration::from_secs(86_400);

/// Applies a Secret as cert-manager writes it, for the role `server` or `client`.
fn store_certificate(env: &TestEnv, secret: &str, role: &str, ca: &Authority, valid: Duration) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let names = [format!("{role}.dc1.consul"), "localhost".to_owned()];
    let mut params = rcgen::CertificateParams::new(names).expect("DNS names");
    params.extended_key_usages = vec![
        rcgen::ExtendedKeyUsagePurpose::ServerAuth,
        rcgen::ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.not_after = (SystemTime::now() + valid).into();
    let certificate = params.signed_by(&key, ca).expect("a certificate");
    let own = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": secret},
        "stringData": {"ca.crt": ca.pem(), "tls.crt": certificate.pem(), "tls.key": key.serialize_pem()},
    });
    let path = Resource::SECRETS.one(&env.namespace, secret);
    env.kube.apply(&path, &own).expect("a Secret");
}

fn authority(name: &str) -> Authority {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, name);
    let key = rcgen::KeyPair::generate().expect("a key");
    rcgen::CertifiedIssuer::self_signed(params, key).expect("a CA")
}

#[test]
fn a_change_of_ca_crt_alone_in_the_users_secret_reaches_the_agents() {
    let env = TestEnv::new("own-ca");
    let first = authority("first");
    let second = authority("second");
    store_certificate(&env, "mine", "server", &first, DAY);
    let tls = json!({"mode": "Secret", "secretRef": {"name": "mine"}});
    env.apply("c", json!({"servers": 1, "tls": tls}));
    env.wait_ready("c");
    let before = env.server_uids("c");

    let both = json!({"stringData": {"ca.crt": first.pem() + &second.pem()}});
    let path = Resource::SECRETS.one(&env.namespace, "mine");
    env.kube.patch(&path, &both).expect("a second CA");
    // Secrets are not watched. Change the resource to avoid waiting for the next periodic reconcile.
    let touched = json!({"metadata": {"annotations": {"touched": "once"}}});
    let path = Resource::CLUSTERS.one(&env.namespace, "c");
    env.kube.patch(&path, &touched).expect("an annotation");
    for (name, key) in [("c-security", "ca.crt"), ("c-server-secure", "ca.pem")] {
        wait_for(&format!("{name} has the second CA"), || {
            let found = secret_value(&env, name, key)?;
            found
                .contains(second.pem().trim())
                .then_some(())
                .ok_or(found)
        });
    }
    wait_until_secured(&env);
    env.wait_ready("c");
    assert_eq!(env.server_uids("c"), before);
}

fn store_certificates(env: &TestEnv, ca: &Authority, valid: Duration) {
    for role in ["server", "client"] {
        store_certificate(env, role, role, ca, valid);
    }
}

/// Starts a cluster and waits until its certificates expire. If the cluster was not ready by then, as on a slow machine, retries
/// with a longer validity.
fn start_and_expire(ca: &Authority) -> TestEnv {
    for seconds in [150, 450, 1350] {
        let env = TestEnv::new(&format!("expired-{seconds}"));
        let valid = Duration::from_secs(seconds);
        store_certificates(&env, ca, valid);
        let end = SystemTime::now() + valid;
        let tls = json!({"mode": "Secret", "secretRef": {"name": "server"}, "clientSecretRef": {"name": "client"}});
        env.apply(
            "c",
            json!({"servers": 3, "clientDaemonSet": true, "tls": tls}),
        );
        let mut was_ready = false;
        while SystemTime::now() < end {
            was_ready = was_ready || env.condition("c", "Ready", "True").is_some();
            std::thread::sleep(Duration::from_secs(1));
        }
        if was_ready {
            return env;
        }
    }
    panic!("the cluster never became ready");
}

/// A reload has to be requested over TLS, which the expired certificate prevents.
#[test]
fn agents_whose_certificate_has_expired_get_a_new_one() {
    let ca = authority("ca");
    let env = start_and_expire(&ca);
    let before = env.server_uids("c");
    wait_for("the status names the cause", || {
        let status = env.get("c").map_err(|e| e.to_string())?["status"].to_string();
        status
            .contains("certificate has expired")
            .then_some(())
            .ok_or(status)
    });
    let node_agents = || {
        let selector = "consulcluster.dev/role=client-agent";
        let pods = env.kube.list(Resource::PODS, &env.namespace, selector);
        let uid = |pod: &Value| pod["metadata"]["uid"].to_string();
        pods.iter().map(uid).collect::<BTreeSet<_>>()
    };
    let expired = node_agents();
    store_certificates(&env, &ca, DAY);
    env.wait_replaced("c", &before);
    wait_until_secured(&env);
    let now = node_agents();
    assert!(!now.is_empty() && now.is_disjoint(&expired), "{now:?}");
}
