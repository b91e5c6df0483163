//! Properties that hold for any sequence of changes, lost responses and restarts.

use std::collections::{BTreeMap, BTreeSet};

use operator::catalog_sync::export::{self, Step, removal};
use operator::catalog_sync::sources::{Service, Slice};
use operator::catalog_sync::{Change, Key, import};
use operator::crd::ToConsul;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::world::{Catalog, KINDS, Namespace, OWNER, catalog_service, list, typed};

#[derive(Debug, Clone)]
enum Event {
    /// Sets a Service with its catalog name, or deletes it.
    Service(u8, Option<u8>),
    /// Sets an EndpointSlice with its Service and the readiness of its addresses, or deletes it.
    Slice(u8, Option<(u8, BTreeMap<u8, bool>)>),
    Step,
    /// A transaction is carried out, but its response is lost.
    LostResponse,
    /// The operator restarts, and initially receives only this many of the lists.
    Restart(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let slice = (0..4_u8, btree_map(0..60_u8, any::<bool>(), 0..40));
    prop_oneof![
        3 => (0..4_u8, option::weighted(0.8, 0..3_u8)).prop_map(|(id, name)| Event::Service(id, name)),
        4 => (0..6_u8, option::weighted(0.8, slice)).prop_map(|(id, slice)| Event::Slice(id, slice)),
        6 => Just(Event::Step),
        1 => Just(Event::LostResponse),
        1 => (0..=KINDS.len()).prop_map(Event::Restart),
    ]
}

#[derive(Default)]
struct Kubernetes {
    services: BTreeMap<u8, u8>,
    slices: BTreeMap<u8, (u8, BTreeMap<u8, bool>)>,
}

fn service(id: u8, name: u8) -> Value {
    json!({
        "kind": "Service", "spec": {"ports": [{"port": 80}]},
        "metadata": {"namespace": "shop", "name": format!("s{id}"), "annotations": {"consul.hashicorp.com/service-name": format!("n{name}")}},
    })
}

fn slice(id: u8, (service, addresses): &(u8, BTreeMap<u8, bool>)) -> Value {
    let endpoint = |(host, ready): (&u8, &bool)| json!({"addresses": [format!("10.0.0.{host}")], "conditions": {"ready": ready}});
    json!({
        "kind": "EndpointSlice", "addressType": "IPv4", "ports": [{"port": 8080}],
        "metadata": {"namespace": "shop", "name": format!("e{id}"), "labels": {"kubernetes.io/service-name": format!("s{service}")}},
        "endpoints": addresses.iter().map(endpoint).collect::<Vec<_>>(),
    })
}

impl Kubernetes {
    fn objects(&self) -> Vec<Value> {
        let services = self.services.iter().map(|(id, name)| service(*id, *name));
        services
            .chain(self.slices.iter().map(|(id, it)| slice(*id, it)))
            .collect()
    }

    /// The instances that belong in the catalog, with their status.
    fn expected(&self) -> BTreeMap<String, &'static str> {
        let mut all = BTreeMap::new();
        for (id, name) in &self.services {
            let slices = self.slices.values().filter(|(service, _)| service == id);
            let mut own: BTreeMap<u8, bool> = BTreeMap::new();
            for (host, ready) in slices.flat_map(|(_, addresses)| addresses) {
                *own.entry(*host).or_default() |= ready;
            }
            for (host, ready) in own {
                let status = if ready { "passing" } else { "critical" };
                all.entry(format!("n{name} 10.0.0.{host}:8080"))
                    .or_insert(status);
            }
        }
        all
    }
}

fn settings() -> ToConsul {
    typed(&json!({}))
}

fn planner(owner: &str, kubernetes: &Kubernetes, lists: usize) -> export::Planner {
    let mut planner = export::Planner::new(settings(), owner.to_owned(), true);
    for kind in &KINDS[..lists] {
        list(&mut planner, &settings(), kind, &kubernetes.objects());
    }
    planner
}

fn without_status(catalog: &Catalog) -> BTreeSet<String> {
    let lines = catalog.instances().into_iter();
    lines
        .map(|line| line.split(' ').take(2).collect::<Vec<_>>().join(" "))
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_catalog_converges_and_never_drops_a_live_instance(events in vec(event(), 0..50)) {
        let mut kubernetes = Kubernetes::default();
        let mut catalog = Catalog::default();
        let mut sync = planner(OWNER, &kubernetes, KINDS.len());
        catalog.settle(&mut sync);
        let foreign = json!({"ID": "db", "Service": "db", "Address": "10.9.9.9", "Port": 1, "Tags": ["k8s"]});
        catalog.services.insert("db".to_owned(), foreign);
        for event in events {
            let before = without_status(&catalog);
            match event {
                Event::Service(id, name) => {
                    kubernetes.services.remove(&id);
                    kubernetes.services.extend(name.map(|name| (id, name)));
                    let read = name.and_then(|name| Service::read(&settings(), typed(&service(id, name))));
                    sync.objects.services(Change::Set(Key::new("shop", &format!("s{id}")), read));
                }
                Event::Slice(id, content) => {
                    let read = content.as_ref().and_then(|it| Slice::read(typed(&slice(id, it))));
                    sync.objects.slices(Change::Set(Key::new("shop", &format!("e{id}")), read));
                    kubernetes.slices.remove(&id);
                    kubernetes.slices.extend(content.map(|content| (id, content)));
                }
                Event::Step => drop(catalog.step(&mut sync)),
                Event::LostResponse => {
                    if let Step::Write(transaction) = sync.step() {
                        catalog.transact(&transaction);
                        sync.forget_catalog();
                    }
                }
                Event::Restart(lists) => {
                    sync = planner(OWNER, &kubernetes, lists);
                    catalog.settle(&mut sync);
                    for kind in &KINDS[lists..] {
                        list(&mut sync, &settings(), kind, &kubernetes.objects());
                    }
                }
            }
            let after = without_status(&catalog);
            let alive = kubernetes.expected();
            let removed: Vec<_> = before.difference(&after).collect();
            prop_assert!(removed.iter().all(|it| !alive.contains_key(*it)), "{removed:?}");
            // No instance is removed while a live instance is still missing from the catalog.
            prop_assert!(removed.is_empty() || alive.keys().all(|it| after.contains(it)));
        }
        prop_assert_eq!(catalog.settle(&mut sync), Step::Done);
        let expected = kubernetes.expected();
        prop_assert_eq!(sync.instance_count(), expected.len());
        let lines = expected.iter().map(|(instance, status)| format!("{instance} {status}"));
        let lines: BTreeSet<String> = lines.chain(["db 10.9.9.9:1".to_owned()]).collect();
        prop_assert_eq!(catalog.instances(), Vec::from_iter(lines));

        // Neither a restart nor the sync of another Kubernetes cluster writes anything.
        let settled = catalog.clone();
        prop_assert_eq!(catalog.settle(&mut planner(OWNER, &kubernetes, KINDS.len())), Step::Done);
        let mut other = planner("other/shop/sync", &Kubernetes::default(), KINDS.len());
        prop_assert!(matches!(catalog.settle(&mut other), Step::Blocked(_)));
        prop_assert!(removal(&catalog.read(), "other/shop/sync").is_empty());
        prop_assert_eq!(&catalog, &settled);

        for transaction in removal(&catalog.read(), OWNER) {
            catalog.transact(&transaction);
        }
        prop_assert_eq!(catalog.instances(), ["db 10.9.9.9:1"]);
    }

    #[test]
    fn imported_services_follow_the_catalog_and_foreign_services_are_untouched(
        rounds in vec((any::<bool>(), btree_map(0..4_u8, btree_map((1..6_u8, 80..83_u16), any::<bool>(), 1..6), 0..4)), 1..5),
    ) {
        let mut namespace = Namespace::default();
        namespace.add(json!({"kind": "Service", "metadata": {"name": "s0"}, "spec": {"ports": [{"port": 1}]}}));
        for (has_cluster_ip, services) in rounds {
            let kind = if has_cluster_ip { "ClusterIP" } else { "ExternalName" };
            let spec = typed(&json!({"toKubernetes": {"serviceType": kind, "port": 80}}));
            let planner = import::Planner::new(&Key::new("shop", "sync"), &spec, "consul").unwrap();
            let mut catalog = BTreeMap::new();
            let mut expected = vec!["s0:1".to_owned()];
            for (id, instances) in services {
                let line = |((host, port), healthy): (&(u8, u16), &bool)| {
                    format!("10.0.0.{host} {port} {}", if *healthy { "warning" } else { "critical" })
                };
                let lines: Vec<String> = instances.iter().map(line).collect();
                catalog.insert(format!("s{id}"), catalog_service(Vec::new(), &lines));
                let healthy = instances.iter().filter(|(_, healthy)| **healthy);
                let endpoints: String = healthy.map(|((host, port), _)| format!(" 10.0.0.{host}:{port}")).collect();
                match (id, has_cluster_ip) {
                    (0, _) => {}
                    (_, true) => expected.push(format!("s{id}:80{endpoints}")),
                    (_, false) => expected.push(format!("s{id} s{id}.service.consul")),
                }
            }
            let plan = namespace.settle(&planner, &catalog);
            prop_assert_eq!(plan.failures.len(), usize::from(catalog.contains_key("s0")));
            prop_assert_eq!(namespace.services(), expected);
        }
    }
}

#[test]
fn a_stale_transaction_writes_nothing_after_another_sync_has_claimed_the_node() {
    let mut kubernetes = Kubernetes::default();
    kubernetes.services.insert(0, 0);
    kubernetes
        .slices
        .insert(0, (0, BTreeMap::from([(1, true)])));
    let mut catalog = Catalog::default();
    let mut slow = planner(OWNER, &kubernetes, KINDS.len());
    slow.observe(catalog.read());
    catalog.settle(&mut planner(
        "other/shop/sync",
        &Kubernetes::default(),
        KINDS.len(),
    ));
    assert!(matches!(catalog.settle(&mut slow), Step::Blocked(_)));
    assert!(catalog.instances().is_empty());
}

#[test]
fn large_services_are_split_into_slices_within_the_api_limit() {
    let spec = typed(&json!({"toKubernetes": {"serviceType": "ClusterIP"}}));
    let planner = import::Planner::new(&Key::new("shop", "sync"), &spec, "consul").unwrap();
    let instances: Vec<String> = (0..1001)
        .map(|n| format!("10.0.{}.{} 80 passing", n / 250, n % 250))
        .collect();
    let mut namespace = Namespace::default();
    namespace.settle(
        &planner,
        &[("db".to_owned(), catalog_service(Vec::new(), &instances))].into(),
    );
    let sizes = namespace
        .0
        .values()
        .filter_map(|it| Some(it["endpoints"].as_array()?.len()));
    assert_eq!(sizes.collect::<Vec<_>>(), [1000, 1]);
}

#[test]
fn a_service_beyond_the_size_limits_is_truncated_and_reported() {
    for (tag_bytes, expected) in [(16_000, 200..300), (17_000, 400..401)] {
        let mut object = service(0, 0);
        object["metadata"]["annotations"]["consul.hashicorp.com/service-tags"] =
            json!("t".repeat(tag_bytes));
        object["spec"]["externalIPs"] = (0..400)
            .map(|n| format!("10.0.{}.{}", n / 250, n % 250))
            .collect();
        let mut catalog = Catalog::default();
        let mut sync = planner(OWNER, &Kubernetes::default(), KINDS.len());
        list(&mut sync, &settings(), "Service", &[object]);
        assert_eq!(catalog.settle(&mut sync), Step::Done);
        assert!(expected.contains(&catalog.services.len()), "{tag_bytes}");
        assert_eq!(sync.failures().len(), 1);
    }
}

#[test]
fn dead_pods_are_marked_critical_even_if_registrations_are_refused() {
    for is_full in [true, false] {
        let kubernetes = Kubernetes {
            services: [(0, 0)].into(),
            slices: [(0, (0, [(1, true), (2, true)].into()))].into(),
        };
        let mut catalog = Catalog::default();
        let mut sync = planner(OWNER, &kubernetes, KINDS.len());
        catalog.settle(&mut sync);
        catalog.is_full = is_full;
        catalog.denied = (!is_full).then(|| "n0".to_owned());
        let mut tagged = service(0, 0);
        tagged["metadata"]["annotations"]["consul.hashicorp.com/service-tags"] = json!("new");
        let objects = [tagged, slice(0, &(0, [(1, false), (3, true)].into()))];
        for kind in KINDS {
            list(&mut sync, &settings(), kind, &objects);
        }
        assert_eq!(catalog.settle(&mut sync), Step::Done);
        assert_eq!(catalog.instances(), ["n0 10.0.0.1:8080 critical"]);
        assert_eq!(sync.failures().len(), 1);

        catalog.is_full = false;
        catalog.denied = None;
        sync.retry_refused();
        catalog.settle(&mut sync);
        assert_eq!((catalog.instances().len(), sync.failures().len()), (2, 0));
    }
}

#[test]
fn endpoint_slice_is_updated_even_if_the_update_of_its_service_is_refused() {
    let spec = typed(&json!({"toKubernetes": {"serviceType": "ClusterIP"}}));
    let planner = import::Planner::new(&Key::new("shop", "sync"), &spec, "consul").unwrap();
    let catalog = |tag: &str, status: &str| {
        let service = catalog_service(vec![tag.to_owned()], &[format!("10.0.0.1 80 {status}")]);
        BTreeMap::from([("db".to_owned(), service)])
    };
    let mut namespace = Namespace::default();
    namespace.settle(&planner, &catalog("old", "passing"));
    let mut plan = namespace.plan(&planner, &catalog("new", "critical"));
    let mut refused = vec![(plan.writes[0].clone(), "denied".to_owned())];
    plan.skip_refused(&mut refused);
    assert_eq!((plan.writes.len(), plan.failures.len()), (1, 1));
    assert_eq!(plan.writes[0].kind, import::ObjectKind::EndpointSlice);
}

#[test]
fn health_updates_bypass_transactions_and_send_critical_checks_first() {
    let kubernetes = Kubernetes {
        services: [(0, 0)].into(),
        slices: [(0, (0, [(1, false), (2, true), (3, true)].into()))].into(),
    };
    let mut catalog = Catalog::default();
    let mut sync = planner(OWNER, &kubernetes, KINDS.len());
    catalog.settle(&mut sync);
    let changed = slice(0, &(0, [(1, true), (2, false), (4, true)].into()));
    list(&mut sync, &settings(), "EndpointSlice", &[changed]);
    assert!(matches!(sync.step(), Step::Write(_)));
    let updates = sync.health_updates();
    let bodies: Vec<serde_json::Value> = updates
        .iter()
        .map(|update| serde_json::from_slice(&update.request.body).unwrap())
        .collect();
    let sent: Vec<_> = updates
        .iter()
        .zip(&bodies)
        .map(|(update, body)| {
            (
                update.request.path.as_str(),
                body["Check"]["Status"].as_str(),
            )
        })
        .collect();
    assert_eq!(
        sent,
        [
            ("/v1/catalog/register", Some("critical")),
            ("/v1/catalog/deregister", None),
            ("/v1/catalog/register", Some("passing"))
        ]
    );
    updates.iter().for_each(|it| sync.record_health(it));
    assert!(sync.health_updates().is_empty());
    // Only the new pod and its check are left.
    catalog.log.clear();
    catalog.settle(&mut sync);
    assert_eq!(catalog.log.len(), 2);
}

#[test]
fn a_service_that_acls_hide_is_kept_and_reported() {
    for kind in ["ClusterIP", "ExternalName"] {
        let spec = typed(&json!({"toKubernetes": {"serviceType": kind, "tag": "vm"}}));
        let planner = import::Planner::new(&Key::new("shop", "sync"), &spec, "consul").unwrap();
        let mut db = catalog_service(vec!["vm".to_owned()], &["10.0.0.1 80 passing".to_owned()]);
        let mut namespace = Namespace::default();
        namespace.settle(&planner, &[("db".to_owned(), db.clone())].into());
        db.visibility = import::Visibility::Partial;
        let hidden = import::CatalogService {
            visibility: import::Visibility::Hidden,
            ..Default::default()
        };
        for service in [db, hidden] {
            let plan = namespace.plan(&planner, &[("db".to_owned(), service)].into());
            assert_eq!((plan.writes.len(), plan.failures.len()), (0, 1), "{kind}");
        }
    }
}

#[test]
fn removing_instances_keeps_a_node_that_has_instances_hidden_by_acls() {
    for is_filtered in [false, true] {
        let mut catalog = Catalog::default();
        catalog.settle(&mut planner(OWNER, &Kubernetes::default(), KINDS.len()));
        let mut registered = catalog.read();
        registered.is_filtered = is_filtered;
        for transaction in removal(&registered, OWNER) {
            catalog.transact(&transaction);
        }
        assert_eq!(catalog.node.is_object(), is_filtered);
    }
}

#[test]
fn new_services_do_not_delay_the_removal_of_a_dead_endpoint() {
    let spec = typed(&json!({"toKubernetes": {"serviceType": "ClusterIP"}}));
    let planner = import::Planner::new(&Key::new("shop", "sync"), &spec, "consul").unwrap();
    let entry = |name: &str, status: &str| {
        (
            name.to_owned(),
            catalog_service(Vec::new(), &[format!("10.0.0.1 80 {status}")]),
        )
    };
    let mut namespace = Namespace::default();
    namespace.settle(&planner, &[entry("db", "passing")].into());
    let plan = namespace.plan(
        &planner,
        &[entry("api", "passing"), entry("db", "critical")].into(),
    );
    assert_eq!(plan.writes[0].kind, import::ObjectKind::EndpointSlice);
}

#[test]
fn an_instance_with_an_invalid_port_does_not_block_others() {
    let spec = typed(&json!({"toKubernetes": {"serviceType": "ClusterIP"}}));
    let import = import::Planner::new(&Key::new("shop", "sync"), &spec, "consul").unwrap();
    let instances = [80, 70_000, -1].map(|port| format!("10.0.0.1 {port} passing"));
    let mut namespace = Namespace::default();
    let plan = namespace.settle(
        &import,
        &[("db".to_owned(), catalog_service(Vec::new(), &instances))].into(),
    );
    assert_eq!(namespace.services(), ["db:80 10.0.0.1:80"]);
    assert_eq!(plan.failures.len(), 1);

    let start = || planner(OWNER, &Kubernetes::default(), KINDS.len());
    let mut catalog = Catalog::default();
    catalog.settle(&mut start());
    catalog
        .services
        .insert("db".to_owned(), json!({"Service": "db", "Port": 70_000}));
    assert_eq!(catalog.settle(&mut start()), Step::Done);
}
