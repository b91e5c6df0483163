use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::{Value, json};

use super::*;
use crate::fixtures::{cluster, parse};

const BALANCED: &str = "{servers: 3, externalAccess: {type: LoadBalancer}}";

fn set(spec: &str, replicas: usize) -> StatefulSet {
    objects::servers(&cluster(spec), "agent:1", replicas, None).typed
}

/// A StatefulSet for the first spec, and one pod for each of the others.
fn running(template: &str, pods: &[&str]) -> KubeObjects {
    let pod = |(ordinal, spec): (usize, &&str)| {
        let metadata =
            json!({"name": format!("demo-server-{ordinal}"), "uid": format!("uid-{ordinal}")});
        let spec = set(spec, 1).spec.unwrap().template.spec;
        parse(json!({"metadata": metadata, "spec": spec}))
    };
    KubeObjects {
        servers: Some(set(template, pods.len())),
        pods: pods.iter().enumerate().map(pod).collect(),
        ..KubeObjects::default()
    }
}

fn services(ingress: &[Value]) -> Vec<Service> {
    let service = |(ordinal, entry): (usize, &Value)| {
        let metadata = json!({"name": format!("demo-server-{ordinal}")});
        let status = json!({"loadBalancer": {"ingress": [entry]}});
        parse(json!({"metadata": metadata, "status": status}))
    };
    ingress.iter().enumerate().map(service).collect()
}

fn with_addresses(last_bytes: &[u8]) -> Vec<Service> {
    let entries = last_bytes.iter();
    let entries = entries.map(|byte| json!({"ip": format!("192.0.2.{byte}")}));
    services(&entries.collect::<Vec<_>>())
}

/// The load balancers before any address is recorded.
fn unrecorded(spec: &str, objects: &KubeObjects, services: &[Service]) -> Balancers {
    Balancers::new(&cluster(spec), objects, services, &Data::new())
}

#[test]
fn servers_are_blocked_until_their_load_balancers_have_an_ip_address() {
    let found = services(&[
        json!({"ip": "192.0.2.1"}),
        json!({"hostname": "lb.example"}),
    ]);
    let balancers = unrecorded(BALANCED, &KubeObjects::default(), &found);
    let address = recorded_address(&balancers.data, 0);
    assert_eq!(address, "192.0.2.1".parse().ok());
    let [named, pending] = balancers.problems() else {
        panic!("{balancers:?}")
    };
    assert!(named.to_string().contains("type: HostPort"), "{named}");
    assert!(pending.object.ends_with("demo-server-2"), "{pending}");
    assert!(named.blocks.servers() && pending.blocks.servers());
}

#[test]
fn per_client_connection_limit_is_off_unless_the_spec_sets_it() {
    let limits = |more: &str| {
        let spec = format!("{{externalAccess: {{type: LoadBalancer}}, {more}}}");
        let data = unrecorded(&spec, &KubeObjects::default(), &with_addresses(&[1])).data;
        let mut file: Value = serde_json::from_str(&data["lan-0.json"]).unwrap();
        file["limits"].take()
    };
    assert_eq!(limits(""), json!({"rpc_max_conns_per_client": 0}));
    for own in [
        "config: {limits: {rpc_max_conns_per_client: 7}}",
        "extraArgs: ['-hcl=limits { rpc_max_conns_per_client = 7 }']",
    ] {
        assert_eq!(limits(own), Value::Null, "{own}");
    }
}

#[test]
fn load_balancer_service_is_kept_while_a_pod_advertises_its_address() {
    let needed = |spec: &str, objects: &KubeObjects| {
        let balancers = unrecorded(spec, objects, &[]);
        (balancers.needed, balancers.has_lan)
    };
    let all = running(BALANCED, &[BALANCED; 3]);
    assert_eq!(needed("{}", &all), (vec![0, 1, 2], true));
    let single = BALANCED.replace('3', "1");
    assert_eq!(needed(&single, &all), (vec![0, 1, 2], true));
    let last = running("{}", &["{}", BALANCED, "{}"]);
    assert_eq!(needed("{}", &last), (vec![1], true));
    let wan = "{externalAccess: {type: LoadBalancer, agents: false}}";
    assert_eq!(needed(wan, &last), (vec![0, 1, 2], true));
    assert_eq!(
        needed(wan, &running(wan, &[wan; 3])),
        (vec![0, 1, 2], false)
    );
    assert_eq!(needed("{}", &running("{}", &["{}"; 3])), (vec![], false));
}

#[test]
fn address_change_marks_only_the_affected_pod_as_outdated() {
    let cluster = cluster(BALANCED);
    let mut objects = running(BALANCED, &[BALANCED; 3]);
    let former = |balancers: &Balancers| {
        let uids = balancers
            .data
            .values()
            .filter(|value| value.starts_with("uid"));
        uids.cloned().collect::<Vec<_>>()
    };
    let first = unrecorded(BALANCED, &objects, &with_addresses(&[1, 2, 3]));
    assert!(former(&first).is_empty());

    let pending = Balancers::new(&cluster, &objects, &with_addresses(&[1, 2]), &first.data);
    assert_eq!(pending.data, first.data);
    assert_eq!(pending.problems()[0].blocks, Blocks::Nothing);

    let moved = with_addresses(&[1, 2, 9]);
    let changed = Balancers::new(&cluster, &objects, &moved, &first.data);
    let again = Balancers::new(&cluster, &objects, &moved, &changed.data);
    assert_eq!(former(&again), ["uid-2"]);
    objects.pods[2].metadata.uid = Some("uid-new".to_owned());
    assert!(former(&Balancers::new(&cluster, &objects, &moved, &again.data)).is_empty());
}

#[test]
fn a_new_server_without_an_address_blocks_no_other_server() {
    let five = BALANCED.replace('3', "5");
    let objects = running(BALANCED, &[BALANCED; 3]);
    let balancers = unrecorded(&five, &objects, &with_addresses(&[1, 2, 3, 4]));
    assert_eq!(balancers.problems()[0].blocks, Blocks::Nothing);
    assert!(balancers.missing_for_new.unwrap().contains("demo-server-4"));
}
