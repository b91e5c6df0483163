//! Changes and failures of the control plane, while requests flow.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Api, Backend, Client, Instance, LAST_RELEASE, Mesh, SERVERS, released_agent};

use crate::common::{client_as, rotate_ca, serials, unless_consul, upstreams, wait_until};

/// Runs `action` while sending requests to `api`, both on one open connection and on new ones. All requests must succeed.
fn under_traffic(client: &Client, action: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let is_over = AtomicBool::new(false);
    let rounds = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let traffic = scope.spawn(|| {
            let mut open = client.connect().expect("a connection");
            while !is_over.load(Ordering::SeqCst) {
                assert_eq!(open.outcome("/"), "api", "on the open connection");
                assert_eq!(client.outcome("/"), "api", "on a new connection");
                rounds.fetch_add(1, Ordering::SeqCst);
                // Pause to limit the load.
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        let _stop = Stop(&is_over);
        let some_more = || {
            let goal = rounds.load(Ordering::SeqCst) + 10;
            wait_until("requests flow", || {
                rounds.load(Ordering::SeqCst) > goal || traffic.is_finished()
            });
        };
        some_more();
        action();
        some_more();
    });
}

/// Starts `api` and `web`. Their protocol is TCP, so each new connection makes a TLS handshake.
fn services(mesh: &Mesh, of_api: &Api, of_web: &Api) -> [Instance; 2] {
    of_api.intentions(
        "api",
        json!([{"Name": "*", "Action": "deny"}, {"Name": "web", "Action": "allow"}]),
    );
    let api = mesh.instance(of_api, "api", "api", json!({}));
    let web = mesh.instance(of_web, "web", "web", upstreams(&["api"]));
    web.port(9000).wait_for("/", "api");
    [api, web]
}

/// Checks that changes reach the sidecars of both services.
fn assert_changes_arrive(agent: &Api, api: &Instance, web: &Instance) {
    let batch = client_as(agent, "batch", api);
    assert_eq!(batch.outcome("/"), "closed");
    agent.delete_entry("service-intentions", "api");
    batch.wait_for("/", "api");
    agent.set_health("api", "critical");
    web.port(9000).wait_for("/", "closed");
}

#[test]
fn the_ca_rotates_without_a_failed_request() {
    let mut mesh = Mesh::new();
    let server = mesh.start_server();
    let client = mesh.start_agent("B", json!({"retry_join": [server.ip]}));
    mesh.cluster["B"].wait_for_leader();
    let both = services(&mesh, &server, &client);
    under_traffic(&both[1].port(9000), || {
        let before = both.each_ref().map(|instance| serials(&instance.envoy));
        rotate_ca(&server);
        for (instance, before) in both.iter().zip(before) {
            wait_until("the sidecar has a new certificate", || {
                serials(&instance.envoy)
                    .iter()
                    .any(|serial| !before.contains(serial))
            });
        }
    });
    // A client that trusts only the new root can connect.
    let roots = server.get("connect/ca/roots");
    let mut roots = roots["Roots"].as_array().expect("a list").iter();
    let active = roots.find(|root| root["Active"] == true).expect("a root");
    let active = active["RootCert"].as_str().expect("PEM");
    let direct = both[0]
        .port(21000)
        .mutual_tls(active, Some(&server.leaf("web")));
    assert_eq!(direct.outcome("/"), "api");
}

#[test]
fn a_failover_is_added_and_removed_without_a_failed_request() {
    if !unless_consul("switches before the new clusters are warm") {
        return;
    }
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let [_api, web] = services(&mesh, &agent, &agent);
    let wait_for_clusters = |count: u64| {
        wait_until("the clusters have changed", || {
            web.envoy.stat("^cluster_manager.active_clusters") == count
        });
    };
    let before = web.envoy.stat("^cluster_manager.active_clusters");
    under_traffic(&web.port(9000), || {
        let failover = json!({"*": {"Service": "backup"}});
        agent.entry(json!({"Kind": "service-resolver", "Name": "api", "Failover": failover}));
        wait_for_clusters(before + 2);
        agent.delete_entry("service-resolver", "api");
        wait_for_clusters(before);
    });
}

#[test]
fn sidecars_connect_with_tls_1_2_under_a_p384_ca() {
    let mut mesh = Mesh::new();
    let connect = json!({"ca_config": {"private_key_type": "ec", "private_key_bits": 384}});
    let agent = mesh.start_agent(
        "A",
        json!({"server": true, "bootstrap": true, "connect": connect}),
    );
    agent.leaf("first");
    assert_eq!(
        agent.get("connect/ca/roots")["Roots"][0]["PrivateKeyBits"],
        384
    );
    agent.entry(json!({"Kind": "mesh", "TLS": {"Incoming": {"TLSMaxVersion": "TLSv1_2"}}}));
    services(&mesh, &agent, &agent);
}

#[test]
fn the_leader_is_killed_without_a_failed_request() {
    let mut mesh = Mesh::new();
    let join = json!([mesh.cluster["A"].ip]);
    for name in SERVERS {
        mesh.start_agent(
            name,
            json!({"server": true, "bootstrap_expect": 3, "retry_join": join}),
        );
    }
    let client = mesh.start_agent("D", json!({"retry_join": join}));
    mesh.cluster.wait_for_voters(&SERVERS);
    client.leaf("first");
    let leader = mesh.cluster.leader_among(&SERVERS);
    let others: Vec<&str> = SERVERS.into_iter().filter(|name| *name != leader).collect();
    let follower = Api {
        ip: mesh.cluster[others[0]].ip,
        ..client.clone()
    };
    let [api, web] = services(&mesh, &client, &follower);
    under_traffic(&web.port(9000), || {
        mesh.cluster[&leader].kill();
        mesh.cluster.leader_among(&others);
        client.leaf("after-the-election");
    });
    assert_changes_arrive(&client, &api, &web);
}

#[test]
fn the_agent_restarts_without_a_failed_request() {
    if !unless_consul("fails new connections while the agent starts") {
        return;
    }
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let [api, web] = services(&mesh, &agent, &agent);
    // A TTL check keeps its status across a restart only after it has been updated.
    agent.set_health("api", "passing");
    under_traffic(&web.port(9000), || {
        let before = [&api, &web].map(|instance| serials(&instance.envoy));
        mesh.cluster["A"].kill();
        mesh.start_server();
        for (instance, before) in [&api, &web].into_iter().zip(before) {
            wait_until("the sidecar has a certificate of the new process", || {
                serials(&instance.envoy)
                    .iter()
                    .any(|serial| !before.contains(serial))
            });
        }
    });
    assert_changes_arrive(&agent, &api, &web);
}

#[test]
#[ignore = "make test-all"]
fn sidecars_get_updates_while_the_servers_run_the_previous_release() {
    if !unless_consul("cannot join them") {
        return;
    }
    let mut mesh = Mesh::new();
    mesh.cluster["A"].set_program(&released_agent(LAST_RELEASE));
    mesh.cluster["A"].start(&[
        "-server",
        "-bootstrap",
        "-hcl",
        "connect { enabled = true }",
    ]);
    let client = mesh.start_agent("B", json!({"retry_join": [mesh.cluster["A"].ip]}));
    client.leaf("first");
    let [api, web] = services(&mesh, &client, &client);
    assert_changes_arrive(&client, &api, &web);
}

#[test]
fn gateway_applies_a_new_intention_while_the_certificate_of_another_service_is_pending() {
    if !unless_consul("has other limits for signing") {
        return;
    }
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let legacy = Backend::start("legacy", (mesh.new_ip(), 8080).into());
    let service = json!({"Service": "legacy", "Address": legacy.address.ip(), "Port": 8080});
    agent.call(
        "PUT",
        "catalog/register",
        &json!({"Node": "outside", "Address": agent.ip, "Service": service}),
    );
    let link = |services: Value| {
        agent.entry(json!({"Kind": "terminating-gateway", "Name": "exit", "Services": services}))
    };
    link(json!([{"Name": "legacy"}]));
    let (_, gateway) = mesh.gateway(&agent, "terminating", "exit");
    let web = mesh.instance(&agent, "web", "web", upstreams(&["legacy"]));
    web.port(9000).wait_for("/", "legacy");

    let config = json!({"Provider": "consul", "Config": {"CSRMaxPerSecond": 0.0001}});
    agent.call("PUT", "connect/ca/configuration", &config);
    agent.leaf("the-last-one");
    link(json!([{"Name": "legacy"}, {"Name": "unsigned"}]));
    agent.intentions("legacy", json!([{"Name": "web", "Action": "deny"}]));
    web.port(9000).wait_for_all("/", &["closed"]);
    assert_eq!(
        serials(&gateway).len(),
        1,
        "the other certificate is still missing"
    );
}

#[test]
#[ignore = "make test-all"]
fn a_prepared_query_keeps_its_instances_while_their_datacenter_does_not_answer() {
    if !unless_consul("drops them") {
        return;
    }
    let mut mesh = Mesh::new();
    let server = |datacenter: &str, join: Value| {
        json!({"server": true, "bootstrap": true, "datacenter": datacenter, "primary_datacenter": "dc1",
               "retry_join_wan": join, "performance": {"rpc_hold_timeout": "100ms"}})
    };
    let east = mesh.start_agent("A", server("dc1", json!([])));
    east.leaf("first");
    let west = mesh.start_agent("B", server("dc2", json!([east.ip])));
    west.leaf("first");
    let query =
        json!({"Name": "any", "Service": {"Service": "api", "Failover": {"Datacenters": ["dc2"]}}});
    east.call("POST", "query", &query);
    let _api = mesh.instance(&west, "api", "api", json!({}));
    let mut sidecar = upstreams(&["any"]);
    sidecar["Proxy"]["Upstreams"][0]["DestinationType"] = "prepared_query".into();
    let web = mesh.instance(&east, "web", "web", sidecar);
    web.port(9000).wait_for("/", "api");
    under_traffic(&web.port(9000), || {
        mesh.cluster["B"].kill();
        mesh.cluster["A"].wait_for_line("cannot read the instances of \"any\"");
    });
}

/// On this status code, consul-dataplane moves to another server, which may have a leader and thus the current intentions.
#[test]
#[ignore = "make test-all"]
fn a_server_without_a_leader_ends_the_streams_of_dataplanes_with_resource_exhausted() {
    if !unless_consul("leaves them open") {
        return;
    }
    let mut mesh = Mesh::new();
    let join = json!([mesh.cluster["A"].ip]);
    let [agent, ..] = SERVERS.map(|name| {
        mesh.start_agent(
            name,
            json!({"server": true, "bootstrap_expect": 3, "retry_join": join}),
        )
    });
    mesh.cluster.wait_for_voters(&SERVERS);
    let ip = mesh.new_ip();
    agent.call("PUT", "catalog/register", &json!({"Node": "pod", "Address": ip, "Service": {
        "Kind": "connect-proxy", "ID": "web-proxy", "Service": "web-proxy", "Address": ip, "Port": 21000,
        "Proxy": {"DestinationServiceName": "web", "LocalServicePort": 8080},
    }}));
    let envoy = mesh.envoy(&agent, ip, &["-proxy-id=web-proxy", "-node-name=pod"]);
    envoy.wait_until_ready();
    mesh.cluster["B"].kill();
    mesh.cluster["C"].kill();
    envoy.wait_for_line(": 8, this server has no leader");
    assert_eq!(serials(&envoy).len(), 1, "it keeps its configuration");
}
