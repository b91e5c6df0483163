//! The state that the configuration of a proxy depends on.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::instances::{Instances, Selection};
use agent_entries::chain::{Chain, ChainRequest};
use agent_entries::gateways::GatewayService;
use agent_entries::model::ServiceIntentions;
use agent_entries::{ConfigEntry, EntryLookup, Kind, OfKind};
use agent_state::ServiceGroup;

/// A query for part of the state. Its result is a [`Fact`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Requests [`Fact::Roots`].
    Roots,
    /// Requests [`Fact::Leaf`].
    Leaf {
        /// The service that the certificate identifies.
        service: String,
        /// Additional DNS names that the certificate must be valid for.
        hosts: Vec<String>,
    },
    /// Requests [`Fact::Entries`] with at most one entry.
    Entry {
        /// The kind of the entry.
        kind: Kind,
        /// The name of the entry.
        name: String,
    },
    /// Requests all [`Fact::Entries`] of this kind.
    Entries(Kind),
    /// Requests the [`Fact::Entries`] with the intentions that have this destination.
    IntentionsTo(String),
    /// Requests the [`Fact::Entries`] with the intentions that have this source.
    IntentionsFrom(String),
    /// Requests [`Fact::Chain`].
    Chain(ChainRequest),
    /// Requests [`Fact::Instances`].
    Instances(Selection),
    /// Requests the [`Fact::GatewayServices`] of the gateway with this name.
    GatewayServices(String),
    /// Requests the [`Fact::Names`] of services.
    Services {
        /// The group of services to list.
        group: ServiceGroup,
        /// The datacenter of the services.
        datacenter: String,
    },
    /// Requests the [`Fact::Names`] of all datacenters.
    Datacenters,
}

/// The result of a [`Need`]. It contains no Raft index that resources do not depend on, so that a write without effect rebuilds
/// nothing.
#[derive(Debug, PartialEq)]
pub enum Fact {
    /// The CA of the mesh.
    Roots {
        /// `CLUSTER_ID.consul`.
        trust_domain: String,
        /// All trusted roots, in PEM.
        certificates: String,
    },
    /// The certificate of a service.
    Leaf {
        /// The certificate in PEM, with its intermediate certificates.
        certificate: String,
        /// The private key in PEM.
        private_key: String,
    },
    /// Config entries. See [`Fact::entries`].
    Entries(Vec<ConfigEntry>),
    /// A discovery chain.
    Chain(Box<Chain>),
    /// Instances with their health.
    Instances(Instances),
    /// The services that a gateway exposes.
    GatewayServices(Vec<GatewayService>),
    /// Names of services or datacenters.
    Names(Vec<String>),
    /// Why there is no answer: the token lacks a permission, or a datacenter cannot be reached.
    Unavailable(String),
}

impl Fact {
    /// These config entries, without their `modify_index`. They keep their `create_index`, which orders routes.
    pub fn entries(entries: &[Arc<ConfigEntry>]) -> Self {
        let without_index = |entry: &Arc<ConfigEntry>| ConfigEntry {
            modify_index: 0,
            ..ConfigEntry::clone(entry)
        };
        Self::Entries(entries.iter().map(without_index).collect())
    }

    /// Whether replacing this fact with `new` requires rebuilding the configuration, rather than only updating endpoints.
    pub fn changes_config(&self, new: &Self) -> bool {
        match (self, new) {
            (Self::Instances(old), Self::Instances(new)) => old.shape != new.shape,
            _ => true,
        }
    }
}

/// A source of the facts that have been read so far.
pub trait Facts {
    /// The answer to a need; `None` while it is being read.
    fn get(&self, need: &Need) -> Option<&Fact>;
}

/// Reads facts, and records which facts were requested.
///
/// A fact that is not known yet reads as empty, so that one pass finds as many needs as possible. The resources of such a
/// pass are discarded.
pub(crate) struct View<'a> {
    pub(crate) facts: &'a dyn Facts,
    pub(crate) needs: RefCell<BTreeSet<Need>>,
    pub(crate) warnings: RefCell<BTreeSet<String>>,
    is_complete: Cell<bool>,
}

impl<'a> View<'a> {
    pub(crate) fn new(facts: &'a dyn Facts) -> Self {
        Self {
            facts,
            needs: RefCell::default(),
            warnings: RefCell::default(),
            is_complete: Cell::new(true),
        }
    }

    /// Whether all facts that were asked for are known.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete.get()
    }

    /// Warns about a setting that is not applied. No warning is given while a fact is missing, because the missing fact may be
    /// the only cause.
    pub(crate) fn warn(&self, warning: impl Into<String>) {
        if self.is_complete() {
            self.warnings.borrow_mut().insert(warning.into());
        }
    }

    /// A fact, unless it is unknown or unavailable.
    pub(crate) fn get(&self, need: Need) -> Option<&'a Fact> {
        let fact = self.facts.get(&need);
        self.needs.borrow_mut().insert(need);
        match fact {
            None => self.is_complete.set(false),
            Some(Fact::Unavailable(why)) => {
                self.warnings.borrow_mut().insert(why.clone());
            }
            Some(fact) => return Some(fact),
        }
        None
    }

    /// Config entries; `None` if they cannot be read.
    pub(crate) fn entries(&self, need: Need) -> Option<&'a [ConfigEntry]> {
        match self.get(need)? {
            Fact::Entries(entries) => Some(entries),
            _ => None,
        }
    }

    /// Intentions, by the name of their destination; `None` if they cannot be read.
    pub(crate) fn intentions(&self, need: Need) -> Option<Vec<(&'a str, &'a ServiceIntentions)>> {
        let entries = self.entries(need)?.iter();
        entries
            .map(|entry| Some((entry.name.as_str(), entry.get()?)))
            .collect()
    }

    /// The fields of a config entry.
    pub(crate) fn entry<T: OfKind>(&self, name: &str) -> Option<&'a T> {
        self.stored(T::KIND, name)?.get()
    }

    /// The fields of the only config entry of a kind.
    pub(crate) fn only<T: OfKind>(&self) -> Option<&'a T> {
        self.entry(T::KIND.fixed_name()?)
    }

    pub(crate) fn stored(&self, kind: Kind, name: &str) -> Option<&'a ConfigEntry> {
        let name = name.to_lowercase();
        self.entries(Need::Entry { kind, name })?.first()
    }

    pub(crate) fn chain(&self, request: ChainRequest) -> Option<&'a Chain> {
        match self.get(Need::Chain(request))? {
            Fact::Chain(chain) => Some(chain),
            _ => None,
        }
    }

    pub(crate) fn instances(&self, selection: &Selection) -> Option<&'a Instances> {
        match self.get(Need::Instances(selection.clone()))? {
            Fact::Instances(instances) => Some(instances),
            _ => None,
        }
    }

    pub(crate) fn gateway_services(&self, gateway: &str) -> &'a [GatewayService] {
        match self.get(Need::GatewayServices(gateway.to_owned())) {
            Some(Fact::GatewayServices(services)) => services,
            _ => &[],
        }
    }

    pub(crate) fn names(&self, need: Need) -> Option<&'a [String]> {
        match self.get(need)? {
            Fact::Names(names) => Some(names),
            _ => None,
        }
    }

    pub(crate) fn services(&self, group: ServiceGroup, datacenter: &str) -> Option<&'a [String]> {
        let datacenter = datacenter.to_owned();
        self.names(Need::Services { group, datacenter })
    }
}

/// Provides `proxy-defaults` and `service-defaults` for the merge with central configuration.
impl EntryLookup for View<'_> {
    fn find(&self, kind: Kind, name: &str) -> Option<&ConfigEntry> {
        self.stored(kind, name)
    }
}
