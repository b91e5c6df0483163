//! Limit of open connections, per client address and in total. The HTTP API and the server port use one each.
//!
//! The submodules keep connections within the limit of open files.

mod listener;
mod server_port;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Descriptors, Shortage};

pub use listener::{LimitedListener, Protocol, refuse};
pub use server_port::{HandshakeSlot, ServerPort};

/// Minimum interval between two warnings about the same limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Counts open connections by client address and refuses those over the limit.
pub struct ConnectionLimit {
    /// Maximum total number of connections.
    max: u32,
    open: Arc<Mutex<Open>>,
}

#[derive(Debug, Default)]
struct Open {
    total: u32,
    by_client: BTreeMap<IpAddr, u32>,
}

/// Permit for one connection; dropping it releases the connection's slot.
#[derive(Debug)]
pub struct ConnectionPermit {
    open: Arc<Mutex<Open>>,
    client: IpAddr,
}

impl ConnectionLimit {
    /// Allows at most `max` connections in total.
    pub fn new(max: u32) -> Self {
        Self {
            max,
            open: Arc::default(),
        }
    }

    /// Returns a permit for a connection. Returns `None` if the total limit is reached, or if the client already has
    /// `max_per_client` connections. A `max_per_client` of 0 means no limit per client.
    pub fn take(&self, client: IpAddr, max_per_client: u32) -> Option<ConnectionPermit> {
        let mut open = self.open.lock();
        let of_client = open.by_client.get(&client).copied().unwrap_or(0);
        if (max_per_client != 0 && of_client >= max_per_client) || open.total >= self.max {
            return None;
        }
        open.by_client.insert(client, of_client + 1);
        open.total += 1;
        drop(open);
        let open = self.open.clone();
        Some(ConnectionPermit { open, client })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        open.total -= 1;
        if let Some(count) = open.by_client.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                open.by_client.remove(&self.client);
            }
        }
    }
}

/// A warning about a limit, which is logged at most once a minute.
#[derive(Default)]
pub struct LimitWarning(Mutex<Option<Instant>>);

impl LimitWarning {
    /// A warning that has not been logged yet.
    pub const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Whether to warn now. The next warning is then due in a minute.
    pub fn is_due(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// Warns that the limit of open files is reached. `effect` describes the agent's reaction.
    pub fn log(&self, effect: &str, descriptors: &Descriptors) {
        if self.is_due() {
            let limit = descriptors.limit();
            let remedy = Shortage::Descriptors.remedy();
            tracing::warn!(target: "agent", "{effect}: the rest of the limit of {limit} open files is reserved; close idle connections, or {remedy}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limits_apply_per_client_and_in_total_until_connections_close() {
        let limit = ConnectionLimit::new(3);
        let [client_a, client_b] = [1, 2].map(|last| IpAddr::from([127, 0, 0, last]));
        let first = limit.take(client_a, 2).expect("the first");
        let _second = limit.take(client_a, 2).expect("the second");
        assert!(limit.take(client_a, 2).is_none(), "over the client's limit");
        let _other = limit.take(client_b, 2).expect("another client");
        assert!(limit.take(client_b, 0).is_none(), "over the total limit");
        drop(first);
        assert!(limit.take(client_b, 0).is_some(), "a slot is free again");
    }
}
