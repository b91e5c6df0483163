//! Config entries end to end: entries from configuration files, their validation, discovery chains, virtual addresses of
//! services, and the topology that the UI endpoints show.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use tests::{Agent, Cluster, SERVERS, eventually};

/// Bootstrap config entries. The splitter of `web` needs the protocol that a later entry sets.
const ENTRIES: &str = r#"
config_entries {
  bootstrap {
    kind   = "service-splitter"
    name   = "web"
    splits = [{ weight = 90 }, { weight = 10, service = "web-next" }]
  }
  bootstrap {
    kind   = "proxy-defaults"
    name   = "global"
    config { protocol = "http" }
  }
  bootstrap {
    kind   = "service-splitter"
    name   = "db"
    splits = [{ weight = 100, service_subset = "v9" }]
  }
}
"#;

/// Error for a change that would leave the splitter of `web` without an HTTP protocol.
const PROTOCOL_CONFLICT: &str = "discovery chain \"web\" uses a protocol \"tcp\" that does not permit advanced routing or splitting behavior";

/// The IPv4 addresses that an agent's DNS has for a name.
fn resolve(agent: &Agent, name: &str) -> Vec<String> {
    let answer = tests::resolve(agent, name, RecordType::A);
    answer.answers.iter().map(|r| r.data.to_string()).collect()
}

fn sidecar(of: &str) -> String {
    let service = json!({"Kind": "connect-proxy", "Service": format!("{of}-proxy"), "Port": 20000,
                         "Proxy": {"DestinationServiceName": of}});
    json!({"Node": "n", "Address": "10.0.0.1", "Service": service}).to_string()
}

/// Waits until all of these agents know the virtual IP of a service, and returns it.
#[track_caller]
fn virtual_ip(cluster: &Cluster, names: &[&str], service: &str) -> String {
    let name = format!("{service}.virtual.consul.");
    let found = names.iter().map(|agent| {
        eventually(
            &format!("{agent} knows an address for {service}"),
            || match resolve(&cluster[*agent], &name).as_slice() {
                [address] => Ok(address.clone()),
                other => Err(format!("{other:?}")),
            },
        )
    });
    let found: Vec<String> = found.collect();
    assert!(
        found.iter().all(|address| *address == found[0]),
        "{found:?}"
    );
    found[0].clone()
}

#[test]
fn config_entries_from_files_are_written_once_and_stay_consistent() {
    let mut cluster = Cluster::new();
    let file = cluster.path("entries.hcl");
    fs::write(&file, ENTRIES).expect("a file");
    let file = file.to_str().expect("UTF-8").to_owned();
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
    cluster["A"]
        .wait_for_line("consul: applied configuration entry: kind=service-splitter name=web");
    cluster["A"].wait_for_line("failed to apply configuration entry \"service-splitter\" / \"db\"");
    for name in ["B", "C"] {
        cluster[name].start(&["-server", "-config-file", &file]);
        cluster[name].wait_until_up();
    }
    let a = cluster.address("A");
    let b = cluster.address("B");
    let c = cluster.address("C");
    cluster["A"].cli(&["join", &b, &c]).success();
    cluster.wait_for_voters(&SERVERS);
    cluster["D"].start(&["-retry-join", &a]);
    cluster["D"].wait_until_up();
    cluster["D"].wait_for_leader();

    for name in ["A", "B", "C", "D"] {
        let chain = eventually("the chain is the same everywhere", || {
            let chain: Value = cluster[name].json("/v1/discovery-chain/web")["Chain"].clone();
            match chain["StartNode"].as_str() {
                Some("splitter:web.default.default") => Ok(chain),
                other => Err(format!("{other:?}")),
            }
        });
        let splits = &chain["Nodes"]["splitter:web.default.default"]["Splits"];
        assert_eq!(
            (&splits[0]["Weight"], &splits[1]["Weight"]),
            (&json!(90), &json!(10)),
            "{name}"
        );
    }
    let none = cluster["B"].get("/v1/config/service-splitter/db");
    assert_eq!(none.status, 404, "{}", none.text());

    // No agent allows the deletion of an entry that the chain needs.
    for name in ["A", "C", "D"] {
        let reply = cluster[name]
            .http()
            .delete("/v1/config/proxy-defaults/global")
            .expect("an answer");
        assert_eq!(reply.status, 500);
        assert!(reply.text().contains(PROTOCOL_CONFLICT), "{}", reply.text());
    }

    // Virtual addresses survive a change of the leader, and the next service gets a new one.
    cluster["D"].put("/v1/catalog/register", &sidecar("pay"));
    let everywhere = ["A", "B", "C", "D"];
    let pay = virtual_ip(&cluster, &everywhere, "pay");
    let web = virtual_ip(&cluster, &everywhere, "web");
    assert!(pay.starts_with("240.0.0.") && pay != web, "{pay} {web}");
    let leader = cluster.leader_among(&SERVERS);
    cluster[leader.as_str()].kill();
    let others: Vec<&str> = SERVERS.into_iter().filter(|name| *name != leader).collect();
    cluster.leader_among(&others);
    cluster["D"].put("/v1/catalog/register", &sidecar("cart"));
    let mut agents = others.clone();
    agents.push("D");
    let cart = virtual_ip(&cluster, &agents, "cart");
    assert_eq!(virtual_ip(&cluster, &agents, "pay"), pay);
    assert!(cart != pay && cart != web, "{cart} {pay} {web}");
    assert_eq!(resolve(&cluster["D"], "pay.connect.consul."), ["10.0.0.1"]);
}

/// Name and source of each service on one side of a topology.
fn linked_services(topology: &Value, side: &str) -> Vec<String> {
    let links = topology[side].as_array().expect("a list").iter();
    let text = |link: &Value, name: &str| link[name].as_str().expect("a text").to_owned();
    links
        .map(|link| format!("{} {}", text(link, "Name"), text(link, "Source")))
        .collect()
}

fn topology_path(service: &str) -> String {
    format!("/v1/internal/ui/service-topology/{service}")
}

/// Registers a mesh. `web` has the upstream `orders`, which redirects to `db`. `api` has a transparent proxy. `door` is an
/// ingress gateway for `web`.
fn register_mesh(d: &Agent) {
    let register = |service: Value| {
        let body = json!({"Node": "n", "Address": "10.0.0.1", "Service": service});
        d.put("/v1/catalog/register", &body.to_string());
    };
    let proxy = |of: &str, fields: Value| {
        let mut proxy = json!({"DestinationServiceName": of});
        for (name, value) in fields.as_object().expect("fields") {
            proxy[name] = value.clone();
        }
        json!({"Kind": "connect-proxy", "Service": format!("{of}-proxy"), "Port": 20000, "Proxy": proxy})
    };

    let to = json!({"Upstreams": [{"DestinationName": "orders", "LocalBindPort": 1}]});
    for name in ["web", "api", "db", "old"] {
        register(json!({"Service": name}));
    }
    register(proxy("web", to));
    register(proxy("api", json!({"Mode": "transparent"})));
    register(proxy("db", json!({})));

    let entry = |entry: Value| d.put("/v1/config", &entry.to_string());
    entry(json!({"Kind": "service-resolver", "Name": "orders", "Redirect": {"Service": "db"}}));
    entry(json!({"Kind": "ingress-gateway", "Name": "door",
                 "Listeners": [{"Port": 8080, "Protocol": "tcp", "Services": [{"Name": "web"}]}]}));
    register(json!({"Kind": "ingress-gateway", "Service": "door", "Port": 8080}));
}

#[track_caller]
fn assert_topology(agent: &Agent) {
    let get = |of: &str| agent.json(&topology_path(of));
    let web = get("web?kind=");
    assert_eq!(
        linked_services(&web, "Upstreams"),
        ["orders routing-config"]
    );
    let expected = ["api default-allow", "door proxy-registration"];
    assert_eq!(linked_services(&web, "Downstreams"), expected);

    let db = get("db?kind=");
    let expected = ["api default-allow", "web proxy-registration"];
    assert_eq!(linked_services(&db, "Downstreams"), expected);

    let api = get("api?kind=");
    assert_eq!(api["TransparentProxy"], true);
    let expected = [
        "db default-allow",
        "old default-allow",
        "web default-allow",
        "orders routing-config",
    ];
    assert_eq!(linked_services(&api, "Upstreams"), expected);

    let door = get("door?kind=ingress-gateway");
    assert_eq!(
        linked_services(&door, "Upstreams"),
        ["web proxy-registration"]
    );
    let behind = agent.json("/v1/internal/ui/gateway-services-nodes/door");
    assert_eq!(
        behind[0]["GatewayConfig"]["Addresses"],
        json!(["web.ingress.dc1.consul:8080"])
    );

    let services = agent.json("/v1/internal/ui/services");
    let of = |name: &str| {
        let services = services.as_array().expect("a list").iter();
        let mut found = services.filter(|service| service["Name"] == name);
        found.next().expect("it is there").clone()
    };
    let web = of("web");
    assert_eq!(web["ConnectedWithProxy"], true);
    assert_eq!(web["ConnectedWithGateway"], true);
    assert_eq!(of("old")["ConnectedWithProxy"], false);
    assert_eq!(of("db")["ConnectedWithGateway"], false);
    assert_eq!(of("door")["GatewayConfig"]["AssociatedServiceCount"], 1);
}

#[test]
fn servers_and_clients_show_the_same_topology() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_until_up();
    let a = cluster.address("A");
    cluster["D"].start(&["-retry-join", &a]);
    cluster["D"].wait_until_up();
    cluster["D"].wait_for_leader();
    let d = &cluster["D"];
    register_mesh(d);
    for name in ["A", "D"] {
        assert_topology(&cluster[name]);
    }

    // An intention that denies a connection removes it from the topology, and wakes a blocking query.
    let index = d.get(&topology_path("db?kind=")).index();
    thread::scope(|scope| {
        let query =
            scope.spawn(|| d.json(&topology_path(&format!("db?kind=&index={index}&wait=60s"))));
        let sources = json!([{"Name": "api", "Action": "deny"}]);
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources});
        d.put("/v1/config", &entry.to_string());
        let db = query.join().expect("an answer");
        assert_eq!(
            linked_services(&db, "Downstreams"),
            ["web proxy-registration"]
        );
    });
    let intentions = d.json("/v1/internal/ui/gateway-intentions/door");
    assert_eq!(intentions, json!([]), "none for web");
}

#[test]
fn an_invalid_entry_prevents_the_start_and_the_error_names_its_position() {
    let mut cluster = Cluster::new();
    let file = cluster.path("wrong.hcl");
    fs::write(
        &file,
        "config_entries {\n  bootstrap {\n    kind = \"service-splitter\"\n  }\n}\n",
    )
    .expect("a file");
    let file = file.to_str().expect("UTF-8").to_owned();
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
    let (code, process) = cluster["A"].wait_for_exit();
    assert_eq!(code, Some(1));
    let position = format!("{file}:2:13: config_entries.bootstrap: Name is required");
    assert!(process.stderr().contains(&position), "{}", process.stderr());
}

#[test]
fn an_agent_merges_central_configuration_into_its_proxies() {
    let mut cluster = Cluster::bootstrapped();
    let a = cluster.address("A");
    let off = "enable_central_service_config = false";
    cluster["D"].start(&["-retry-join", &a]);
    cluster["E"].start(&["-retry-join", &a, "-hcl", off]);
    let set_protocol = |protocol: &str| {
        let entry =
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": protocol}});
        cluster["A"].put("/v1/config", &entry.to_string());
    };
    set_protocol("http");
    let proxy = json!({"Kind": "connect-proxy", "Name": "p", "Port": 20000,
        "Proxy": {"DestinationServiceName": "web", "Config": {"own": 1}}});
    let merged = json!({"own": 1, "protocol": "http"});
    for (name, wanted) in [("A", &merged), ("D", &merged), ("E", &json!({"own": 1}))] {
        cluster[name].wait_for_leader();
        let http = cluster[name].http();
        let reply = http.put("/v1/agent/service/register", proxy.to_string());
        assert_eq!(reply.expect("an answer").status, 200);
        eventually(&format!("{name} shows {wanted}"), || {
            let shown = cluster[name].json("/v1/agent/service/p");
            (shown["Proxy"]["Config"] == *wanted)
                .then_some(())
                .ok_or(shown)
        });
    }

    let client = &cluster["D"];
    let mut shown = client.json("/v1/agent/service/p");
    thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            // The hash also changes when the agent learns the proxy's virtual address.
            while shown["Proxy"]["Config"]["protocol"] == "http" {
                let hash = shown["ContentHash"].as_str().expect("a hash").to_owned();
                shown = client.json(&format!("/v1/agent/service/p?hash={hash}"));
                assert_ne!(shown["ContentHash"], hash);
            }
            shown
        });
        set_protocol("grpc");
        let shown = waiting.join().expect("an answer");
        assert_eq!(shown["Proxy"]["Config"]["protocol"], "grpc");
    });
}

/// If the response has no index, consul-template polls in a tight loop and never renders.
#[test]
fn the_empty_list_of_peerings_has_an_index_and_blocks() {
    let cluster = Cluster::single_server();
    let index = cluster["A"].get("/v1/peerings").index();
    let began = Instant::now();
    let listed = cluster["A"].json(&format!("/v1/peerings?index={index}&wait=300ms"));
    assert!(began.elapsed() >= Duration::from_millis(300));
    assert_eq!(listed, json!([]));
}

#[test]
fn concurrent_changes_of_the_intentions_of_one_service_all_succeed() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    let a = &cluster["A"];
    a.wait_until_up();
    a.wait_for_leader();
    thread::scope(|scope| {
        for n in 0..40 {
            scope.spawn(move || {
                let path = format!("/v1/connect/intentions/exact?source=s{n}&destination=db");
                a.put(&path, r#"{"Action": "deny"}"#);
            });
        }
    });
    let all = a.json("/v1/connect/intentions");
    assert_eq!(all.as_array().map(Vec::len), Some(40));
}
