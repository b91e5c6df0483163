//! The requests that create, remove and list each kind of object. Every object has a name that only one request creates.
//! This module does no I/O.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hyper::Method;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

/// A catalog node without an agent, to which all sessions belong.
pub(super) const SESSION_NODE: &str = "external";

pub(super) const AUTH_METHOD: &str = "programs";

/// Size of a value that the reserve beyond the quota does not take.
const LARGE_BYTES: usize = 66 * 1024;

/// The DER prefix of an Ed25519 public key (RFC 8410).
const ED25519_PREFIX: [u8; 12] = [
    0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Key,
    /// A key that a full quota refuses, and that fills a connection's buffer.
    LargeKey,
    /// A key that is created with check-and-set.
    Cas,
    /// A lock is created by acquiring it, and removed by releasing it.
    Lock,
    Txn,
    Session,
    Node,
    ConfigEntry,
    Policy,
    Token,
    Login,
}

pub(super) struct Request {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) body: String,
    /// The token, if it is not the caller's usual one.
    pub(super) token: Option<String>,
}

impl Kind {
    /// All kinds except [`Kind::LargeKey`].
    pub(super) const SMALL: [Self; 10] = [
        Self::Key,
        Self::Cas,
        Self::Lock,
        Self::Txn,
        Self::Session,
        Self::Node,
        Self::ConfigEntry,
        Self::Policy,
        Self::Token,
        Self::Login,
    ];

    pub(super) fn needs_acls(self) -> bool {
        matches!(self, Self::Policy | Self::Token | Self::Login)
    }

    /// The start of the names of this kind.
    pub(super) fn prefix(self) -> String {
        format!("{self:?}-").to_lowercase()
    }

    /// The request that creates an object. Locks are held by `session`.
    pub(super) fn creation(self, name: &str, session: &str) -> Request {
        let key = format!("/v1/kv/{name}");
        match self {
            Self::Key => put(key, ""),
            Self::LargeKey => put(key, "x".repeat(LARGE_BYTES)),
            Self::Cas => put(format!("{key}?cas=0"), ""),
            Self::Lock => put(format!("{key}?acquire={session}"), ""),
            Self::Txn => put(
                "/v1/txn",
                json!([{"KV": {"Verb": "cas", "Key": name, "Index": 0}}]),
            ),
            Self::Session => put(
                "/v1/session/create",
                json!({"Name": name, "Node": SESSION_NODE, "NodeChecks": [], "LockDelay": "0s"}),
            ),
            Self::Node => put(
                "/v1/catalog/register",
                json!({"Node": name, "Address": "10.1.1.1"}),
            ),
            Self::ConfigEntry => put(
                "/v1/config?cas=0",
                json!({"Kind": "service-defaults", "Name": name}),
            ),
            Self::Policy => put("/v1/acl/policy", json!({"Name": name})),
            Self::Token => put("/v1/acl/token", json!({"Description": name})),
            Self::Login => {
                let login = json!({"AuthMethod": AUTH_METHOD, "BearerToken": bearer_token(), "Meta": {"name": name}});
                Request {
                    method: Method::POST,
                    token: Some(String::new()),
                    ..put("/v1/acl/login", login)
                }
            }
        }
    }

    /// The request that removes an object. `row` is the response to its creation, or its row in a list.
    pub(super) fn removal(self, name: &str, row: &Value, session: &str) -> Request {
        let field = |field: &str| row[field].as_str().expect("a field of the object");
        match self {
            Self::Key | Self::LargeKey | Self::Cas => delete(format!("/v1/kv/{name}")),
            Self::Lock => put(format!("/v1/kv/{name}?release={session}"), ""),
            // The `get` fails if the key is gone.
            Self::Txn => put(
                "/v1/txn",
                json!([{"KV": {"Verb": "get", "Key": name}}, {"KV": {"Verb": "delete", "Key": name}}]),
            ),
            Self::Session => put(format!("/v1/session/destroy/{}", field("ID")), ""),
            Self::Node => put("/v1/catalog/deregister", json!({"Node": name})),
            Self::ConfigEntry => delete(format!("/v1/config/service-defaults/{name}")),
            Self::Policy => delete(format!("/v1/acl/policy/{}", field("ID"))),
            Self::Token => delete(format!("/v1/acl/token/{}", field("AccessorID"))),
            Self::Login => Request {
                method: Method::POST,
                token: Some(field("SecretID").to_owned()),
                ..put("/v1/acl/logout", "")
            },
        }
    }

    /// The path of a consistent read that lists the objects of this kind, and possibly others.
    pub(super) fn list_path(self) -> String {
        let path = match self {
            Self::Key | Self::LargeKey | Self::Cas | Self::Lock | Self::Txn => {
                return format!("/v1/kv/{}?recurse&consistent", self.prefix());
            }
            Self::Session => "session/list",
            Self::Node => "catalog/nodes",
            Self::ConfigEntry => "config/service-defaults",
            Self::Policy => "acl/policies",
            Self::Token | Self::Login => "acl/tokens",
        };
        format!("/v1/{path}?consistent")
    }

    /// The request with which the rival removes a listed row. It deletes the key of a lock, which keeps the lists short.
    pub(super) fn sweep(self, name: &str, row: &Value) -> Request {
        let kind = if self == Self::Lock { Self::Key } else { self };
        kind.removal(name, row, "")
    }

    /// Whether a listed row is an object. The key of a released lock is not.
    pub(super) fn exists(self, row: &Value) -> bool {
        self != Self::Lock || !row["Session"].is_null()
    }

    /// The name of a listed row, if the row belongs to this kind.
    pub(super) fn name_of(self, row: &Value) -> Option<String> {
        let field = match self {
            Self::Key | Self::LargeKey | Self::Cas | Self::Lock | Self::Txn => "Key",
            Self::Session | Self::ConfigEntry | Self::Policy => "Name",
            Self::Node => "Node",
            Self::Token | Self::Login => "Description",
        };
        // The description of a login quotes the name.
        let mut words = row[field].as_str()?.split('"');
        let name = words.find(|word| word.starts_with(&self.prefix()))?;
        Some(name.to_owned())
    }
}

/// What differs between two objects that two copies of one request have created.
pub(super) fn identity(row: &Value) -> String {
    let fields = ["CreateIndex", "LockIndex", "ID", "AccessorID"];
    let present = fields.into_iter().filter(|field| !row[field].is_null());
    Vec::from_iter(present.map(|field| format!("{field}={}", row[field]))).join(" ")
}

pub(super) fn put(path: impl Into<String>, body: impl ToString) -> Request {
    Request {
        method: Method::PUT,
        path: path.into(),
        body: body.to_string(),
        token: None,
    }
}

pub(super) fn delete(path: impl Into<String>) -> Request {
    Request {
        method: Method::DELETE,
        ..put(path, "")
    }
}

/// The auth method that accepts the bearer token of [`Kind::Login`]. Its tokens are global, so that they work in both datacenters.
pub(super) fn auth_method() -> Value {
    let der = [&ED25519_PREFIX, issuer_key().public_key().as_ref()].concat();
    let der = STANDARD.encode(der);
    let pem = format!("-----BEGIN PUBLIC KEY-----\n{der}\n-----END PUBLIC KEY-----\n");
    let config = json!({"JWTValidationPubKeys": [pem], "JWTSupportedAlgs": ["EdDSA"]});
    json!({"Name": AUTH_METHOD, "Type": "jwt", "TokenLocality": "global", "Config": config})
}

fn bearer_token() -> String {
    let parts = [
        json!({"alg": "EdDSA"}),
        json!({"iat": 1, "nbf": 1, "exp": u32::MAX}),
    ];
    let message = parts
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = issuer_key().sign(message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// Ed25519 signs without random numbers, so the seed still determines the run.
fn issuer_key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("any 32 bytes are a key")
}
