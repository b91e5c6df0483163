//! What the API server refuses of `clientPods`, `externalAccess` and `federation`.

use serde_json::{Value, json};
use tests::{Options, TestEnv};

fn check(cases: &[(Option<Value>, Value, &str)]) {
    let options = Options {
        no_operator: true,
        ..Options::default()
    };
    let env = TestEnv::with("external-admission", &options);
    for (number, (before, spec, expected)) in cases.iter().enumerate() {
        let name = format!("c{number}");
        if let Some(before) = before {
            env.apply(&name, before.clone());
        }
        let error = env.try_apply(&name, spec.clone()).expect_err(expected);
        assert!(error.message.contains(expected), "{spec}: {error}");
    }
}

#[test]
fn settings_that_would_cut_off_agents_are_refused_with_a_remedy() {
    let ports = json!({"type": "HostPort"});
    let access = |more: Value| json!({"externalAccess": more});
    check(&[
        (
            None,
            json!({"clientPods": {"hostPorts": true}}),
            "need clientDaemonSet: true",
        ),
        (
            None,
            json!({"clientDaemonSet": true, "clientPods": {"hostPath": "/var/../etc"}}),
            "clientPods.hostPath",
        ),
        (
            Some(json!({"clients": 1})),
            json!({"clients": 1, "clientPods": {"storage": {}}}),
            "set clients: 0 first",
        ),
        (
            None,
            json!({"clients": 1, "externalAccess": ports}),
            "use clientDaemonSet",
        ),
        (
            None,
            json!({"networkPolicy": true, "externalAccess": ports}),
            "use a firewall",
        ),
        (
            Some(access(ports.clone())),
            json!({"networkPolicy": true}),
            "change externalAccess first",
        ),
        (
            None,
            json!({"config": {"advertise_addr_wan": "192.0.2.1"}, "externalAccess": ports}),
            "remove advertise_addr",
        ),
        (
            None,
            access(json!({"type": "HostPort", "clientGossipPort": 8301})),
            "such as 8303",
        ),
        (
            None,
            access(json!({"type": "HostPort", "loadBalancerClass": "a"})),
            "need type: LoadBalancer",
        ),
        (
            None,
            access(json!({"type": "HostPort", "certificateNames": ["1.2.3"]})),
            "certificateNames[0]",
        ),
        (
            None,
            access(json!({"type": "NodePort"})),
            "\"HostPort\", \"LoadBalancer\"",
        ),
    ]);
}
