//! Loads rows into the processor's cache before they are used.
//!
//! Each string of a row is a separate allocation, so a scan of a large catalog has a cache miss at each. A short loop that only
//! reads them lets the processor overlap many misses.

use std::hint::black_box;
use std::sync::Arc;

use super::{Check, Node, NodeInfo, Service, ServiceHealth, ServiceNode, SmallMap};

/// Number of rows to prefetch at once. Their strings fit into the L1 cache.
pub const PREFETCH_ROWS: usize = 32;

/// A row or a part of one.
pub trait Prefetch {
    /// Reads a byte of each allocation. The result only keeps the compiler from optimizing the reads away.
    fn touch(&self) -> u8;
}

/// Loads these rows into the processor's cache.
pub fn prefetch<T: Prefetch>(rows: &[T]) {
    black_box(rows.touch());
}

/// Appends `Arc` clones of these rows, prefetching in batches. Otherwise each atomic increment would stall on its own cache miss.
pub(super) fn extend<'a, T: 'a>(all: &mut Vec<Arc<T>>, mut rows: impl Iterator<Item = &'a Arc<T>>) {
    let mut batch = Vec::with_capacity(PREFETCH_ROWS);
    loop {
        batch.extend(rows.by_ref().take(PREFETCH_ROWS));
        if batch.is_empty() {
            return;
        }
        black_box(batch.iter().copied().map(Arc::strong_count).max());
        all.extend(batch.drain(..).cloned());
    }
}

impl Prefetch for String {
    fn touch(&self) -> u8 {
        self.bytes().next().unwrap_or(0)
    }
}

impl<T: Prefetch> Prefetch for [T] {
    fn touch(&self) -> u8 {
        self.iter().fold(0, |all, row| all ^ row.touch())
    }
}

impl<T: Prefetch + ?Sized> Prefetch for &T {
    fn touch(&self) -> u8 {
        T::touch(self)
    }
}

impl<T: Prefetch + ?Sized> Prefetch for Arc<T> {
    fn touch(&self) -> u8 {
        T::touch(self)
    }
}

impl<A: Prefetch, B: Prefetch> Prefetch for (A, B) {
    fn touch(&self) -> u8 {
        self.0.touch() ^ self.1.touch()
    }
}

impl Prefetch for SmallMap {
    fn touch(&self) -> u8 {
        self.iter().fold(0, |all, entry| all ^ entry.touch())
    }
}

/// Implements [`Prefetch`] with the fields that are usually set.
macro_rules! rows {
    ($($row:ty: $($field:ident),+;)+) => {$(
        impl Prefetch for $row {
            fn touch(&self) -> u8 {
                0 $(^ self.$field.touch())+
            }
        }
    )+};
}

rows! {
    Node: node, address, datacenter, tagged_addresses, meta;
    Service: id, service, tags, address, meta;
    Check: node, check_id, name, output, service_id, service_name, service_tags, kind;
    ServiceNode: node, service;
    ServiceHealth: node, service, checks;
    NodeInfo: node, services, checks;
}
