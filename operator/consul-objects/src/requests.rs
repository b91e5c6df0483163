//! Builds the requests that read, write and delete an object, and interprets their responses.

use http::{Method, StatusCode};
use operator_api::agent::escape_path;
use serde_json::{Value, json};

use super::token::recorded_accessor;
use super::{BINDING_RULES, Declared, Failure, ObjectKind};
use operator_api::crd::ConsulCluster;
use operator_plan::problem::one_line;

/// A request to an agent.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    /// HTTP method.
    pub method: Method,
    /// Path and query.
    pub path: String,
    /// JSON, or empty.
    pub body: String,
}

impl Declared {
    /// The ID under which the object is read. A token resource that was restored without its status has it in an
    /// annotation.
    pub fn current_id(&self) -> Option<&str> {
        match &self.status.consul_id {
            Some(id) => Some(id),
            None if self.kind == ObjectKind::Token && !self.is_deleted => {
                recorded_accessor(&self.token_record)
            }
            None => None,
        }
    }

    /// The ID of the token that was replaced, if that token may have to be changed or deleted.
    pub fn previous_id(&self) -> Option<&str> {
        if self.is_applied() && !self.is_deleted {
            return None;
        }
        self.status.previous_id.as_deref()
    }

    /// The primary datacenter, if the object is read there and not from the local replica.
    pub fn read_datacenter<'a>(&self, cluster: &'a ConsulCluster) -> Option<&'a str> {
        match self.kind {
            // Writes go to the primary, and `cas` needs the primary's indexes, which differ from a replica's.
            ObjectKind::ConfigEntry => cluster.spec.secondary_of(),
            // Each datacenter has its own auth methods.
            ObjectKind::AuthMethod => None,
            // A replica may not have the object to delete yet.
            _ if self.is_deleted => cluster.spec.secondary_of(),
            _ => None,
        }
    }

    /// The paths to try, in order, to read the object. `id` is the recorded ID. The lookup by name finds an object whose ID has
    /// changed, as after a snapshot restore.
    pub fn read_paths(&self, id: Option<&str>) -> Vec<String> {
        let name = escape_path(&self.content.key);
        let by_id = |kind: &str| id.map(|id| format!("/v1/acl/{kind}/{id}"));
        let by_name = |kind: &str| Some(format!("/v1/acl/{kind}/name/{name}"));
        let paths = match self.kind {
            ObjectKind::ConfigEntry => [Some(format!("/v1/config/{name}")), None],
            ObjectKind::Policy => [by_id("policy"), by_name("policy")],
            ObjectKind::Role => [by_id("role"), by_name("role")],
            ObjectKind::Token => [by_id("token"), None],
            ObjectKind::AuthMethod => [Some(acl_path("auth-method", Some(&name))), None],
        };
        paths.into_iter().flatten().collect()
    }

    /// The request that creates the object, or replaces the one that was found. `id` is the recorded ID, which a new token gets
    /// as its accessor ID.
    pub fn write_request(&self, found: Option<&Value>, id: Option<&str>) -> Request {
        let mut body = self.content.body.clone();
        let found_id = found.and_then(|found| self.id_of(found));
        let path = match self.kind {
            ObjectKind::ConfigEntry => format!("/v1/config?cas={}", found.map_or(0, modify_index)),
            ObjectKind::Policy => acl_path("policy", found_id),
            ObjectKind::Role => acl_path("role", found_id),
            ObjectKind::Token => acl_path("token", found_id),
            ObjectKind::AuthMethod => {
                if let Value::Object(fields) = &mut body {
                    fields.remove(BINDING_RULES);
                }
                acl_path("auth-method", found.and(Some(&self.content.name)))
            }
        };
        if self.kind == ObjectKind::Token && found.is_none() {
            body["AccessorID"] = json!(id);
            if let Some(ttl) = &self.content.expiration_ttl {
                body["ExpirationTTL"] = json!(ttl);
            }
        }
        Request {
            method: Method::PUT,
            path,
            body: body.to_string(),
        }
    }

    /// The request that deletes the object that was found.
    pub fn delete_request(&self, found: &Value) -> Request {
        let path = match self.kind {
            ObjectKind::ConfigEntry => {
                let name = escape_path(&self.content.key);
                format!("/v1/config/{name}?cas={}", modify_index(found))
            }
            ObjectKind::Policy => acl_path("policy", self.id_of(found)),
            ObjectKind::Role => acl_path("role", self.id_of(found)),
            ObjectKind::Token => acl_path("token", self.id_of(found)),
            ObjectKind::AuthMethod => acl_path("auth-method", Some(&self.content.name)),
        };
        Request {
            method: Method::DELETE,
            path,
            body: String::new(),
        }
    }

    /// ID of an object in Consul. Config entries and auth methods have none.
    pub fn id_of<'a>(&self, found: &'a Value) -> Option<&'a str> {
        let field = match self.kind {
            ObjectKind::ConfigEntry | ObjectKind::AuthMethod => return None,
            ObjectKind::Policy | ObjectKind::Role => "ID",
            ObjectKind::Token => "AccessorID",
        };
        found.get(field)?.as_str()
    }
}

pub(super) fn acl_path(kind: &str, id: Option<&str>) -> String {
    match id {
        Some(id) => format!("/v1/acl/{kind}/{id}"),
        None => format!("/v1/acl/{kind}"),
    }
}

/// `ModifyIndex` of an object in Consul.
pub(super) fn modify_index(found: &Value) -> i64 {
    let index = found.get("ModifyIndex").and_then(Value::as_i64);
    index.unwrap_or_default()
}

/// The object in an answer to a read; None if Consul has none.
///
/// # Errors
/// The agent refused the request, or its response cannot be parsed.
pub fn answer_to_read(status: StatusCode, body: &str) -> Result<Option<Value>, Failure> {
    if status.is_success() {
        let value = serde_json::from_str(body);
        return value.map(Some).map_err(|error| {
            Failure::RefusedByConsul(format!("cannot parse the response: {error}"))
        });
    }
    // A missing token is reported with status 403, so check the text too.
    if status == StatusCode::NOT_FOUND || body.contains("does not exist") {
        return Ok(None);
    }
    Err(refusal(status, body))
}

/// Checks the answer to a write or deletion.
///
/// # Errors
/// Why Consul did not apply it.
pub fn answer_to_write(status: StatusCode, body: &str) -> Result<(), Failure> {
    if !status.is_success() {
        return Err(refusal(status, body));
    }
    // The index in `cas` was not the current one.
    if body.trim() == "false" {
        return Err(Failure::ChangedMeanwhile);
    }
    Ok(())
}

fn refusal(status: StatusCode, body: &str) -> Failure {
    Failure::RefusedByConsul(match one_line(body) {
        text if text.is_empty() => format!("the agent responded with status {}", status.as_u16()),
        text => text,
    })
}
