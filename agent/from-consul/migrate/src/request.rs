//! Builds the HTTP request for a write. Pure.

use agent_client::escape_path;
use hyper::Method;
use serde_json::{Value, json};

use crate::Kind;
use crate::compare::{Action, Write};
use crate::object::{Object, remove_unset};

/// A request to the new side.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) body: Vec<u8>,
    /// Whether the request may be retried when its outcome is unknown. A request that creates a new ID each time may not.
    pub(crate) is_repeatable: bool,
}

impl Request {
    pub(crate) fn new(method: Method, path: String, body: impl Into<Vec<u8>>) -> Self {
        Self {
            method,
            path,
            body: body.into(),
            is_repeatable: true,
        }
    }

    fn put(path: &str, body: &Value) -> Self {
        let mut body = body.clone();
        remove_unset(&mut body);
        Self::new(Method::PUT, path.to_owned(), body.to_string())
    }
}

/// The path at which objects of a kind are created. Each object has its own path below it.
fn collection(kind: Kind) -> &'static str {
    match kind {
        Kind::Policies => "/v1/acl/policy",
        Kind::Roles => "/v1/acl/role",
        Kind::AuthMethods => "/v1/acl/auth-method",
        Kind::BindingRules => "/v1/acl/binding-rule",
        Kind::Tokens => "/v1/acl/token",
        Kind::Queries => "/v1/query",
        Kind::ConfigEntries | Kind::Intentions => "/v1/config",
        Kind::Nodes => "/v1/catalog/register",
        // Keys are written by `keys.rs`, in batches.
        Kind::Keys => "/v1/kv",
    }
}

/// The request that makes a write of this kind.
pub(crate) fn request(kind: Kind, write: &Write<'_>) -> Request {
    let collection = collection(kind);
    let path_of = |object: &Object| format!("{collection}/{}", escape_path(&object.id));
    // Config entries and the catalog have one request for creating and changing.
    let is_upsert = matches!(kind, Kind::ConfigEntries | Kind::Intentions | Kind::Nodes);
    // A stored policy is copied as it is, even if it would be refused as a new one. Consul ignores the parameter.
    let query = if kind == Kind::Policies {
        "?migrate"
    } else {
        ""
    };
    match write.action {
        Action::Change { old, .. } if is_upsert => Request::put(collection, &old.value),
        Action::Create(object) => {
            let mut body = object.value.clone();
            if let Value::Object(fields) = &mut body {
                fields.extend(object.at_creation.clone());
            }
            remove_unset(&mut body);
            let (method, path) = match kind {
                Kind::Queries => (
                    Method::POST,
                    format!("{collection}?id={}", escape_path(&object.id)),
                ),
                _ => (Method::PUT, format!("{collection}{query}")),
            };
            Request {
                is_repeatable: is_upsert,
                ..Request::new(method, path, body.to_string())
            }
        }
        Action::Change { old, new } => Request::put(&(path_of(new) + query), &old.value),
        Action::Delete(object) if kind == Kind::Nodes => {
            Request::put("/v1/catalog/deregister", &deregistration(&object.value))
        }
        Action::Delete(object) => Request::new(Method::DELETE, path_of(object), ""),
    }
}

/// The body of the request that removes a registration.
fn deregistration(registration: &Value) -> Value {
    let node = &registration["Node"];
    match (registration.get("Service"), registration.get("Check")) {
        (Some(service), _) => json!({"Node": node, "ServiceID": service["ID"]}),
        (_, Some(check)) => json!({"Node": node, "CheckID": check["CheckID"]}),
        _ => json!({ "Node": node }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Method, path and body of a write.
    fn sent(kind: Kind, action: Action<'_>) -> (String, Value) {
        let request = request(kind, &Write { name: "a", action });
        let body = serde_json::from_slice(&request.body).unwrap_or_default();
        (format!("{} {}", request.method, request.path), body)
    }

    fn object(id: &str, value: Value) -> Object {
        Object {
            id: id.to_owned(),
            value,
            ..Object::default()
        }
    }

    #[test]
    fn empty_fields_are_omitted_from_requests_unless_they_are_significant() {
        for (kind, shown, wanted) in [
            (
                Kind::ConfigEntries,
                json!({"TransparentProxy": {}, "Config": {"a": 0}, "Subsets": {"v1": {}}, "Listeners": [{"TLS": {}}]}),
                json!({"Config": {"a": 0}, "Subsets": {"v1": {}}, "Listeners": [{"TLS": {}}]}),
            ),
            (
                Kind::Nodes,
                json!({"Service": {"PeerName": "", "Weights": {"Passing": 1, "Warning": 0}}, "Checks": [{"Name": "c", "Interval": ""}]}),
                json!({"Service": {"Weights": {"Passing": 1, "Warning": 0}}, "Checks": [{"Name": "c"}]}),
            ),
        ] {
            let old = &object("", shown);
            assert_eq!(sent(kind, Action::Create(old)).1, wanted);
            assert_eq!(sent(kind, Action::Change { old, new: old }).1, wanted);
        }
    }

    #[test]
    fn token_secret_is_sent_on_creation_but_not_on_update() {
        let mut token = object("a1", json!({"Description": "x"}));
        token.at_creation.insert("SecretID".to_owned(), "s1".into());
        let created = (
            "PUT /v1/acl/token".to_owned(),
            json!({"Description": "x", "SecretID": "s1"}),
        );
        assert_eq!(sent(Kind::Tokens, Action::Create(&token)), created);
        let changed = (
            "PUT /v1/acl/token/a1".to_owned(),
            json!({"Description": "x"}),
        );
        let old = &token;
        let new = &token;
        assert_eq!(sent(Kind::Tokens, Action::Change { old, new }), changed);
    }

    #[test]
    fn updates_and_deletes_use_the_id_that_the_object_has_in_the_new_cluster() {
        let old = &object("of-old", json!({"Name": "q"}));
        let new = &object("of-new", json!({"Name": "x"}));
        let changed = ("PUT /v1/query/of-new".to_owned(), json!({"Name": "q"}));
        assert_eq!(sent(Kind::Queries, Action::Change { old, new }), changed);
        assert_eq!(
            sent(Kind::Queries, Action::Create(old)).0,
            "POST /v1/query?id=of-old"
        );
        assert_eq!(
            sent(Kind::Queries, Action::Delete(new)).0,
            "DELETE /v1/query/of-new"
        );
        let entry = object("service-defaults/a b", Value::Null);
        let deleted = sent(Kind::ConfigEntries, Action::Delete(&entry)).0;
        assert_eq!(deleted, "DELETE /v1/config/service-defaults/a%20b");
    }

    #[test]
    fn nodes_services_and_checks_are_deregistered_individually() {
        let deleted = |value: Value| {
            let (line, body) = sent(Kind::Nodes, Action::Delete(&object("", value)));
            assert_eq!(line, "PUT /v1/catalog/deregister");
            body
        };
        assert_eq!(
            deleted(json!({"Node": "n", "Address": "a"})),
            json!({"Node": "n"})
        );
        let service = json!({"Node": "n", "Service": {"ID": "s", "Port": 1}});
        assert_eq!(deleted(service), json!({"Node": "n", "ServiceID": "s"}));
        let check = json!({"Node": "n", "Check": {"CheckID": "c", "ServiceID": "s"}});
        assert_eq!(deleted(check), json!({"Node": "n", "CheckID": "c"}));
    }
}
