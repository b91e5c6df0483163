//! Virtual IPs of services, from 240.0.0.0/4. Transparent proxies use them to identify the destination service of a connection.
//!
//! A service has a virtual IP while it is part of the mesh. It is part of the mesh if it has a sidecar proxy, a native instance,
//! a router, a splitter or a resolver, or if a terminating gateway names it. Virtual IPs are assigned only after the leader has
//! proposed [`VirtualIpCommand::Begin`], so that replaying an older log gives the same state as before.

use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::command::Outcome;
use super::{Change, Indexes, Tables};
use agent_entries::intentions::ANY;
use agent_entries::model::ProxyDefaults;
use agent_entries::{ConfigEntry, EntryLookup as _, Kind, Relation, gateways};

/// Key of the virtual IP in a service's tagged addresses. Same key as in Consul.
pub const CONSUL_VIRTUAL: &str = "consul-virtual";
/// 240.0.0.0, the base of all offsets.
const BASE: u32 = 240 << 24;
/// The highest offset: the address before 255.255.255.255.
const LAST: u32 = u32::MAX - 1 - BASE;

/// Kinds of config entries that let a service keep its virtual IP after it leaves the mesh, once [`VirtualIpCommand::Retain`] has
/// been applied. Source: Consul.
const RETAINING: [Kind; 2] = [Kind::ServiceDefaults, Kind::ServiceIntentions];

/// The virtual IP of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VirtualIp {
    /// The service's name, in lower case.
    pub service: String,
    /// Offset of the address from 240.0.0.0.
    offset: u32,
    /// Manually assigned virtual IPs.
    pub manual: Vec<String>,
    /// The log index that created it.
    pub create_index: u64,
    /// The log index of its last change.
    pub modify_index: u64,
}

impl VirtualIp {
    /// A virtual IP by its offset from 240.0.0.0; `None` if there is no such address. Its indexes are 0.
    pub fn at(service: &str, offset: u32, manual: Vec<String>) -> Option<Self> {
        (1..=LAST).contains(&offset).then(|| Self {
            service: service.to_lowercase(),
            offset,
            manual,
            ..Self::default()
        })
    }

    /// The address.
    pub fn address(&self) -> Ipv4Addr {
        Ipv4Addr::from(BASE + self.offset)
    }
}

/// A command for virtual IPs. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VirtualIpCommand {
    /// Enables virtual IPs, and assigns one to every service of the mesh.
    Begin,
    /// Replaces the manually assigned addresses of a service. Any other service that has one of these addresses loses it.
    Assign {
        /// The service's name; case does not matter.
        service: String,
        /// IP addresses in their usual form.
        addresses: Vec<String>,
    },
    /// From this index on, a service that leaves the mesh keeps its virtual IP while it has an instance, `service-defaults` or
    /// intentions.
    Retain,
}

/// The table of virtual IPs.
#[derive(Clone, Default, PartialEq)]
pub(super) struct VirtualIps {
    /// By service name in lower case.
    pub(super) rows: OrdMap<Arc<str>, Arc<VirtualIp>>,
    pub(super) counters: Counters,
    /// Released offsets.
    pub(super) free: OrdSet<u32>,
}

/// The table's counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counters {
    pub(super) begun: bool,
    /// The highest offset ever assigned.
    last: u32,
    /// The index of the last change to this table.
    pub(super) index: u64,
}

impl VirtualIps {
    pub(super) fn restore(rows: Vec<Arc<VirtualIp>>, counters: Counters, free: Vec<u32>) -> Self {
        let rows = rows
            .into_iter()
            .map(|row| (Arc::from(row.service.as_str()), row));
        Self {
            rows: rows.collect(),
            counters,
            free: free.into_iter().collect(),
        }
    }

    /// Imports addresses that another system has assigned. New addresses are assigned after the highest imported one.
    pub(super) fn import(rows: Vec<VirtualIp>) -> Self {
        let counters = Counters {
            last: rows.iter().map(|row| row.offset).max().unwrap_or(0),
            ..Counters::default()
        };
        let rows = rows.into_iter().map(Arc::new).collect();
        Self::restore(rows, counters, Vec::new())
    }

    pub(super) fn indexes(&self) -> Indexes {
        Indexes::same(self.counters.index)
    }

    /// A copy in which every row was last modified at `index`.
    pub(super) fn moved_to(self, index: u64) -> Self {
        if !self.counters.begun {
            return self;
        }
        let rows = self.rows.values().map(|row| {
            Arc::new(VirtualIp {
                create_index: row.create_index.min(index),
                modify_index: index,
                ..VirtualIp::clone(row)
            })
        });
        let counters = Counters {
            index,
            ..self.counters
        };
        Self::restore(rows.collect(), counters, self.free.into_iter().collect())
    }

    pub(super) fn find(&self, service: &str) -> Option<&Arc<VirtualIp>> {
        self.rows.get(&*service.to_lowercase())
    }

    /// Returns the service's address, or assigns a new one; `None` when the range is used up.
    fn assign(&mut self, change: &mut Change<'_>, service: &Arc<str>) -> Option<Ipv4Addr> {
        if let Some(row) = self.rows.get(service) {
            return Some(row.address());
        }
        let offset = match self.free.get_min().copied() {
            Some(free) => {
                self.free.remove(&free);
                free
            }
            None if self.counters.last >= LAST => return None,
            None => {
                self.counters.last += 1;
                self.counters.last
            }
        };
        let row = VirtualIp {
            service: service.to_string(),
            offset,
            manual: Vec::new(),
            create_index: change.index,
            modify_index: change.index,
        };
        let address = row.address();
        self.rows.insert(service.clone(), Arc::new(row));
        self.changed(change);
        Some(address)
    }

    fn release(&mut self, change: &mut Change<'_>, service: &Arc<str>) {
        if let Some(row) = self.rows.remove(service) {
            self.free.insert(row.offset);
            self.changed(change);
        }
    }

    fn give(&mut self, change: &mut Change<'_>, service: &str, addresses: &[String]) -> Outcome {
        let service: Arc<str> = service.to_lowercase().into();
        let Some(own) = self.rows.get(&service).cloned() else {
            return Outcome::Virtual {
                found: false,
                taken_from: Vec::new(),
            };
        };

        let mut taken_from = Vec::new();
        let others: Vec<_> = self.rows.values().cloned().collect();
        for other in others {
            if other.service == *service || !other.manual.iter().any(|ip| addresses.contains(ip)) {
                continue;
            }
            taken_from.push(other.service.clone());
            let mut left = VirtualIp::clone(&other);
            left.manual.retain(|ip| !addresses.contains(ip));
            left.modify_index = change.index;
            self.rows
                .insert(Arc::from(other.service.as_str()), Arc::new(left));
        }

        if !taken_from.is_empty() || own.manual != addresses {
            let row = VirtualIp {
                manual: addresses.to_vec(),
                modify_index: change.index,
                ..VirtualIp::clone(&own)
            };
            self.rows.insert(service, Arc::new(row));
            self.changed(change);
        }
        Outcome::Virtual {
            found: true,
            taken_from,
        }
    }

    fn changed(&mut self, change: &mut Change<'_>) {
        self.counters.index = change.index;
        // Wake the queries for config entries too, because discovery chains include virtual IPs.
        change.changed_topics.entries();
    }
}

impl Tables {
    pub(super) fn virtual_step(
        &mut self,
        change: &mut Change<'_>,
        step: &VirtualIpCommand,
    ) -> Outcome {
        match step {
            VirtualIpCommand::Begin => {
                self.virtual_ips.counters.begun = true;
                change.mesh.extend(self.catalog.mesh.keys().cloned());
                change
                    .mesh
                    .extend(self.entries.rows.iter().flat_map(|entry| affected(entry)));
                Outcome::Done
            }
            VirtualIpCommand::Retain => {
                self.retains_virtual_ips = true;
                Outcome::Done
            }
            VirtualIpCommand::Assign { service, addresses } => {
                self.virtual_ips.give(change, service, addresses)
            }
        }
    }

    /// Assigns or releases the virtual IPs of the services that a command affects.
    pub(super) fn update_virtual_ips(&mut self, change: &mut Change<'_>) {
        let mut affected = std::mem::take(&mut change.mesh);
        if self.retains_virtual_ips {
            let removed = change.removed_names.drain(..);
            affected.extend(removed.filter(|name| {
                self.virtual_ips.rows.contains_key(name) && !self.catalog.mesh.contains_key(name)
            }));
        }
        if !self.virtual_ips.counters.begun {
            return;
        }
        for service in &affected {
            if self.is_in_mesh(service) {
                if let Some(address) = self.virtual_ips.assign(change, service) {
                    self.catalog.show_virtual(change, service, address);
                }
            } else if !self.is_retained(service) {
                self.virtual_ips.release(change, service);
            }
        }
        // Nothing is left to update: the catalog has already recorded the changes to the rows that now contain an address.
        change.mesh.clear();
    }

    fn is_retained(&self, service: &Arc<str>) -> bool {
        let has = |kind: &Kind| self.entries.rows.find(*kind, service).is_some();
        self.retains_virtual_ips
            && (self.catalog.services.contains_key(service) || RETAINING.iter().any(has))
    }

    /// Whether a config entry or a registration turns transparent proxies on.
    pub(super) fn has_transparent_mode(&self) -> bool {
        let entries = &self.entries.rows;
        let mut of_services =
            entries.referring(Kind::ServiceDefaults, Relation::TransparentMode, "");
        self.catalog.lookups.links.transparent_proxies > 0
            || of_services.next().is_some()
            || entries
                .only::<ProxyDefaults>()
                .is_some_and(|global| global.mode == "transparent")
    }

    fn is_in_mesh(&self, service: &Arc<str>) -> bool {
        let entries = &self.entries.rows;
        let is_linked = || {
            let mut gateways =
                entries.referring(Kind::TerminatingGateway, Relation::Service, service);
            &**service != ANY && gateways.next().is_some()
        };
        self.catalog.mesh.contains_key(service) || entries.has_chain(service) || is_linked()
    }
}

/// Services whose virtual IP may depend on a config entry, in lower case.
pub(super) fn affected(entry: &ConfigEntry) -> impl Iterator<Item = Arc<str>> {
    let is_chain = Kind::CHAIN.iter().any(|kind| entry.kind == *kind);
    let names = gateways::named_by_terminating(entry).chain(is_chain.then_some(&*entry.name));
    names.map(|name| name.to_lowercase().into())
}
