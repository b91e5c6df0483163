//! Runs scenario files. Each has the settings, the initial state of Kubernetes and the catalog, and the expected result.
//! The sync is `shop/sync`. Objects are in the namespace `shop` unless they say otherwise.

use std::collections::BTreeMap;

use operator::catalog_sync::export::{self, Step};
use operator::catalog_sync::{Failure, Key, import};
use operator::crd::ConsulCatalogSyncSpec;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::world::{Catalog, KINDS, Namespace, OWNER, catalog_service, list, merge, text};

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Scenario {
    /// What the scenario shows.
    fact: String,
    spec: ConsulCatalogSyncSpec,
    #[serde(default)]
    kubernetes: Vec<Value>,
    /// Kinds whose list has not arrived.
    #[serde(default)]
    unlisted: Vec<String>,
    /// The catalog node that the sync registers instances on.
    #[serde(default)]
    registered: Registered,
    /// The services of the catalog.
    #[serde(default)]
    catalog: BTreeMap<String, Entry>,
    expect: Expected,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Registered {
    node: Value,
    services: Vec<Value>,
    checks: Vec<Value>,
    denied: Option<String>,
    unknown: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Entry {
    tags: Vec<String>,
    instances: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Expected {
    instances: Option<Vec<String>>,
    services: Option<Vec<String>>,
    /// All operations on the catalog, in order.
    operations: Option<Vec<String>>,
    /// Fields of instances by ID, or of Services by name.
    fields: BTreeMap<String, Value>,
    /// A substring of each expected failure.
    failures: Vec<String>,
    /// A substring of the message that blocks the sync.
    blocked: Option<String>,
}

fn run(mut scenario: Scenario) {
    for object in scenario
        .kubernetes
        .iter_mut()
        .filter(|it| it["kind"] != "Node")
    {
        if object["metadata"]["namespace"].is_null() {
            object["metadata"]["namespace"] = json!("shop");
        }
    }

    let Scenario {
        fact,
        spec,
        kubernetes,
        expect,
        ..
    } = &scenario;
    let mut failures = Vec::<Failure>::new();
    let mut rows = BTreeMap::new();
    if let (Some(settings), Some(instances)) = (&spec.to_consul, &expect.instances) {
        let registered = &scenario.registered;
        let by = |rows: &[Value], id: &str| {
            rows.iter()
                .map(|row| (text(&row[id]), row.clone()))
                .collect()
        };
        let mut catalog = Catalog {
            node: registered.node.clone(),
            services: by(&registered.services, "ID"),
            checks: by(&registered.checks, "CheckID"),
            denied: registered.denied.clone(),
            unknown: registered.unknown.clone(),
            ..Catalog::default()
        };
        let mut planner =
            export::Planner::new(settings.clone(), OWNER.to_owned(), spec.adopt_existing);
        for kind in KINDS
            .iter()
            .filter(|kind| !scenario.unlisted.iter().any(|it| it == *kind))
        {
            list(&mut planner, settings, kind, kubernetes);
        }
        match (catalog.settle(&mut planner), &expect.blocked) {
            (Step::Blocked(blocker), Some(part)) if blocker.message.contains(part) => {}
            (Step::Done, None) if scenario.unlisted.is_empty() => {}
            (Step::AwaitLists, None) if !scenario.unlisted.is_empty() => {}
            (step, _) => panic!("{fact}: {step:?}"),
        }
        assert_eq!(catalog.instances(), *instances, "{fact}");
        if let Some(operations) = &expect.operations {
            assert_eq!(catalog.log, *operations, "{fact}");
        }
        failures.extend(planner.failures());
        rows = catalog.services;
    } else {
        let planner = import::Planner::new(&Key::new("shop", "sync"), spec, "consul.").unwrap();
        let mut namespace = Namespace::default();
        kubernetes
            .iter()
            .for_each(|object| namespace.add(object.clone()));
        let catalog = scenario.catalog.iter();
        let catalog = catalog.map(|(name, it)| {
            (
                name.clone(),
                catalog_service(it.tags.clone(), &it.instances),
            )
        });
        failures.extend(namespace.settle(&planner, &catalog.collect()).failures);
        assert_eq!(Some(namespace.services()), expect.services, "{fact}");
        rows.extend(
            namespace
                .0
                .into_iter()
                .map(|((_, name), object)| (name, object)),
        );
    }

    for (id, fields) in &expect.fields {
        let row = rows
            .get(id)
            .unwrap_or_else(|| panic!("{fact}: no {id} in {:?}", rows.keys()));
        let mut merged = row.clone();
        merge(&mut merged, fields);
        assert_eq!(*row, merged, "{fact}");
    }

    let failures: Vec<String> = failures.iter().map(Failure::to_string).collect();
    assert_eq!(
        failures.len(),
        expect.failures.len(),
        "{fact}: {failures:#?}"
    );
    for (failure, part) in failures.iter().zip(&expect.failures) {
        assert!(failure.contains(part), "{fact}: {failure}");
    }
}

#[test]
fn every_scenario_has_its_expected_result() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/catalog_sync/scenarios");
    let mut count = 0;
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        for document in serde_yaml::Deserializer::from_str(&text) {
            let scenario = Scenario::deserialize(document);
            run(scenario.unwrap_or_else(|e| panic!("{}: {e}", path.display())));
            count += 1;
        }
    }
    assert!(count >= 20, "only {count} scenarios found");
}
