//! Partitions the file descriptors of the process, so that no kind of client can starve the others.
//!
//! A reserve is never handed out. It is kept for the log, snapshots, Raft and gossip, which take no permits. Of the rest, each
//! [`DescriptorUse`] has a small guaranteed share, and the remainder is allocated first come, first served.

use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Smallest reserve: listeners and runtimes take 25 descriptors, gossip 32, the log about 24 and Raft 6 for each server.
const RESERVE_MIN: u64 = 128;

/// Largest reserve: enough for a log of 30 GiB, whose segments are all open.
const RESERVE_MAX: u64 = 2048;

/// Each use is guaranteed `1 / SHARES` of the usable descriptors.
const SHARES: u64 = 32;

/// Smallest guaranteed share: enough for one script check.
const SHARE_MIN: u64 = 3;

/// Highest limit that [`raise_descriptor_limit`] sets. Some containers allow a billion, and child processes that close
/// every possible descriptor would take minutes.
const RAISED_LIMIT_MAX: u64 = 1 << 20;

/// The purpose for which descriptors are taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DescriptorUse {
    /// A connection of the HTTP or HTTPS API.
    Http,
    /// A connection that is being sent a refusal because it is over the limit.
    Refusal,
    /// A TCP connection of DNS.
    Dns,
    /// A query to a DNS recursor.
    Recursor,
    /// A running health check.
    Check,
    /// A connection to the server port whose purpose is not known yet.
    Handshake,
    /// A connection for the requests of another agent.
    AgentCalls,
    /// A connection for the requests of another server. Used when clients have taken all other descriptors.
    ServerCalls,
}

const USES: usize = DescriptorUse::ServerCalls as usize + 1;

/// A budget of descriptors. Clones share it.
#[derive(Clone)]
pub struct Descriptors(Arc<Budget>);

struct Budget {
    /// `None` means the limit of the process, which can change at run time.
    limit: Option<u64>,
    taken: Mutex<[u64; USES]>,
}

/// A permit to keep descriptors open. Dropping it returns them to the budget.
pub struct DescriptorPermit {
    budget: Arc<Budget>,
    purpose: DescriptorUse,
    count: u32,
}

impl Descriptors {
    /// The budget of this process, which follows its soft `RLIMIT_NOFILE`.
    pub fn of_process() -> Self {
        static PROCESS: LazyLock<Descriptors> = LazyLock::new(|| Descriptors::new(None));
        PROCESS.clone()
    }

    /// The budget of a process that may have `limit` open files.
    pub fn with_limit(limit: u64) -> Self {
        Self::new(Some(limit))
    }

    fn new(limit: Option<u64>) -> Self {
        Self(Arc::new(Budget {
            limit,
            taken: Mutex::default(),
        }))
    }

    /// The limit of open files.
    pub fn limit(&self) -> u64 {
        let of_process = || getrlimit(Resource::Nofile).current;
        self.0.limit.or_else(of_process).unwrap_or(u64::MAX)
    }

    /// Takes a permit for one descriptor, or returns `None` if none is left for this use.
    pub fn take(&self, purpose: DescriptorUse) -> Option<DescriptorPermit> {
        self.take_several(purpose, 1)
    }

    /// Takes a permit for `count` descriptors, either all of them or none.
    pub fn take_several(&self, purpose: DescriptorUse, count: u32) -> Option<DescriptorPermit> {
        let limit = self.limit();
        let mut taken = self.0.taken.lock();
        if !fits(limit, *taken, purpose, count) {
            return None;
        }
        taken[purpose as usize] += u64::from(count);
        Some(DescriptorPermit {
            budget: self.0.clone(),
            purpose,
            count,
        })
    }
}

impl Drop for DescriptorPermit {
    fn drop(&mut self) {
        self.budget.taken.lock()[self.purpose as usize] -= u64::from(self.count);
    }
}

/// Raises the soft limit of open files to the hard limit, as Go programs do. If that fails, the limit is unchanged.
pub fn raise_descriptor_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(u64::MAX).min(RAISED_LIMIT_MAX);
    if current.is_some_and(|current| current < wanted) {
        let current = Some(wanted);
        let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    }
}

/// Whether `count` more descriptors fit into the guaranteed share of `purpose` or into the common pool.
fn fits(limit: u64, mut taken: [u64; USES], purpose: DescriptorUse, count: u32) -> bool {
    let reserve = (limit / 4).clamp(RESERVE_MIN, RESERVE_MAX);
    let usable = limit.saturating_sub(reserve).max(limit / 4);
    let share = (usable / SHARES).max(SHARE_MIN);
    let common = usable.saturating_sub(share * USES as u64);
    taken[purpose as usize] += u64::from(count);
    let beyond_shares: u64 = taken.iter().map(|used| used.saturating_sub(share)).sum();
    taken[purpose as usize] <= share || beyond_shares <= common
}

#[cfg(test)]
mod tests {
    use super::DescriptorUse::*;
    use super::*;

    fn take_all(descriptors: &Descriptors, purpose: DescriptorUse) -> Vec<DescriptorPermit> {
        std::iter::from_fn(|| descriptors.take(purpose)).collect()
    }

    #[test]
    fn each_connection_type_keeps_its_share_of_descriptors_when_others_exhaust_theirs() {
        // The figures of docs/reference/limits.md.
        for (limit, reserve, share, most) in [
            (256, 128, 4, 100),
            (1024, 256, 24, 600),
            (65_536, 2048, 1984, 49_600),
        ] {
            let descriptors = Descriptors::with_limit(limit);
            let http = take_all(&descriptors, Http);
            assert_eq!(http.len(), most);
            let others = [
                Refusal,
                Dns,
                Recursor,
                Check,
                Handshake,
                AgentCalls,
                ServerCalls,
            ];
            let others = others.map(|purpose| take_all(&descriptors, purpose));
            assert_eq!(others.each_ref().map(Vec::len), [share; 7]);
            assert_eq!((most + 7 * share) as u64, limit - reserve);

            drop(http);
            assert_eq!(take_all(&descriptors, AgentCalls).len(), most - share);
        }
    }

    #[test]
    fn several_descriptors_are_taken_together_or_not_at_all() {
        let descriptors = Descriptors::with_limit(256);
        let _http = take_all(&descriptors, Http);
        let script = descriptors.take_several(Check, 3).unwrap();
        assert!(descriptors.take_several(Check, 3).is_none());
        assert_eq!(take_all(&descriptors, Check).len(), 1);
        drop(script);
        assert_eq!(take_all(&descriptors, Check).len(), 4);
    }
}
