//! The table of config entries. `crate::entries` interprets them.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use serde_json::Value;

use super::command::{Outcome, Refusal};
use super::query::Answer;
use super::revisions::Replaced;
use super::{Change, Indexes, virtual_ips};
use crate::entries::binding::status;
use crate::entries::chain::EntryLookup;
use crate::entries::consistency::{self, ProposedChange};
use crate::entries::{self, ConfigEntry, gateways};

/// A command for config entries. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigEntryCommand {
    /// Writes an entry. Its indexes are ignored.
    Set {
        /// The entry.
        entry: Box<ConfigEntry>,
        /// Check-and-set: the expected modify index; 0 if the entry must not exist.
        cas: Option<u64>,
    },
    /// Deletes an entry. Succeeds also when there is none.
    Delete {
        /// Its kind.
        kind: String,
        /// Its name; case does not matter.
        name: String,
        /// Check-and-set: the expected modify index.
        cas: Option<u64>,
    },
}

const INTENTIONS: &str = entries::intentions::KIND;

type Key = (Arc<str>, Arc<str>);

/// The table of config entries.
#[derive(Clone, Default)]
pub(super) struct Entries {
    /// By kind, then by name in lower case.
    pub(super) rows: OrdMap<Key, Arc<ConfigEntry>>,
    /// The index of the last change to this table.
    pub(super) index: u64,
    /// The last index that changed a terminating gateway.
    pub(super) gateways: u64,
    /// An upper bound for the index of the last change to an entry other than intentions. Snapshots do not store it.
    beyond_intentions: u64,
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        (&self.rows, self.index, self.gateways) == (&other.rows, other.index, other.gateways)
    }
}

/// The config entries, optionally with a proposed change applied.
pub(super) struct View<'a> {
    rows: &'a Entries,
    change: Option<(Key, Option<&'a ConfigEntry>)>,
}

impl<'a> View<'a> {
    pub(super) fn of(rows: &'a Entries) -> Self {
        Self { rows, change: None }
    }
}

impl EntryLookup for View<'_> {
    fn find(&self, kind: &str, name: &str) -> Option<Value> {
        let key = key(kind, name);
        match &self.change {
            Some((changed, new)) if *changed == key => new.map(entries::show),
            _ => self.rows.rows.get(&key).map(|row| entries::show(row)),
        }
    }

    fn of_kind(&self, kind: &str) -> Vec<Value> {
        let changed = self.change.as_ref().map(|(changed, _)| changed);
        let rows = self.rows.of_kind(kind);
        let rows = rows
            .iter()
            .filter(|row| changed != Some(&key(&row.kind, &row.name)));
        let mut all: Vec<Value> = rows.map(|row| entries::show(row)).collect();
        if let Some((changed, Some(new))) = &self.change
            && *changed.0 == *kind
        {
            all.push(entries::show(new));
        }
        all
    }
}

fn key(kind: &str, name: &str) -> Key {
    (kind.into(), name.to_lowercase().into())
}

impl Entries {
    pub(super) fn restore(rows: Vec<Arc<ConfigEntry>>, index: u64, gateways: u64) -> Self {
        let rows = rows.into_iter().map(|row| (key(&row.kind, &row.name), row));
        Self {
            rows: rows.collect(),
            index,
            gateways,
            beyond_intentions: index,
        }
    }

    /// As [`Entries::apply`], but refuses a change that would make the entries inconsistent.
    pub(super) fn apply_checked(
        &mut self,
        change: &mut Change<'_>,
        step: &ConfigEntryCommand,
    ) -> Outcome {
        let refusal = self.refusal(step, |proposed, _, after| {
            consistency::check(proposed, after)
        });
        refusal.unwrap_or_else(|| self.apply(change, step))
    }

    /// Returns the refusal if the leader must not propose this change.
    pub(super) fn refuse_proposal(&self, step: &ConfigEntryCommand) -> Option<Outcome> {
        self.refusal(step, |proposed, before, after| {
            consistency::check_proposal(proposed, before, after)
        })
    }

    /// Runs `check` with the entries before and after a change, and returns the refusal if it fails. Changes without effect, or
    /// with a failing check-and-set, are not checked.
    fn refusal(
        &self,
        step: &ConfigEntryCommand,
        check: impl Fn(ProposedChange<'_>, &View<'_>, &View<'_>) -> Result<(), consistency::Error>,
    ) -> Option<Outcome> {
        let (key, cas, new) = match step {
            ConfigEntryCommand::Set { entry, cas } => {
                (key(&entry.kind, &entry.name), cas, Some(&**entry))
            }
            ConfigEntryCommand::Delete { kind, name, cas } => (key(kind, name), cas, None),
        };
        let old = self.rows.get(&key);
        let modified = old.map_or(0, |old| old.modify_index);
        let same = match (old, new) {
            (None, None) => true,
            (Some(old), Some(new)) => (&old.name, &old.json) == (&new.name, &new.json),
            _ => false,
        };
        if same || cas.is_some_and(|cas| cas != modified) {
            return None;
        }

        let (kind, name) = key.clone();
        let name = new.map_or(&*name, |new| &new.name);
        let old = old.map(|old| entries::body(old));
        let body = new.map(entries::body);
        let proposed = ProposedChange {
            kind: &kind,
            name,
            old: old.as_ref(),
            new: body.as_ref(),
        };
        let after = View {
            rows: self,
            change: Some((key, new)),
        };

        let why = check(proposed, &View::of(self), &after).err()?;
        Some(Outcome::refuse(Refusal::InvalidEntry, why.to_string()))
    }

    pub(super) fn apply(&mut self, change: &mut Change<'_>, step: &ConfigEntryCommand) -> Outcome {
        let (key, cas) = match step {
            ConfigEntryCommand::Set { entry, cas } => (key(&entry.kind, &entry.name), *cas),
            ConfigEntryCommand::Delete { kind, name, cas } => (key(kind, name), *cas),
        };
        let name = key.1.clone();
        let old = self.rows.get(&key);
        let modified = old.map_or(0, |old| old.modify_index);
        if cas.is_some_and(|cas| cas != modified) {
            return Outcome::Bool(false);
        }

        let replaced = || Replaced::Entry(format!("{}/{name}", key.0).into(), old.cloned());
        match step {
            // An equal entry changes nothing and wakes no query.
            ConfigEntryCommand::Set { entry, .. }
                if old.is_some_and(|old| (&old.name, &old.json) == (&entry.name, &entry.json)) => {}
            ConfigEntryCommand::Set { entry, .. } => {
                let row = ConfigEntry {
                    create_index: old.map_or(change.index, |old| old.create_index),
                    modify_index: change.index,
                    ..ConfigEntry::clone(entry)
                };
                change.mesh.extend(virtual_ips::affected(&row));
                if let Some(old) = old {
                    change.mesh.extend(virtual_ips::affected(old));
                }
                change.replaces(replaced);
                let kind = row.kind.clone();
                self.rows.insert(key, Arc::new(row));
                self.changed(change, &kind, name);
            }
            ConfigEntryCommand::Delete { .. } if old.is_none() => {}
            ConfigEntryCommand::Delete { kind, .. } => {
                change.replaces(replaced);
                if let Some(old) = self.rows.remove(&key) {
                    change.mesh.extend(virtual_ips::affected(&old));
                }
                change.removed_names.push(name.clone());
                self.changed(change, kind, name);
            }
        }
        Outcome::Bool(true)
    }

    fn changed(&mut self, change: &mut Change<'_>, kind: &str, name: Arc<str>) {
        self.index = change.index;
        if kind != INTENTIONS {
            self.beyond_intentions = change.index;
        }
        change.changed_topics.entries();
        if kind == gateways::TERMINATING {
            self.gateways = change.index;
            change.changed_topics.all_mesh();
            // Wake the queries for the gateway service, because its instances list the virtual IPs of its linked services.
            change.changed_topics.service(name);
        } else if kind == "service-defaults" {
            // Wake the queries for the service, because a `Destination` in this entry links the service to the gateways that have
            // a wildcard.
            change.changed_topics.service(name);
        }
    }

    pub(super) fn find(&self, kind: &str, name: &str) -> Option<&Arc<ConfigEntry>> {
        self.rows.get(&key(kind, name))
    }

    /// Entries of a kind, by name. An empty kind means all.
    pub(super) fn of_kind(&self, kind: &str) -> Vec<Arc<ConfigEntry>> {
        if kind.is_empty() {
            return self.rows.values().cloned().collect();
        }
        let rows = self.rows.range(key(kind, "")..).map(|(_, row)| row);
        rows.take_while(|row| row.kind == kind).cloned().collect()
    }

    /// Builds the answer to a query for entries of one kind, and adds their status if the kind has one. A query for all kinds
    /// gets no status, because secondary datacenters store that answer and compare it with their own entries.
    pub(super) fn answer(&self, kind: &str, mut found: Vec<Arc<ConfigEntry>>) -> Answer {
        if status::has_status(kind) {
            status::add(&mut found, &View::of(self));
        }
        Answer::Entries(found)
    }

    /// A copy in which every row was last modified at `index`.
    pub(super) fn moved_to(&self, index: u64) -> Self {
        let rows = self.rows.values().map(|row| {
            Arc::new(ConfigEntry {
                create_index: row.create_index.min(index),
                modify_index: index,
                ..ConfigEntry::clone(row)
            })
        });
        Self::restore(rows.collect(), index, index)
    }

    pub(super) fn indexes(&self) -> Indexes {
        Indexes::same(self.index)
    }

    /// The indexes for a result that does not depend on intentions. Intentions are tracked separately because they change most
    /// often, and would otherwise wake the dozens of entry watches that each proxy has.
    pub(super) fn indexes_without_intentions(&self) -> Indexes {
        Indexes {
            shown: self.index,
            changed: self.beyond_intentions,
        }
    }

    /// The indexes for a query for one entry of this kind.
    pub(super) fn indexes_of_kind(&self, kind: &str) -> Indexes {
        if kind == INTENTIONS {
            self.indexes()
        } else {
            self.indexes_without_intentions()
        }
    }
}
