//! Measures catalog sync into three servers with TLS and ACLs: the first sync of many Services, how soon DNS reflects a pod's
//! readiness, and the operator's memory.
//!
//! The Services are headless and have no selector, so neither kube-proxy nor a controller processes them. The only pod is on a
//! node without a kubelet. The benchmark writes its status, and the Kubernetes controller writes its EndpointSlice.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use tests::{Http, Kube, Options, Resource, TestEnv, image, kubectl, resolve_at, wait_for};

use crate::table::{Row, count, row};
use crate::usage::memory;

const SYNCS: Resource = Resource::new("apis/consulcluster.dev/v1alpha1", "consulcatalogsyncs");
const SLICES: Resource = Resource::new("apis/discovery.k8s.io/v1", "endpointslices");
const ENDPOINTS_PER_SERVICE: u64 = 10;
/// How often the pod stops being ready.
const ROUNDS: usize = 15;
/// Longer than the 30 s after which the sync compares the catalog again.
const REST: Duration = Duration::from_secs(32);
/// Where the operator serves its metrics.
const LISTEN: &str = "127.0.39.1:18080";

pub(super) fn measure(services: u64) -> [Row; 3] {
    let options = Options {
        no_operator: true,
        ..Default::default()
    };
    let env = TestEnv::with("sync", &options).without_security();
    let operator =
        env.start_operator(&["--catalog-sync", "--agents", "direct", "--listen", LISTEN]);
    let mut spec = json!({
        "servers": 3, "dns": {"enabled": true},
        "gossip": {"enabled": true}, "tls": {"mode": "Generated"}, "acl": {"enabled": true},
    });
    env.apply("c", spec.clone());
    create_services(&env, services);
    env.wait_ready("c");
    allow_dns(&env);

    let before = memory(operator.pid());
    let mut peak = 0;
    let start = Instant::now();
    spec["catalogSync"] = json!({"toConsul": {"namespaceSuffix": false}});
    env.apply("c", spec);
    let endpoints = services * ENDPOINTS_PER_SERVICE;
    wait_for("the first sync", || {
        peak = peak.max(memory(operator.pid()));
        let registered = metric("objects");
        (registered >= endpoints as f64)
            .then_some(())
            .ok_or(registered)
    });
    let first_sync = start.elapsed().as_secs_f64();
    let delays = delays(&env);

    let start = Instant::now();
    while start.elapsed() < REST {
        peak = peak.max(memory(operator.pid()));
        std::thread::sleep(Duration::from_millis(20));
    }

    // No operator will be there to remove the finalizer.
    let sync = SYNCS.one(&env.namespace, "c");
    operator.kill();
    env.kube
        .patch(&sync, &json!({"metadata": {"finalizers": null}}))
        .expect("patched");
    let number = |things: u64| count(usize::try_from(things).expect("a number"));
    [
        row(
            format!(
                "catalog sync: first sync of {} Services with {} endpoints",
                number(services),
                number(endpoints)
            ),
            "s",
        )
        .ours(first_sync),
        row(
            "catalog sync: additional memory of the operator, at its peak",
            "MB",
        )
        .ours(peak.saturating_sub(before) as f64 / 1e6),
        row(
            format!(
                "catalog sync: a pod stops being ready, until it is out of DNS, median of {ROUNDS}"
            ),
            "ms",
        )
        .ours(delays),
    ]
}

/// The value of `operator_catalog_sync_NAME`; 0 before the sync runs.
fn metric(name: &str) -> f64 {
    let address = LISTEN.parse().expect("an address");
    let text = Http { address }
        .get("/metrics")
        .expect("the operator answers")
        .text();
    let line = text
        .lines()
        .find(|line| line.starts_with(&format!("operator_catalog_sync_{name}{{")));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok())
        .unwrap_or(0.0)
}

/// Lets the anonymous token, which DNS uses, read the catalog.
fn allow_dns(env: &TestEnv) {
    let template = "go-template={{.data.token | base64decode}}";
    let token = kubectl(&[
        "-n",
        &env.namespace,
        "get",
        "secret",
        "c-security",
        "-o",
        template,
    ])
    .expect("a token");
    let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
    for (path, body) in [
        ("/v1/acl/policy", json!({"Name": "dns", "Rules": rules})),
        (
            "/v1/acl/token/00000000-0000-0000-0000-000000000002",
            json!({"Policies": [{"Name": "dns"}]}),
        ),
    ] {
        let path = Kube::secure_path(&env.namespace, "c-server-0", path, &token);
        let reply = env
            .kube
            .raw("PUT", &path, body.to_string().as_bytes())
            .expect("a response");
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
}

fn create_services(env: &TestEnv, services: u64) {
    const THREADS: u64 = 4;
    let kube = &env.kube;
    let namespace = &env.namespace;
    let create = |number: u64| {
        let name = format!("service-{number}");
        let service = json!({"metadata": {"name": name}, "spec": {"clusterIP": "None", "ports": [{"name": "http", "port": 80}]}});
        kube.create(&Resource::SERVICES.list(namespace), &service)
            .expect("a Service");
        let endpoint = |pod: u64| {
            let host = number * ENDPOINTS_PER_SERVICE + pod;
            json!({
                "addresses": [format!("10.{}.{}.{}", 128 + (host >> 16), (host >> 8) & 255, host & 255)],
                "conditions": {"ready": true}, "nodeName": format!("node-{}", host % 500), "zone": "zone-a",
                "targetRef": {"kind": "Pod", "namespace": namespace, "name": format!("{name}-7d9c5b6f4d-{pod:05}")},
            })
        };
        let slice = json!({
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name, "service.kubernetes.io/headless": ""}},
            "addressType": "IPv4", "ports": [{"name": "http", "port": 8080}],
            "endpoints": (0..ENDPOINTS_PER_SERVICE).map(endpoint).collect::<Vec<_>>(),
        });
        kube.create(&SLICES.list(namespace), &slice)
            .expect("a slice");
    };
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            scope.spawn(move || {
                (0..services)
                    .filter(|it| it % THREADS == thread)
                    .for_each(create)
            });
        }
    });
}

/// Milliseconds from the change of a pod's condition until a server's DNS no longer returns the pod.
fn delays(env: &TestEnv) -> Vec<f64> {
    let kube = &env.kube;
    let namespace = &env.namespace;

    kube.create("/api/v1/nodes", &json!({"metadata": {"name": namespace}}))
        .expect("a node");
    let security = json!({
        "runAsNonRoot": true, "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    let pod = json!({
        "metadata": {"name": "probe", "labels": {"app": "probe"}},
        "spec": {
            "nodeName": namespace, "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "probe", "image": image("agent"), "securityContext": security}],
        },
    });
    kube.create(&Resource::PODS.list(namespace), &pod)
        .expect("a pod");

    let service = json!({"metadata": {"name": "probe"}, "spec": {"clusterIP": "None", "selector": {"app": "probe"}, "ports": [{"port": 80}]}});
    kube.create(&Resource::SERVICES.list(namespace), &service)
        .expect("a Service");
    let server: Value = env.servers("c").remove(0);
    let server = server["status"]["podIP"]
        .as_str()
        .and_then(|ip| ip.parse().ok());
    let dns = SocketAddr::new(server.expect("an address"), 8600);

    let change = |ready: &str| {
        let status = json!({"status": {
            "phase": "Running", "podIP": "10.127.0.1", "podIPs": [{"ip": "10.127.0.1"}],
            "conditions": [{"type": "Ready", "status": ready}],
        }});
        // Lets the controller's cache catch up with its own write. It would otherwise back off for a second.
        std::thread::sleep(Duration::from_millis(100));
        let start = Instant::now();
        kube.patch(
            &format!("{}/status", Resource::PODS.one(namespace, "probe")),
            &status,
        )
        .expect("patched");
        while resolve_at(dns, "probe.service.consul.", RecordType::A)
            .answers
            .is_empty()
            == (ready == "True")
        {
            assert!(
                start.elapsed() < tests::DEADLINE,
                "DNS does not reflect Ready={ready}"
            );
            std::thread::sleep(Duration::from_millis(2));
        }
        start.elapsed().as_secs_f64() * 1e3
    };
    let round = |_| {
        change("True");
        change("False")
    };
    let delays = (0..ROUNDS).map(round).collect();
    // Deregister the pod now. Kubernetes would delete the pod of a deleted node later, which would cause a change while the sync
    // should be idle.
    let with_pod = metric("objects");
    kube.delete(&Resource::SERVICES.one(namespace, "probe"))
        .expect("deleted");
    wait_for("the pod is deregistered", || {
        let registered = metric("objects");
        (registered < with_pod).then_some(()).ok_or(registered)
    });
    kube.delete(&format!("/api/v1/nodes/{namespace}"))
        .expect("deleted");
    delays
}
