//! A fake store and HTTP API for config entries and ACL objects.

use std::collections::BTreeMap;

use agent_entries::consistency::{self, ProposedChange};
use agent_entries::{self as entries, ConfigEntry, EntrySet};
use agent_types::duration;
use http::{Method, StatusCode};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::api::{Answer, Call, ok, parameter};

#[derive(Clone, Default)]
pub(crate) struct ConsulObjects {
    /// By kind and name.
    entries: BTreeMap<String, ConfigEntry>,
    /// Policies, roles and tokens, by kind and ID.
    acl: BTreeMap<(String, String), Value>,
    index: u64,
    /// Whether reads without `dc` get a replica, which has its own indexes and no ACL objects yet.
    pub(crate) is_secondary: bool,
    /// Whether requests with `dc` fail.
    pub(crate) is_primary_away: bool,
    /// The agents' clock.
    pub(crate) now: Timestamp,
}

/// Fields with references, and the kind that they refer to.
const LINKS: [(&str, &str); 2] = [("Policies", "policy"), ("Roles", "role")];

const MANAGEMENT: &str = "global-management";

fn say(status: StatusCode, text: &str) -> Answer {
    (status, text.to_owned())
}

/// Name of the field with the ID.
fn id_field(kind: &str) -> &'static str {
    match kind {
        "token" => "AccessorID",
        "auth-method" => "Name",
        _ => "ID",
    }
}

impl ConsulObjects {
    /// Sends a request with full permissions. Returns null if the object does not exist.
    pub(crate) fn request(&mut self, method: &Method, path: &str, body: &Value) -> Value {
        let body = body.to_string();
        let call = Call {
            method,
            token: "",
            path: path.to_owned(),
            query: "",
            body: body.as_bytes(),
        };
        let (status, text) = self.answer(&call).expect("a path of these objects");
        if status.is_success() {
            serde_json::from_str(&text).unwrap()
        } else {
            Value::Null
        }
    }

    /// Number of ACL objects of a kind.
    pub(crate) fn count(&self, kind: &str) -> usize {
        self.acl.keys().filter(|(of, _)| of == kind).count()
    }

    /// Drops all ACL objects, as the restore of another cluster's snapshot would.
    pub(crate) fn forget_acls(&mut self) {
        self.acl.clear();
    }

    /// Whether there is a token with that secret ID.
    pub(crate) fn has_token(&self, secret: &str) -> bool {
        self.acl.values().any(|object| object["SecretID"] == secret)
    }

    /// Whether that token was created with all permissions, and still has them.
    pub(crate) fn is_management(&self, secret: &str) -> bool {
        self.acl
            .values()
            .any(|object| object["SecretID"] == secret && object["Policies"][0]["ID"] == MANAGEMENT)
    }

    /// Answers a request. None if the path is not about config entries or ACLs.
    pub(super) fn answer(&mut self, call: &Call<'_>) -> Option<Answer> {
        let is_remote = parameter(call.query, "dc").is_some();
        if is_remote && self.is_primary_away {
            return Some(say(
                StatusCode::INTERNAL_SERVER_ERROR,
                "No path to datacenter",
            ));
        }
        if self.is_secondary && !is_remote && *call.method == Method::GET {
            let mut replica = Self {
                entries: self.entries.clone(),
                ..Self::default()
            };
            replica
                .entries
                .values_mut()
                .for_each(|entry| entry.modify_index += 100);
            return replica.answer(call);
        }
        if let Some(key) = call.path.strip_prefix("/v1/config") {
            return Some(self.config(call, key.trim_start_matches('/')));
        }
        let rest = call.path.strip_prefix("/v1/acl/")?;
        let (kind, id) = rest.split_once('/').unwrap_or((rest, ""));
        if kind == "policies" {
            let policies = self.acl.iter().filter(|((of, _), _)| of == "policy");
            return Some(ok(&policies.map(|(_, policy)| policy.clone()).collect()));
        }
        if kind == "tokens" {
            let tokens = self.acl.iter().filter(|((of, _), _)| of == "token");
            return Some(ok(&tokens
                .map(|(_, token)| self.shown(token.clone()))
                .collect()));
        }
        if kind == "replication" {
            return Some(ok(&json!({"Enabled": false, "SourceDatacenter": ""})));
        }
        if kind == "binding-rules" {
            let method = parameter(call.query, "authmethod");
            let rules = self.acl.values().filter(|rule| {
                rule["AuthMethod"]
                    .as_str()
                    .is_some_and(|own| method.as_ref().is_none_or(|method| method == own))
            });
            return Some(ok(&rules.cloned().collect()));
        }
        Some(self.acl(call, kind, id))
    }

    fn config(&mut self, call: &Call<'_>, key: &str) -> Answer {
        let cas = parameter(call.query, "cas").map(|cas| cas.parse::<u64>().unwrap());
        let modified = |old: Option<&ConfigEntry>| old.map_or(0, |old| old.modify_index);
        match call.method.as_str() {
            "PUT" => {
                let entry = match entries::read(serde_json::from_slice(call.body).unwrap()) {
                    Ok(entry) => entry,
                    Err(error) => return say(StatusCode::BAD_REQUEST, &error.to_string()),
                };
                let key = format!("{}/{}", entry.kind, entry.name);
                let old = self.entries.get(&key);
                if cas.is_some_and(|cas| cas != modified(old)) {
                    return say(StatusCode::OK, "false");
                }
                if let Err(why) = self.check_consistency(&entry) {
                    return say(StatusCode::INTERNAL_SERVER_ERROR, &why.to_string());
                }
                if old.is_none_or(|old| old.json != entry.json) {
                    self.index += 1;
                    let modify_index = self.index;
                    let entry = ConfigEntry {
                        modify_index,
                        ..entry
                    };
                    self.entries.insert(key, entry);
                }
                say(StatusCode::OK, "true")
            }
            "DELETE" if cas.is_some_and(|cas| cas != modified(self.entries.get(key))) => {
                say(StatusCode::OK, "false")
            }
            "DELETE" => {
                self.entries.remove(key);
                say(StatusCode::OK, "true")
            }
            _ => match (self.entries.get(key), key.split_once('/')) {
                (Some(entry), _) => ok(&json!(entry.response())),
                (None, Some((kind, _))) if entries::check_kind(kind).is_err() => say(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    &format!("invalid config entry kind: {kind}"),
                ),
                _ => say(StatusCode::NOT_FOUND, "Config entry not found"),
            },
        }
    }

    /// Refuses an entry that does not fit the others, such as a router for a service without an HTTP protocol.
    fn check_consistency(&self, entry: &ConfigEntry) -> Result<(), consistency::Error> {
        let before: EntrySet = self.entries.values().cloned().collect();
        let mut after = before.clone();
        after.insert(entry.clone().into());
        consistency::check(ProposedChange {
            kind: entry.kind.parse().unwrap(),
            name: &entry.name,
            before: &before,
            after: &after,
        })
    }

    fn id_named(&self, kind: &str, name: &str) -> Option<String> {
        let mut all = self.acl.iter();
        let found = all.find(|((of, _), object)| {
            let own = object["Name"].as_str().unwrap_or_default();
            of == kind && own.eq_ignore_ascii_case(name)
        });
        found.map(|((_, id), _)| id.clone())
    }

    fn acl(&mut self, call: &Call<'_>, kind: &str, id: &str) -> Answer {
        let mut tokens = self.acl.iter();
        let id = match id.strip_prefix("name/") {
            Some(name) => self.id_named(kind, name),
            None if id == "self" => tokens
                .find(|(_, object)| object["SecretID"] == call.token)
                .map(|((_, id), _)| id.clone()),
            None => Some(id.to_owned()),
        };
        let key = (kind.to_owned(), id.unwrap_or_default());
        let found = self.acl.get(&key).cloned();
        match (call.method.as_str(), found) {
            ("PUT", found) if found.is_some() || key.1.is_empty() => {
                self.write(kind, found, serde_json::from_slice(call.body).unwrap())
            }
            ("DELETE", Some(_)) => {
                self.acl.remove(&key);
                say(StatusCode::OK, "true")
            }
            ("GET", Some(object)) => ok(&self.shown(object)),
            _ if kind == "token" => {
                say(StatusCode::FORBIDDEN, "token does not exist: ACL not found")
            }
            _ => say(
                StatusCode::NOT_FOUND,
                &format!("Requested {kind} does not exist: ACL not found"),
            ),
        }
    }

    /// Renders an object as agents do, omitting references to deleted objects.
    fn shown(&self, mut object: Value) -> Value {
        for (field, of) in LINKS {
            if let Some(links) = object.get_mut(field).and_then(Value::as_array_mut) {
                links.retain(|link| {
                    let id = link["ID"].as_str().unwrap().to_owned();
                    id == MANAGEMENT || self.acl.contains_key(&(of.to_owned(), id))
                });
            }
        }
        object
    }

    fn write(&mut self, kind: &str, found: Option<Value>, mut object: Value) -> Answer {
        let refuse = |text: String| say(StatusCode::INTERNAL_SERVER_ERROR, &text);
        for (field, of) in LINKS {
            let links = object.get_mut(field).and_then(Value::as_array_mut);
            for link in links.into_iter().flatten() {
                let name = link["Name"].as_str().unwrap_or_default().to_owned();
                let built_in = (name == MANAGEMENT).then(|| name.clone());
                let Some(id) = self.id_named(of, &name).or(built_in) else {
                    return refuse(format!("No such ACL {of} with name {name:?}"));
                };
                link["ID"] = json!(id);
            }
        }
        self.index += 1;
        let field = id_field(kind);
        match &found {
            Some(found) => {
                for kept in [
                    field,
                    "SecretID",
                    "CreateIndex",
                    "CreateTime",
                    "ExpirationTime",
                ] {
                    if !found[kept].is_null() {
                        object[kept] = found[kept].clone();
                    }
                }
            }
            None => {
                let name = object["Name"].as_str().unwrap_or_default();
                if !name.is_empty() && self.id_named(kind, name).is_some() {
                    return refuse(format!("A {kind} with Name {name:?} already exists"));
                }
                if object["SecretID"]
                    .as_str()
                    .is_some_and(|secret| self.has_token(secret))
                {
                    return refuse("SecretID is already in use".to_owned());
                }
                self.fill_in(kind, &mut object);
            }
        }
        object["ModifyIndex"] = json!(self.index);
        let id = object[field].as_str().unwrap().to_owned();
        self.acl.insert((kind.to_owned(), id), object.clone());
        ok(&object)
    }

    /// Fills in the generated fields of a new object.
    fn fill_in(&self, kind: &str, object: &mut Value) {
        let id = |number: u64| json!(format!("{number:08}-0000-4000-8000-000000000000"));
        if object[id_field(kind)].is_null() {
            object[id_field(kind)] = id(self.index);
        }
        if kind != "token" {
            return;
        }
        if object["SecretID"].is_null() {
            object["SecretID"] = id(1_000_000 + self.index);
        }
        object["CreateIndex"] = json!(self.index);
        object["CreateTime"] = json!(self.now.to_string());
        if let Some(ttl) = object["ExpirationTTL"].as_str() {
            let ttl = SignedDuration::try_from(duration::parse(ttl).unwrap()).unwrap();
            object["ExpirationTime"] = json!((self.now + ttl).to_string());
        }
    }
}
