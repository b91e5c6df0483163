//! The valid edits: the table in `fields.yaml`, and the test that it covers the schemas of the CRDs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::fake_kube::{PLACE, merge};
use crate::support::simulator::Random;

pub(super) const CLUSTER: &str = "ConsulCluster";

/// Resources whose work the fake Kubernetes cannot do: the Jobs of backups, and the catalog.
const NOT_SIMULATED: [&str; 4] = [
    "ConsulCatalogSync",
    "ConsulRestore",
    "ConsulSnapshot",
    "ConsulSnapshotSchedule",
];

/// The tables of `fields.yaml`, by the kind of the resource.
static TABLES: LazyLock<BTreeMap<String, Table>> =
    LazyLock::new(|| serde_yaml::from_str(include_str!("fields.yaml")).unwrap());

/// The fields of one resource. `fields.yaml` explains the parts.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Table {
    values: BTreeMap<String, Vec<Value>>,
    needs: BTreeMap<String, Value>,
    opaque: BTreeSet<String>,
    excluded: BTreeMap<String, Reason>,
}

/// Why a field is excluded from the simulated edits.
#[derive(Deserialize)]
enum Reason {
    /// The field can only be set when the resource is created.
    Immutable,
    /// The field confirms a manual recovery after a failure.
    Recovery,
    /// The field needs a second datacenter.
    SecondDatacenter,
}

/// A new value for a field. Null removes the field.
#[derive(Debug, Clone)]
pub(super) struct Edit {
    pub(super) path: &'static str,
    pub(super) value: Value,
}

impl Edit {
    pub(super) fn draw(kind: &str, random: &mut Random) -> Self {
        let fields = &TABLES[kind].values;
        let (path, values) = fields.iter().nth(random.below(fields.len())).unwrap();
        let value = values[random.below(values.len())].clone();
        Edit { path, value }
    }

    /// All edits of this kind of resource.
    pub(super) fn all(kind: &str) -> impl Iterator<Item = Edit> {
        TABLES[kind].values.iter().flat_map(|(path, values)| {
            let edit = move |value| Edit { path, value };
            values.iter().cloned().map(edit)
        })
    }

    /// The edit that gives the field the value that it has in `spec`.
    pub(super) fn restoring(path: &'static str, spec: &Value) -> Self {
        let value = field(spec, path).clone();
        Edit { path, value }
    }

    /// The spec after this edit, with everything that its fields need.
    pub(super) fn apply(&self, kind: &str, spec: &Value) -> Value {
        let patch = |value: &Value| {
            let keys = self.path.rsplit('.');
            keys.fold(value.clone(), |inner, key| json!({key: inner}))
        };
        let mut spec = spec.clone();
        merge(&mut spec, &patch(&Value::Null));
        merge(&mut spec, &patch(&self.value));

        // Also remove the parent object if it is now empty.
        if let Some((parent, _)) = self.path.split_once('.')
            && spec[parent] == json!({})
        {
            merge(&mut spec, &json!({parent: null}));
        }
        for (path, needed) in &TABLES[kind].needs {
            if !field(&spec, path).is_null() {
                merge(&mut spec, needed);
            }
        }
        spec
    }
}

fn field<'a>(spec: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(spec, |value, key| &value[key])
}

/// The spec of a cluster as the API server stores it, or why the API server refuses it.
pub(super) fn admit(spec: &Value) -> anyhow::Result<Value> {
    let resource = json!({
        "apiVersion": "consulcluster.dev/v1alpha1",
        "kind": CLUSTER,
        "metadata": {"name": PLACE.1},
        "spec": spec,
    });
    let cluster = operator::crd::read(&resource.to_string())?;
    operator::crd::validate(&cluster)?;
    Ok(serde_json::to_value(cluster.spec)?)
}

/// Whether a cluster may change from one spec to the other. These rules of the CRD exist only in CEL.
pub(super) fn is_valid_change(old: &Value, new: &Value) -> bool {
    let (Ok(old), Ok(new)) = (admit(old), admit(new)) else {
        return false;
    };
    let servers = |spec: &Value| spec["servers"].as_u64().unwrap();
    let has_clients = old["clients"].as_u64().is_some_and(|clients| clients > 0);

    let broken_rules = [
        servers(&old).abs_diff(servers(&new)) > 2,
        old["gossip"]["enabled"] == true && new["gossip"]["enabled"] != true,
        has_clients && old["clientPods"]["storage"] != new["clientPods"]["storage"],
        old["externalAccess"]["agents"] == true && new["networkPolicy"] == true,
        new["tls"]["mode"] == "Disabled" && !new["tls"]["caBundle"].is_null(),
    ];
    !broken_rules.contains(&true)
}

fn child(path: &str, key: &str) -> String {
    format!("{path}.{key}").trim_start_matches('.').to_owned()
}

/// Adds the paths of all fields of a schema. The fields of a list's items count as fields of the list.
fn add_schema_paths(path: &str, schema: &Value, paths: &mut BTreeSet<String>) {
    let schema = schema.get("items").unwrap_or(schema);
    for (key, inner) in schema["properties"].as_object().into_iter().flatten() {
        paths.insert(child(path, key));
        add_schema_paths(&child(path, key), inner, paths);
    }
}

/// Adds the path of a value, and the paths of all fields in it.
fn add_value_paths(path: &str, value: &Value, paths: &mut BTreeSet<String>) {
    paths.insert(path.to_owned());
    for item in value.as_array().into_iter().flatten() {
        add_value_paths(path, item, paths);
    }
    for (key, inner) in value.as_object().into_iter().flatten() {
        add_value_paths(&child(path, key), inner, paths);
    }
}

fn is_below(path: &str, parent: &str) -> bool {
    path.strip_prefix(parent)
        .is_some_and(|rest| rest.starts_with('.'))
}

impl Table {
    /// The fields of the schema that the table lacks, and the rows of the table that the schema lacks.
    fn mismatches(&self, schema: &Value) -> Vec<String> {
        let mut fields = BTreeSet::new();
        add_schema_paths("", schema, &mut fields);

        let mut listed: BTreeSet<String> = self.excluded.keys().cloned().collect();
        for (path, values) in &self.values {
            for value in values {
                add_value_paths(path, value, &mut listed);
            }
        }
        let is_covered = |field: &str| {
            let mut closed = self.opaque.iter().chain(self.excluded.keys());
            listed.contains(field)
                || listed.iter().any(|path| is_below(path, field))
                || closed.any(|parent| is_below(field, parent))
        };

        let rows = self.values.keys().chain(self.excluded.keys());
        let rows = rows.chain(self.needs.keys()).chain(&self.opaque);
        let unknown = rows.filter(|path| !fields.contains(*path));
        let uncovered = fields.iter().filter(|field| !is_covered(field));
        unknown
            .map(|path| format!("{path} is not in the schema"))
            .chain(uncovered.map(|field| format!("{field} needs values, or a reason")))
            .collect()
    }
}

#[test]
fn every_crd_field_has_test_values_or_an_exemption_in_fields_yaml() {
    let mut mismatches = Vec::new();
    for (_, manifest) in operator::crd::manifests().unwrap() {
        let crd: Value = serde_yaml::from_str(&manifest).unwrap();
        let kind = crd["spec"]["names"]["kind"].as_str().unwrap();
        if NOT_SIMULATED.contains(&kind) {
            continue;
        }

        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let table = TABLES.get(kind);
        let table = table.unwrap_or_else(|| panic!("fields.yaml lacks {kind}"));
        let found = table.mismatches(&schema["properties"]["spec"]);
        mismatches.extend(found.iter().map(|text| format!("{kind}: {text}")));
    }
    assert_eq!(mismatches, [""; 0], "update fields.yaml");
}

#[test]
fn a_nested_crd_field_without_test_values_is_reported() {
    let table = "{values: {dns: [{type: NodePort}], gone: [1]}}";
    let table: Table = serde_yaml::from_str(table).unwrap();
    let schema = json!({"properties": {"dns": {"properties": {"type": {}, "port": {}}}}});
    assert_eq!(
        table.mismatches(&schema),
        [
            "gone is not in the schema",
            "dns.port needs values, or a reason"
        ]
    );
}

/// The simulation skips invalid edits, so a value that is never valid would go untested.
#[test]
fn every_test_value_in_fields_yaml_is_a_valid_edit_of_a_default_cluster() {
    let spec = json!({"servers": 3});
    for edit in Edit::all(CLUSTER) {
        let edited = edit.apply(CLUSTER, &spec);
        let refusal = admit(&edited).err();
        assert!(is_valid_change(&spec, &edited), "{edit:?}: {refusal:?}");
    }
}
