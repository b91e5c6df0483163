//! Services, with the API server's defaulting, validation and field pruning.

use http::StatusCode;
use serde_json::{Map, Value, json};

use super::World;
use super::api::{Answer, has_other_controller, merge, ok, refuse};

/// Fields of the metadata that no manager owns.
const UNOWNED: [&str; 4] = ["name", "namespace", "uid", "resourceVersion"];

/// The fields of an applied object, as the API server records them.
fn fields(applied: &Value) -> Value {
    let fields = applied.as_object().into_iter().flatten();
    let named = fields.filter(|(name, _)| !UNOWNED.contains(&name.as_str()));
    let all: Map<String, Value> = named
        .map(|(name, value)| (format!("f:{name}"), fields_of(value)))
        .collect();
    Value::Object(all)
}

/// The managed fields of one value. A list is atomic.
fn fields_of(value: &Value) -> Value {
    match value {
        Value::Object(_) => fields(value),
        _ => json!({}),
    }
}

/// Removes the fields that were applied before and are not applied any more.
fn release(object: &mut Value, fields: &Value, applied: &Value) {
    for (name, inner) in fields.as_object().into_iter().flatten() {
        let name = name.trim_start_matches("f:");
        let is_whole = inner.as_object().is_none_or(Map::is_empty);
        if !is_whole {
            release(&mut object[name], inner, &applied[name]);
        } else if applied[name].is_null()
            && let Some(object) = object.as_object_mut()
        {
            object.remove(name);
        }
    }
}

/// An apply only removes ports that an apply has set, and not those from the creation.
fn keep_created_ports(object: &mut Value, before: &Value) {
    let fields = before["metadata"]["managedFields"].as_array();
    let is_created =
        |fields: &Vec<Value>| fields.iter().any(|field| field["operation"] == "Update");
    if !fields.is_some_and(is_created) {
        return;
    }
    let (Some(now), Some(ports)) = (
        object["spec"]["ports"].as_array_mut(),
        before["spec"]["ports"].as_array(),
    ) else {
        return;
    };
    for port in ports {
        let same = |other: &Value| {
            ["port", "protocol"]
                .iter()
                .all(|key| other[*key] == port[*key])
        };
        if !now.iter().any(same) {
            now.push(port.clone());
        }
    }
}

/// Applies defaults and validation to a new Service, and records its managed fields.
pub(super) fn create(object: &mut Value) -> Result<(), &'static str> {
    check(&Value::Null, &mut object["spec"])?;
    object["metadata"]["managedFields"][0]["fieldsV1"] = fields_of(object);
    Ok(())
}

/// Server-side apply.
fn apply(live: Option<&Value>, applied: &Value) -> Result<Value, &'static str> {
    let mut object = live.cloned().unwrap_or_else(|| json!({}));
    let none = Value::Null;
    let managers = live.unwrap_or(&none)["metadata"]["managedFields"].as_array();
    let (before, mut managers): (Vec<Value>, Vec<Value>) = managers
        .into_iter()
        .flatten()
        .cloned()
        .partition(|entry| entry["operation"] == "Apply");
    for entry in before {
        release(&mut object, &entry["fieldsV1"], applied);
    }
    merge(&mut object, applied);
    keep_created_ports(&mut object, live.unwrap_or(&none));
    let old = live.map_or(&none, |live| &live["spec"]);
    check(old, &mut object["spec"])?;
    managers.push(json!({
        "manager": "consul-operator", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1",
        "fieldsV1": fields(applied),
    }));
    object["metadata"]["managedFields"] = json!(managers);
    Ok(object)
}

/// Validates a Service spec, fills in defaults, and removes fields left over from a previous type.
fn check(old: &Value, spec: &mut Value) -> Result<(), &'static str> {
    if spec["clusterIP"].is_null() {
        let given = old["clusterIP"].as_str().unwrap_or("10.96.0.99");
        spec["clusterIP"] = json!(given);
    }
    if !old.is_null() && old["clusterIP"] != spec["clusterIP"] {
        return Err("spec.clusterIPs[0]: may not change once set");
    }
    let class = "loadBalancerClass";
    let balances = spec["type"] == "LoadBalancer";
    if balances && old["type"] == "LoadBalancer" && old[class] != spec[class] {
        return Err("spec.loadBalancerClass: may not change once set");
    }
    let is_open = matches!(spec["type"].as_str(), Some("NodePort" | "LoadBalancer"));
    for (field, is_allowed) in [
        (class, balances),
        ("loadBalancerSourceRanges", balances),
        ("externalTrafficPolicy", is_open),
    ] {
        if is_allowed || spec[field].is_null() {
            continue;
        }
        if old[field] != spec[field] {
            return Err("a field needs another type of Service");
        }
        spec.as_object_mut().unwrap().remove(field);
    }
    if is_open {
        if spec["externalTrafficPolicy"].is_null() {
            spec["externalTrafficPolicy"] = json!("Cluster");
        }
        let ports = spec["ports"].as_array_mut().unwrap();
        for (port, number) in ports.iter_mut().zip(30_000..) {
            port["nodePort"] = json!(number);
        }
    }
    Ok(())
}

impl World {
    pub(super) fn apply_service(&mut self, name: &str, applied: &Value) -> Answer {
        let live = self.get("services", name).cloned();
        if let Some(live) = &live {
            let metadata = &applied["metadata"];
            for key in ["uid", "resourceVersion"] {
                if !metadata[key].is_null() && metadata[key] != live["metadata"][key] {
                    return refuse(StatusCode::CONFLICT, "Conflict");
                }
            }
            if has_other_controller(live, applied) {
                let reason =
                    "metadata.ownerReferences: Only one reference can have Controller set to true";
                return refuse(StatusCode::UNPROCESSABLE_ENTITY, reason);
            }
        }
        let mut object = match apply(live.as_ref(), applied) {
            Ok(object) => object,
            Err(reason) => return refuse(StatusCode::UNPROCESSABLE_ENTITY, reason),
        };
        if live.is_none() {
            self.store("services", name, object);
        } else if live.as_ref() != Some(&object) {
            self.version += 1;
            object["metadata"]["resourceVersion"] = json!(self.version.to_string());
            *self.edit("services", name) = object;
        }
        ok(self.get("services", name).unwrap())
    }
}
