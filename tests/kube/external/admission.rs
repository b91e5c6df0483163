//! Invalid values of `clientPods`, `externalAccess` and `federation` that the API server refuses.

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
            access(json!({"type": "HostPort", "externalTrafficPolicy": "Local"})),
            "externalTrafficPolicy needs type: LoadBalancer",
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

#[test]
fn a_federation_that_cannot_work_is_refused_with_a_remedy() {
    let spec = |datacenter: &str, secret: Option<&str>, more: Value| {
        let mut federation = json!({"primaryDatacenter": "dc1"});
        if let Some(secret) = secret {
            federation["secretName"] = json!(secret);
        }
        let mut spec = json!({
            "datacenter": datacenter, "externalAccess": {"type": "HostPort"}, "federation": federation,
        });
        for (field, value) in more.as_object().into_iter().flatten() {
            spec[field] = value.clone();
        }
        spec.as_object_mut()
            .expect("an object")
            .retain(|_, value| !value.is_null());
        spec
    };
    let none = Value::Null;
    let secret = Some("exported");
    let alone = spec("dc2", None, json!({"federation": null}));
    check(&[
        (
            None,
            spec("dc1", None, json!({"externalAccess": null})),
            "federation needs externalAccess",
        ),
        (
            None,
            spec("dc1", None, json!({"acl": {"enabled": false}})),
            "enable gossip, tls and acl",
        ),
        (
            None,
            spec("dc1", secret, none.clone()),
            "not allowed in the primary",
        ),
        (
            None,
            spec("dc2", None, none.clone()),
            "kubectl consulcluster federation-secret",
        ),
        (
            None,
            spec("dc2", secret, json!({"gossip": {"rotateDays": 30}})),
            "gossip key of the primary",
        ),
        (
            None,
            spec(
                "dc1",
                None,
                json!({"config": {"primary_datacenter": "dc3"}}),
            ),
            "remove that key from config",
        ),
        (
            Some(alone.clone()),
            spec("dc2", secret, none.clone()),
            "create another ConsulCluster",
        ),
        (
            Some(spec("dc2", secret, none)),
            alone,
            "create another ConsulCluster",
        ),
    ]);
}
