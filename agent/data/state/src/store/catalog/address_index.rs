//! Finds the nodes on which an address is in use, for reverse lookups.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::sync::Arc;

use crc32c::crc32c;
use imbl::OrdMap;

use crate::store::counts::{count_down, count_up};
use crate::store::secondary_index::SecondaryIndex;

/// The addresses of nodes and instances. It holds only checksums for an instance, which takes about 25 bytes. So a search may also
/// return nodes that do not have the address.
#[derive(Clone, Default, PartialEq)]
pub(in crate::store) struct AddressIndex {
    /// The number of rows, by the checksums of their address and of their node's name.
    rows: OrdMap<(u32, u32), usize>,
    /// Node names in lower case, by their checksum.
    nodes: SecondaryIndex<u32, Arc<str>>,
}

impl AddressIndex {
    /// Records that a node was added, replaced or removed. `old` and `new` are its addresses.
    pub(super) fn replace_node(&mut self, node: &Arc<str>, old: Option<&str>, new: Option<&str>) {
        let checksum = [crc32c(node.as_bytes())];
        match (old, new) {
            (None, _) => self.nodes.insert(checksum, node),
            (_, None) => self.nodes.remove(checksum, node),
            (Some(_), Some(_)) => {}
        }
        self.replace(node, old.unwrap_or_default(), new.unwrap_or_default());
    }

    /// Records that a row on a node has another address. A missing row has the empty address.
    pub(super) fn replace(&mut self, node: &str, old: &str, new: &str) {
        if old == new {
            return;
        }
        let node = crc32c(node.as_bytes());
        if !new.is_empty() {
            count_up(&mut self.rows, (checksum(new), node));
        }
        if !old.is_empty() {
            count_down(&mut self.rows, (checksum(old), node));
        }
    }

    /// The names of the nodes that may have a row with this address.
    pub(super) fn candidates(&self, address: &str) -> BTreeSet<&Arc<str>> {
        self.rows_with(address)
            .flat_map(|(node, _)| self.nodes.get(node))
            .collect()
    }

    /// The approximate number of rows with this address. Counting stops at `enough`.
    pub(in crate::store) fn count(&self, address: &str, enough: usize) -> usize {
        self.rows_with(address)
            .take(enough)
            .map(|(_, count)| count)
            .sum()
    }

    /// The checksums of the nodes with this address, and their number of rows.
    fn rows_with(&self, address: &str) -> impl Iterator<Item = (u32, usize)> + use<'_> {
        let address = checksum(address);
        let rows = self.rows.range((address, 0)..=(address, u32::MAX));
        rows.map(|((_, node), count)| (*node, *count))
    }
}

/// The checksum of an address, which is the same for all spellings of an IPv6 address.
fn checksum(address: &str) -> u32 {
    match address.parse::<Ipv6Addr>() {
        Ok(ip) => crc32c(&ip.octets()),
        Err(_) => crc32c(address.as_bytes()),
    }
}
