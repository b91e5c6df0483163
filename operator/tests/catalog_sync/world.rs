//! An in-memory catalog and namespace that execute the planners' requests.

use std::collections::BTreeMap;

use operator::catalog_sync::catalog::{Outcome, Registered, Transaction};
use operator::catalog_sync::export::{self, Step};
use operator::catalog_sync::import::{
    self, CatalogService, LiveService, LiveSlice, ObjectKind, Plan, Verb, Write,
};
use operator::catalog_sync::sources::{Node, Routes, Service, Slice};
use operator::catalog_sync::{Change, Key, access};
use operator::crd::ToConsul;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Identity of the sync under test.
pub(crate) const OWNER: &str = "uid/shop/sync";

pub(crate) fn typed<T: DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).unwrap_or_else(|e| panic!("{value}: {e}"))
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// One node of a catalog.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Catalog {
    pub(crate) node: Value,
    pub(crate) services: BTreeMap<String, Value>,
    pub(crate) checks: BTreeMap<String, Value>,
    /// Service name that the token may not write.
    pub(crate) denied: Option<String>,
    /// Whether the quota refuses transactions that add an instance.
    pub(crate) is_full: bool,
    /// Fields that the simulated Consul version rejects as unknown.
    pub(crate) unknown: Vec<String>,
    /// The operations that were carried out, such as `set Service ID`.
    pub(crate) log: Vec<String>,
}

impl Catalog {
    pub(crate) fn read(&self) -> Registered {
        let services = if self.node.is_null() {
            Value::Null
        } else {
            json!({"Node": self.node, "Services": self.services})
        };
        let checks = json!(self.checks.values().collect::<Vec<_>>());
        let registered = Registered::read(services.to_string().as_bytes()).unwrap();
        registered
            .with_checks(checks.to_string().as_bytes())
            .unwrap()
    }

    pub(crate) fn transact(&mut self, transaction: &Transaction) -> Outcome {
        let body = transaction.body();
        let operations: Vec<Value> = serde_json::from_str(&body).unwrap();
        assert!(operations.len() <= 64 && body.len() <= 512 << 10);
        if let Some(field) = self
            .unknown
            .iter()
            .find(|it| body.contains(&format!("{it:?}:")))
        {
            // The error message of Consul 1.7.
            let response = format!("Failed to parse body: json: unknown field {field:?}");
            return Outcome::of_refusal(&response).unwrap();
        }
        let mut next = self.clone();
        let results = operations
            .iter()
            .map(|operation| next.operate(operation))
            .enumerate();
        let errors =
            results.filter_map(|(at, result)| Some(json!({"OpIndex": at, "What": result.err()?})));
        let errors: Vec<Value> = errors.collect();
        if !errors.is_empty() {
            return typed(&json!({"Errors": errors}));
        }
        if self.is_full
            && next
                .services
                .keys()
                .any(|id| !self.services.contains_key(id))
        {
            return Outcome::of_refusal("state quota exceeded: nothing was written").unwrap();
        }
        *self = next;
        typed(&json!({"Results": [{"Node": self.node}]}))
    }

    fn operate(&mut self, operation: &Value) -> Result<(), &'static str> {
        let (kind, operation) = operation.as_object().unwrap().iter().next().unwrap();
        let verb = text(&operation["Verb"]);
        let row = &operation[kind];
        let id = text(&row["ID"]) + &text(&row["CheckID"]);
        match (kind.as_str(), verb.as_str()) {
            ("Node", "cas") => {
                let index = self.node["ModifyIndex"].as_u64().unwrap_or(0);
                if row["ModifyIndex"] != index {
                    return Err("index is stale");
                }
                if row["Meta"] == self.node["Meta"] {
                    return Ok(());
                }
                self.node = row.clone();
                self.node["ModifyIndex"] = json!(index + 1);
            }
            ("Node", "delete") => *self = Self::default(),
            ("Service", _) if row["Service"].is_null() => return Err("Must provide service name"),
            ("Service", "set") if self.denied == Some(text(&row["Service"])) => {
                return Err("Permission denied");
            }
            ("Service", "set") if row["Meta"]["a.b"].is_string() => {
                return Err("Invalid Service Meta");
            }
            ("Service", "set") => drop(self.services.insert(id.clone(), row.clone())),
            ("Service", "delete") => {
                self.services.remove(&id);
                self.checks.retain(|_, check| check["ServiceID"] != *id);
            }
            ("Check", "set") => {
                let service = text(&row["ServiceID"]);
                if !service.is_empty() && !self.services.contains_key(&service) {
                    return Err("Missing service registration");
                }
                self.checks.insert(id.clone(), row.clone());
            }
            ("Check", "delete") => drop(self.checks.remove(&id)),
            other => panic!("{other:?}"),
        }
        self.log
            .push(format!("{verb} {kind} {id}").trim().to_owned());
        Ok(())
    }

    /// Executes one step. Returns the step if it is a final one.
    pub(crate) fn step(&mut self, planner: &mut export::Planner) -> Option<Step> {
        match planner.step() {
            Step::ReadCatalog => planner.observe(self.read()),
            Step::Write(transaction) => {
                let outcome = self.transact(&transaction);
                let _ = planner.record(transaction, outcome);
            }
            end => return Some(end),
        }
        None
    }

    pub(crate) fn settle(&mut self, planner: &mut export::Planner) -> Step {
        (0..1000)
            .find_map(|_| self.step(planner))
            .expect("the planner never ends")
    }

    /// Each instance as `NAME ADDRESS:PORT STATUS`, sorted.
    pub(crate) fn instances(&self) -> Vec<String> {
        let line = |(id, service): (&String, &Value)| {
            let checks = self
                .checks
                .values()
                .filter(|check| check["ServiceID"] == **id);
            let status: String = checks
                .map(|check| format!(" {}", text(&check["Status"])))
                .collect();
            let name = text(&service["Service"]);
            let address = text(&service["Address"]);
            format!("{name} {address}:{}{status}", service["Port"])
        };
        let mut all: Vec<String> = self.services.iter().map(line).collect();
        all.sort();
        all
    }
}

pub(crate) fn key(object: &Value) -> Key {
    let meta = &object["metadata"];
    Key::new(&text(&meta["namespace"]), &text(&meta["name"]))
}

/// Gives the planner one complete list.
pub(crate) fn list(
    planner: &mut export::Planner,
    settings: &ToConsul,
    kind: &str,
    objects: &[Value],
) {
    fn listed<T>(objects: &[&Value], read: impl Fn(&Value) -> Option<T>) -> Change<T> {
        Change::Listed(
            objects
                .iter()
                .filter_map(|it| Some((key(it), read(it)?)))
                .collect(),
        )
    }
    let is_read = |it: &&Value| {
        kind == "Node" || access::reads_namespace(settings, "shop", &key(it).namespace)
    };
    let all: Vec<&Value> = objects
        .iter()
        .filter(|it| it["kind"] == kind)
        .filter(is_read)
        .collect();
    let objects = &mut planner.objects;
    match kind {
        "Service" => objects.services(listed(&all, |it| Service::read(settings, typed(it)))),
        "EndpointSlice" => objects.slices(listed(&all, |it| Slice::read(typed(it)))),
        "Ingress" => objects.ingresses(listed(&all, |it| Routes::read(typed(it)))),
        _ => objects.nodes(listed(&all, |it| Node::read(typed(it)))),
    }
}

pub(crate) const KINDS: [&str; 4] = ["Service", "EndpointSlice", "Ingress", "Node"];

/// The Services and EndpointSlices of a namespace, by kind and name.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Namespace(pub(crate) BTreeMap<(String, String), Value>);

impl Namespace {
    pub(crate) fn add(&mut self, mut object: Value) {
        let kind = text(&object["kind"]);
        let name = text(&object["metadata"]["name"]);
        object["metadata"]["uid"] = json!(format!("uid-{name}"));
        object["metadata"]["resourceVersion"] = json!("1");
        assert!(
            self.0.insert((kind, name), object).is_none(),
            "it exists already"
        );
    }

    pub(crate) fn plan(
        &self,
        planner: &import::Planner,
        catalog: &BTreeMap<String, CatalogService>,
    ) -> Plan {
        let of = |wanted: &'static str| {
            let all = self.0.iter().filter(move |((kind, _), _)| kind == wanted);
            all.map(|((_, name), object)| (Key::new(planner.namespace(), name), object))
        };
        let services = of("Service").map(|(key, it)| (key, LiveService::read(&typed(it))));
        let slices = of("EndpointSlice").map(|(key, it)| (key, LiveSlice::read(&typed(it))));
        planner.plan(catalog, &services.collect(), &slices.collect())
    }

    /// Executes plans until one has no writes, and returns that plan.
    pub(crate) fn settle(
        &mut self,
        planner: &import::Planner,
        catalog: &BTreeMap<String, CatalogService>,
    ) -> Plan {
        for _ in 0..3 {
            let plan = self.plan(planner, catalog);
            if plan.writes.is_empty() {
                return plan;
            }
            plan.writes.into_iter().for_each(|write| self.write(write));
        }
        panic!("the planner never ends: {:#?}", self.plan(planner, catalog));
    }

    fn write(&mut self, write: Write) {
        let kind = match write.kind {
            ObjectKind::Service => "Service",
            ObjectKind::EndpointSlice => "EndpointSlice",
        };
        let key = (kind.to_owned(), write.name);
        match write.verb {
            Verb::Create(object) => self.add(object),
            Verb::Patch(patch) => merge(self.0.get_mut(&key).unwrap(), &patch),
            Verb::Delete(_) => drop(self.0.remove(&key).unwrap()),
        }
    }

    /// Each Service as `NAME TARGET` or `NAME:PORT ENDPOINT...`, and slices without a Service.
    pub(crate) fn services(&self) -> Vec<String> {
        let mut lines: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for ((kind, name), object) in self.0.iter().rev() {
            if kind == "Service" {
                let line = match &object["spec"]["ports"][0]["port"] {
                    Value::Null => format!("{name} {}", text(&object["spec"]["externalName"])),
                    port => format!("{name}:{port}"),
                };
                lines.insert(name.clone(), vec![line]);
                continue;
            }
            let service = text(&object["metadata"]["labels"]["kubernetes.io/service-name"]);
            let line = lines.entry(service).or_insert(vec!["(none)".to_owned()]);
            let port = &object["ports"][0]["port"];
            let endpoints = object["endpoints"].as_array().unwrap().iter();
            line.extend(endpoints.map(|it| format!("{}:{port}", text(&it["addresses"][0]))));
            line[1..].sort();
        }
        lines.values().map(|line| line.join(" ")).collect()
    }
}

/// Applies a JSON merge patch.
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in fields {
        match value {
            Value::Null => drop(target.as_object_mut().unwrap().remove(name)),
            value => merge(&mut target[name], value),
        }
    }
}

/// A service of the catalog from instances as `ADDRESS PORT STATUS`.
pub(crate) fn catalog_service(tags: Vec<String>, instances: &[String]) -> CatalogService {
    let backend = |line: &String| {
        let [address, port, status] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let port: i64 = port.parse().unwrap();
        typed(
            &json!({"Node": {"Address": address}, "Service": {"Port": port}, "Checks": [{"Status": status}]}),
        )
    };
    CatalogService {
        tags,
        backends: instances.iter().map(backend).collect(),
        ..CatalogService::default()
    }
}
