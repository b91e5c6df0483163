//! The rows of one node, in the common form used to compare the model, the agent, the catalog and the watchers. This module does
//! no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use agent_state::CheckStatus::{self, Critical, Passing};
use serde::Deserialize;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct View {
    pub(super) services: BTreeMap<String, ServiceRow>,
    pub(super) checks: BTreeMap<String, CheckRow>,
    /// The version of `node_meta`.
    pub(super) meta: Option<u16>,
    /// Whether `serfHealth` is critical. The leader sets that check.
    pub(super) is_failed: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct ServiceRow {
    pub(super) name: String,
    pub(super) version: u16,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct CheckRow {
    pub(super) service: String,
    pub(super) service_name: String,
    pub(super) version: u16,
    pub(super) health: Health,
}

/// The range of statuses that a check may have. The model allows more than one status, for example, around the expiry of a TTL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Health {
    pub(super) best: CheckStatus,
    pub(super) worst: CheckStatus,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Row {
    Node,
    Service(String),
    Check(String),
}

pub(super) type Meta = Option<BTreeMap<String, String>>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceJson {
    #[serde(rename = "ID")]
    id: String,
    service: String,
    meta: Meta,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CheckJson {
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    service_name: String,
    notes: String,
    status: CheckStatus,
}

impl View {
    /// Adds rows of a response, except those that the leader writes.
    pub(super) fn add(
        &mut self,
        services: impl IntoIterator<Item = ServiceJson>,
        checks: impl IntoIterator<Item = CheckJson>,
    ) {
        for json in services.into_iter().filter(|json| json.service != "consul") {
            let name = json.service;
            let version = version_in(json.meta).unwrap_or(0);
            self.services.insert(json.id, ServiceRow { name, version });
        }
        for json in checks {
            if json.id == "serfHealth" {
                self.is_failed = json.status == Critical;
                continue;
            }
            let row = CheckRow {
                service: json.service_id,
                service_name: json.service_name,
                version: json.notes.parse().unwrap_or(0),
                health: Health::exactly(json.status),
            };
            self.checks.insert(json.id, row);
        }
    }

    /// The rows in which `seen` differs from what this view allows.
    pub(super) fn differences(&self, seen: &Self) -> BTreeSet<Row> {
        let services = self.services.keys().chain(seen.services.keys());
        let services = services.filter(|id| self.services.get(*id) != seen.services.get(*id));
        let checks = self.checks.keys().chain(seen.checks.keys()).filter(|id| {
            let both = self.checks.get(*id).zip(seen.checks.get(*id));
            !both.is_some_and(|(own, seen)| {
                own.has_definition_of(seen) && own.health.or(seen.health) == own.health
            })
        });
        let rows = services.cloned().map(Row::Service);
        rows.chain(checks.cloned().map(Row::Check))
            .chain((self.meta != seen.meta).then_some(Row::Node))
            .collect()
    }

    /// The part of this view that `/v1/health/service/NAME` returns.
    pub(super) fn named(&self, name: &str) -> Self {
        let mut part = self.clone();
        part.services.retain(|_, row| row.name == name);
        if part.services.is_empty() {
            return Self::default();
        }
        part.checks
            .retain(|_, row| row.service.is_empty() || part.services.contains_key(&row.service));
        part
    }

    /// The health of an instance, or of the node if the ID is empty, ignoring `serfHealth`. A missing instance is critical.
    pub(super) fn health(&self, id: &str) -> Health {
        if !id.is_empty() && !self.services.contains_key(id) {
            return Health::exactly(Critical);
        }
        let checks = self.checks.values();
        let checks = checks.filter(|row| row.service.is_empty() || row.service == id);
        Health::worst_of(checks.map(|row| row.health))
    }

    pub(super) fn may_serve(&self, id: &str) -> bool {
        self.health(id).best != Critical
    }

    pub(super) fn checks_of(&self, service: &str) -> BTreeSet<String> {
        let checks = self.checks.iter().filter(|(_, row)| row.service == service);
        checks.map(|(id, _)| id.clone()).collect()
    }

    pub(super) fn describe(&self, row: &Row) -> String {
        let text = match row {
            Row::Node => self.meta.map(|version| format!("node_meta v{version}")),
            Row::Service(id) => self.services.get(id).map(|row| format!("{row:?}")),
            Row::Check(id) => self.checks.get(id).map(|row| format!("{row:?}")),
        };
        text.unwrap_or_else(|| "absent".to_owned())
    }
}

impl CheckRow {
    pub(super) fn has_definition_of(&self, other: &Self) -> bool {
        (self.version, &self.service, &self.service_name)
            == (other.version, &other.service, &other.service_name)
    }
}

impl Health {
    pub(super) const ANY: Self = Self {
        best: Passing,
        worst: Critical,
    };

    pub(super) fn exactly(status: CheckStatus) -> Self {
        Self {
            best: status,
            worst: status,
        }
    }

    pub(super) fn or(self, other: Self) -> Self {
        Self {
            best: self.best.min(other.best),
            worst: self.worst.max(other.worst),
        }
    }

    pub(super) fn worst_of(all: impl Iterator<Item = Self>) -> Self {
        all.fold(Self::exactly(Passing), |so_far, health| Self {
            best: so_far.best.max(health.best),
            worst: so_far.worst.max(health.worst),
        })
    }
}

pub(super) fn version_in(meta: Meta) -> Option<u16> {
    meta?.get("version")?.parse().ok()
}

impl fmt::Debug for ServiceRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{} named {}", self.version, self.name)
    }
}

impl fmt::Debug for CheckRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Health { best, worst } = self.health;
        let service = &self.service;
        let name = &self.service_name;
        write!(f, "v{} of {service:?} ({name}) {best:?}", self.version)?;
        if best != worst {
            write!(f, " to {worst:?}")?;
        }
        Ok(())
    }
}
