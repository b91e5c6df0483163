//! Definitions of services and checks, and their JSON for the API and for configuration files. This module does no I/O.
//!
//! Each definition has a *version*, which is the number of the step that generated it. The version appears in the metadata of a
//! service and in the notes of a check, so every response can be traced to its definition.

use std::fmt;
use std::time::Duration;

use agent_state::CheckStatus;
use serde_json::{Value, json};

use super::obstacles::Token;
use super::plan::{Call, NEIGHBOUR};
use crate::cluster::ip;

/// The ID of a service or check. In a check's `service` field, the empty ID denotes the node.
pub(super) type Id = &'static str;

pub(super) const NAMES: [&str; 2] = ["web", "db"];

/// ID and name of a service that is too large for the reserve of a full quota.
pub(super) const LARGE: Id = "large";
const LARGE_TAG_BYTES: usize = 70_000;

pub(super) const TCP_PORT: u16 = 9000;
pub(super) const TCP_INTERVAL: Duration = Duration::from_secs(1);

pub(super) const SHORT_TTL: Duration = Duration::from_secs(2);

/// A TTL that outlasts every run.
pub(super) const LONG_TTL: Duration = Duration::from_secs(9000);

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Service {
    pub(super) id: Id,
    pub(super) name: &'static str,
    pub(super) version: u16,
    pub(super) token: Token,
    pub(super) checks: Vec<Check>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) id: String,
    pub(super) service: Id,
    pub(super) version: u16,
    pub(super) kind: Kind,
    pub(super) initial: CheckStatus,
    /// `None` if the check uses the token of its service.
    pub(super) token: Option<Token>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Ttl(Duration),
    Tcp,
    Alias(Id),
    /// An alias of a service on [`NEIGHBOUR`], or of that node if the ID is empty.
    RemoteAlias(Id),
    Maintenance,
}

/// The definitions in the configuration files of an agent.
#[derive(Clone, Default)]
pub(super) struct Files {
    pub(super) services: Vec<Service>,
    pub(super) checks: Vec<Check>,
    /// The version of `node_meta`.
    pub(super) meta: u16,
}

#[derive(Debug, Clone)]
pub(super) enum Edit {
    Put(Service),
    Remove(Id),
    PutCheck(Check),
    RemoveCheck(Id),
    NodeMeta(u16),
}

impl Files {
    /// Applies an edit so that the files stay valid: IDs are unique, and each check has its service.
    pub(super) fn edit(&mut self, edit: &Edit) {
        match edit {
            Edit::Put(service) => {
                for check in &service.checks {
                    self.remove_check(&check.id);
                }
                self.services.retain(|old| old.id != service.id);
                self.services.push(service.clone());
            }
            Edit::Remove(id) => self.services.retain(|old| old.id != *id),
            Edit::PutCheck(check) => {
                self.remove_check(&check.id);
                self.checks.push(check.clone());
            }
            Edit::RemoveCheck(id) => self.remove_check(id),
            Edit::NodeMeta(version) => self.meta = *version,
        }
        let exists = |id: Id| id.is_empty() || self.services.iter().any(|service| service.id == id);
        self.checks.retain(|check| exists(check.service));
    }

    pub(super) fn all_checks(&self) -> impl Iterator<Item = &Check> {
        let inner = self.services.iter().flat_map(|service| &service.checks);
        inner.chain(&self.checks)
    }

    pub(super) fn json(&self, host: u8) -> Value {
        json!({
            "services": Value::from_iter(self.services.iter().map(|service| service.json(host))),
            "checks": Value::from_iter(self.checks.iter().map(|check| check.json(host))),
            "node_meta": {"version": self.meta.to_string()},
        })
    }

    fn remove_check(&mut self, id: &str) {
        let inner = self.services.iter_mut().map(|service| &mut service.checks);
        for checks in inner.chain([&mut self.checks]) {
            checks.retain(|check| check.id != id);
        }
    }
}

impl Service {
    fn json(&self, host: u8) -> Value {
        let checks = Value::from_iter(self.checks.iter().map(|check| check.json(host)));
        let mut json = json!({"id": self.id, "name": self.name, "checks": checks});
        json["port"] = port(self.id, self.version).into();
        json["meta"] = json!({"version": self.version.to_string()});
        if self.id == LARGE {
            json["tags"] = json!(["x".repeat(LARGE_TAG_BYTES)]);
        }
        // Requests and configuration files use the root token by default.
        if self.token != Token::Root {
            json["token"] = self.token.secret().into();
        }
        json
    }
}

impl Check {
    fn json(&self, host: u8) -> Value {
        let mut json = match self.kind {
            Kind::Ttl(ttl) => json!({"ttl": format!("{ttl:?}")}),
            Kind::Tcp => json!({
                "tcp": format!("{}:{TCP_PORT}", ip(host)),
                "interval": format!("{TCP_INTERVAL:?}"),
            }),
            Kind::Alias(id) => json!({"alias_service": id}),
            Kind::RemoteAlias(id) => {
                json!({"alias_node": format!("n{NEIGHBOUR}"), "alias_service": id})
            }
            Kind::Maintenance => unreachable!("maintenance has its own route"),
        };

        json["name"] = json!(self.id);
        json["notes"] = self.version.to_string().into();
        json["status"] = json!(self.initial);
        match self.token {
            None => json["check_id"] = json!(self.id),
            Some(token) => {
                json["id"] = json!(self.id);
                json["service_id"] = self.service.into();
                json["token"] = token.secret().into();
            }
        }
        json
    }
}

impl Call {
    /// Returns the request's path under `/v1/agent/` and its body.
    pub(super) fn request(&self, host: u8) -> (String, Value) {
        let path = match self {
            Self::Register(_) => "service/register".to_owned(),
            Self::Replace(_) => "service/register?replace-existing-checks".to_owned(),
            Self::Deregister(id) => format!("service/deregister/{id}"),
            Self::RegisterCheck(_) => "check/register".to_owned(),
            Self::DeregisterCheck(id) => format!("check/deregister/{id}"),
            Self::Report(id, _) => format!("check/update/{id}"),
            Self::BeginMaintenance("", _) => "maintenance?enable=true".to_owned(),
            Self::BeginMaintenance(id, _) => format!("service/maintenance/{id}?enable=true"),
            Self::EndMaintenance("") => "maintenance?enable=false".to_owned(),
            Self::EndMaintenance(id) => format!("service/maintenance/{id}?enable=false"),
        };

        let body = match self {
            Self::Register(service) | Self::Replace(service) => service.json(host),
            Self::RegisterCheck(check) => check.json(host),
            Self::Report(_, status) => json!({"Status": status}),
            _ => Value::Null,
        };
        (path, body)
    }
}

/// The port of an instance. It changes only with every 16th version.
pub(super) fn port(id: &str, version: u16) -> u16 {
    id.bytes().map(u16::from).sum::<u16>() * 10 + version / 16
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} v{} named {}", self.id, self.version, self.name)?;
        write!(f, " by {:?} {:?}", self.token, self.checks)
    }
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} {:?}", self.id, self.kind, self.initial)?;
        match self.token {
            Some(token) => write!(f, " v{} of {:?} by {token:?}", self.version, self.service),
            None => Ok(()),
        }
    }
}
