//! The table of config entries. `agent_entries` interprets them.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::command::{Outcome, Refusal};
use super::query::Answer;
use super::revisions::Replaced;
use super::{Change, Indexes, virtual_ips};
use agent_entries::binding::add_status;
use agent_entries::consistency::{self, ProposedChange};
use agent_entries::name::fold;
use agent_entries::{ConfigEntry, EntrySet, Kind};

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

impl ConfigEntryCommand {
    /// The kind and name of the entry.
    pub fn key(&self) -> (&str, &str) {
        match self {
            Self::Set { entry, .. } => (&entry.kind, &entry.name),
            Self::Delete { kind, name, .. } => (kind, name),
        }
    }
}

/// The table of config entries.
#[derive(Clone, Default)]
pub(super) struct Entries {
    pub(super) rows: EntrySet,
    /// The index of the last change to this table.
    pub(super) index: u64,
    /// The last index that changed a terminating gateway.
    pub(super) gateways: u64,
    /// An upper bound for the index of the last change to an entry other than intentions. Snapshots do not store it.
    beyond_intentions: u64,
    /// The index of the last change to each kind. A kind that is missing has not changed since `restored`.
    by_kind: OrdMap<Arc<str>, u64>,
    /// The value of `index` when the table was loaded from a snapshot.
    restored: u64,
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        (&self.rows, self.index, self.gateways) == (&other.rows, other.index, other.gateways)
    }
}

type Check = fn(ProposedChange<'_>) -> Result<(), consistency::Error>;

impl Entries {
    pub(super) fn restore(rows: Vec<Arc<ConfigEntry>>, index: u64, gateways: u64) -> Self {
        Self {
            rows: rows.into_iter().collect(),
            index,
            gateways,
            beyond_intentions: index,
            by_kind: OrdMap::new(),
            restored: index,
        }
    }

    /// Applies a change without looking at other entries.
    pub(super) fn apply(&mut self, change: &mut Change<'_>, step: &ConfigEntryCommand) -> Outcome {
        self.apply_if(change, step, |_| Ok(()))
    }

    /// As [`Entries::apply`], but refuses a change that would make the entries inconsistent.
    pub(super) fn apply_checked(
        &mut self,
        change: &mut Change<'_>,
        step: &ConfigEntryCommand,
    ) -> Outcome {
        self.apply_if(change, step, consistency::check)
    }

    /// Returns the refusal if the leader must not propose this change.
    pub(super) fn refuse_proposal(&self, step: &ConfigEntryCommand) -> Option<Outcome> {
        let outcome = self
            .after(step, self.index, consistency::check_proposal)
            .err();
        outcome.filter(|outcome| !matches!(outcome, Outcome::Bool(_)))
    }

    fn apply_if(
        &mut self,
        change: &mut Change<'_>,
        step: &ConfigEntryCommand,
        check: Check,
    ) -> Outcome {
        let after = match self.after(step, change.index, check) {
            Ok(after) => after,
            Err(outcome) => return outcome,
        };
        let before = std::mem::replace(&mut self.rows, after);

        let (kind, name) = step.key();
        let name: Arc<str> = fold(name).into();
        let [old, new] = [&before, &self.rows].map(|rows| rows.row(kind, &name));
        change.mesh.extend(
            old.into_iter()
                .chain(new)
                .flat_map(|entry| virtual_ips::affected(entry)),
        );
        change.replaces(|| {
            Replaced::Entry(
                format!("{kind}/{name}").into(),
                old.map(|old| Arc::new(old.unparsed())),
            )
        });
        if new.is_none() {
            change.removed_names.push(name.clone());
        }
        self.changed(change, kind, name);
        Outcome::Bool(true)
    }

    /// The entries after a change at `index`.
    ///
    /// # Errors
    /// The outcome of a command that changes nothing. Only a real change is checked.
    fn after(
        &self,
        step: &ConfigEntryCommand,
        index: u64,
        check: Check,
    ) -> Result<EntrySet, Outcome> {
        let (kind, name) = step.key();
        let old = self.rows.row(kind, name);
        let (ConfigEntryCommand::Set { cas, .. } | ConfigEntryCommand::Delete { cas, .. }) = step;
        if cas.is_some_and(|cas| cas != old.map_or(0, |old| old.modify_index)) {
            return Err(Outcome::Bool(false));
        }

        let mut after = self.rows.clone();
        let name = match step {
            // An equal entry changes nothing and wakes no query.
            ConfigEntryCommand::Set { entry, .. }
                if old.is_some_and(|old| (&old.name, &old.json) == (&entry.name, &entry.json)) =>
            {
                return Err(Outcome::Bool(true));
            }
            ConfigEntryCommand::Delete { .. } if old.is_none() => return Err(Outcome::Bool(true)),
            ConfigEntryCommand::Set { entry, .. } => {
                after.insert(Arc::new(ConfigEntry {
                    create_index: old.map_or(index, |old| old.create_index),
                    modify_index: index,
                    ..ConfigEntry::clone(entry)
                }));
                name.into()
            }
            ConfigEntryCommand::Delete { .. } => {
                after.remove(kind, name);
                fold(name)
            }
        };

        if let Ok(kind) = kind.parse() {
            let proposed = ProposedChange {
                kind,
                name: &name,
                before: &self.rows,
                after: &after,
            };
            check(proposed)
                .map_err(|why| Outcome::refuse(Refusal::InvalidEntry, why.to_string()))?;
        }
        Ok(after)
    }

    fn changed(&mut self, change: &mut Change<'_>, kind: &str, name: Arc<str>) {
        self.index = change.index;
        self.by_kind.insert(kind.into(), change.index);
        if *kind != Kind::ServiceIntentions {
            self.beyond_intentions = change.index;
        }
        change.changed_topics.entries();
        if *kind == Kind::TerminatingGateway {
            self.gateways = change.index;
            change.changed_topics.all_mesh();
            // Wake the queries for the gateway service, because its instances list the virtual IPs of its linked services.
            change.changed_topics.service(name);
        } else if *kind == Kind::ServiceDefaults {
            // Wake the queries for the service, because a `Destination` in this entry links the service to the gateways that have
            // a wildcard.
            change.changed_topics.service(name);
        }
    }

    /// Answers a query for the entries of a kind. An empty kind means all.
    pub(super) fn list(&self, kind: &str) -> Answer {
        if kind.is_empty() {
            // These entries get no status, because secondary datacenters store them and compare them with their own.
            return Answer::Entries(self.rows.iter().cloned().collect());
        }
        self.answer(kind, self.rows.of_kind(kind).cloned().collect())
    }

    /// Answers a query for one entry.
    pub(super) fn get(&self, kind: &str, name: &str) -> Answer {
        self.answer(kind, Vec::from_iter(self.rows.row(kind, name).cloned()))
    }

    fn answer(&self, kind: &str, found: Vec<Arc<ConfigEntry>>) -> Answer {
        if kind.parse().is_ok_and(Kind::has_status) {
            return Answer::Entries(add_status(&found, &self.rows));
        }
        Answer::Entries(found)
    }

    /// A copy in which every row was last modified at `index`.
    pub(super) fn moved_to(&self, index: u64) -> Self {
        let rows = self.rows.iter().map(|row| {
            Arc::new(ConfigEntry {
                create_index: row.create_index.min(index),
                modify_index: index,
                ..ConfigEntry::clone(row)
            })
        });
        Self::restore(rows.collect(), index, index)
    }

    /// The indexes for a result that does not depend on intentions. Intentions change most often, and would otherwise wake
    /// the dozens of entry watches that each proxy has.
    pub(super) fn indexes_without_intentions(&self) -> Indexes {
        Indexes {
            shown: self.index,
            changed: self.beyond_intentions,
        }
    }

    /// The indexes for a query for entries of one kind, or of all if `kind` is empty.
    pub(super) fn indexes_of_kind(&self, kind: &str) -> Indexes {
        if kind.is_empty() {
            return Indexes::same(self.index);
        }
        // A status depends on entries of other kinds.
        if kind.parse().is_ok_and(Kind::has_status) {
            return self.indexes_without_intentions();
        }
        Indexes {
            shown: self.index,
            changed: self.by_kind.get(kind).copied().unwrap_or(self.restored),
        }
    }
}
