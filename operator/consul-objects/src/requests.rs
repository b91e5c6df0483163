//! Builds the requests that read, write and delete an object, and interprets their responses.

use http::StatusCode;
use operator_api::agent::api::{Request, acl, config_entry};
use serde_json::{Value, json};

use super::token::recorded_accessor;
use super::{BINDING_RULES, Declared, Failure, ObjectKind};
use operator_api::crd::ConsulCluster;
use operator_plan::problem::one_line;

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

    /// The requests to try, in order, to read the object. `id` is the recorded ID. The lookup by name finds an object whose ID has
    /// changed, as after a snapshot restore.
    pub fn read_requests(&self, id: Option<&str>) -> Vec<Request<Value>> {
        let key = &self.content.key;
        let by_id = |kind| id.map(|id| acl::read(kind, id));
        let by_name = |kind| Some(acl::read_by_name(kind, key));
        let requests = match self.kind {
            ObjectKind::ConfigEntry => [Some(config_entry::read_by_key(key)), None],
            ObjectKind::Policy => [by_id(acl::Kind::Policy), by_name(acl::Kind::Policy)],
            ObjectKind::Role => [by_id(acl::Kind::Role), by_name(acl::Kind::Role)],
            ObjectKind::Token => [by_id(acl::Kind::Token), None],
            ObjectKind::AuthMethod => [Some(acl::read(acl::Kind::AuthMethod, key)), None],
        };
        requests.into_iter().flatten().collect()
    }

    /// The request that creates the object, or replaces the one that was found. `id` is the recorded ID, which a new token gets
    /// as its accessor ID.
    pub fn write_request(&self, found: Option<&Value>, id: Option<&str>) -> Request {
        let mut body = self.content.body.clone();
        let found_id = found.and_then(|found| self.id_of(found));
        match self.kind {
            ObjectKind::ConfigEntry => {
                let index = found.map_or(0, cas_index);
                config_entry::write(body.to_string()).cas(index).returning()
            }
            ObjectKind::Policy => acl::write(acl::Kind::Policy, found_id, &body).returning(),
            ObjectKind::Role => acl::write(acl::Kind::Role, found_id, &body).returning(),
            ObjectKind::Token => {
                if found.is_none() {
                    body["AccessorID"] = json!(id);
                    if let Some(ttl) = &self.content.expiration_ttl {
                        body["ExpirationTTL"] = json!(ttl);
                    }
                }
                acl::write(acl::Kind::Token, found_id, &body).returning()
            }
            ObjectKind::AuthMethod => {
                if let Value::Object(fields) = &mut body {
                    fields.remove(BINDING_RULES);
                }
                let name = found.and(Some(self.content.name.as_str()));
                acl::write(acl::Kind::AuthMethod, name, &body).returning()
            }
        }
    }

    /// The request that deletes the object that was found.
    pub fn delete_request(&self, found: &Value) -> Request {
        // Consul always returns the ID. It refuses an empty one, so a malformed object cannot pass as deleted.
        let id = self.id_of(found).unwrap_or_default();
        match self.kind {
            ObjectKind::ConfigEntry => config_entry::delete_by_key(&self.content.key)
                .cas(cas_index(found))
                .returning(),
            ObjectKind::Policy => acl::delete(acl::Kind::Policy, id).returning(),
            ObjectKind::Role => acl::delete(acl::Kind::Role, id).returning(),
            ObjectKind::Token => acl::delete(acl::Kind::Token, id).returning(),
            ObjectKind::AuthMethod => {
                acl::delete(acl::Kind::AuthMethod, &self.content.name).returning()
            }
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

/// `ModifyIndex` of an object in Consul.
pub(super) fn modify_index(found: &Value) -> i64 {
    let index = found.get("ModifyIndex").and_then(Value::as_i64);
    index.unwrap_or_default()
}

/// [`modify_index`] as the index of a check-and-set. Only the status needs a signed number.
fn cas_index(found: &Value) -> u64 {
    u64::try_from(modify_index(found)).unwrap_or_default()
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
