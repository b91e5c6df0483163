//! The addresses from which HashiCorp Consul agents have contacted this pool. These agents would join the old Consul servers as
//! soon as `agent takeover back` starts those servers.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{MemberList, Status};

/// Maximum number of addresses that are kept; the oldest are dropped. A dropped agent that still runs tries again within 30
/// seconds.
const ADDRESSES_MAX: usize = 64;

/// Each address with the time of its last contact.
#[derive(Default)]
pub(super) struct ConsulAgents(Mutex<VecDeque<(IpAddr, Instant)>>);

impl ConsulAgents {
    pub(super) fn note(&self, address: IpAddr) {
        let address = address.to_canonical();
        let mut addresses = self.0.lock();
        addresses.retain(|(known, _)| *known != address);
        addresses.push_front((address, Instant::now()));
        addresses.truncate(ADDRESSES_MAX);
    }

    /// The addresses that no living member has, separated by spaces; `None` if there are none.
    pub(super) fn describe(&self, members: &MemberList) -> Option<String> {
        let addresses = self.list(members, Duration::MAX);
        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        (!addresses.is_empty()).then(|| addresses.join(" "))
    }

    /// The addresses that no living member has, and whose last contact is at most `age_max` old.
    pub(super) fn list(&self, members: &MemberList, age_max: Duration) -> Vec<IpAddr> {
        let mut addresses = self.0.lock();
        if !addresses.is_empty() {
            let living = members
                .iter()
                .filter(|member| member.status == Status::Alive);
            let living: BTreeSet<_> = living.map(|member| member.addr.ip()).collect();
            addresses.retain(|(address, _)| !living.contains(address));
        }
        let recent = addresses.iter().filter(|(_, at)| at.elapsed() <= age_max);
        recent.map(|(address, _)| *address).collect()
    }
}
