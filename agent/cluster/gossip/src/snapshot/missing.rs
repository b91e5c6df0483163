//! Probes the members that the snapshot remembers, and that are missing from the member list.
//!
//! SWIM probes only listed members. A member that died while all others were down is never listed again, so SWIM never reports
//! its failure.

use std::io;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::KnownMember;
use crate::driver::Command;
use crate::{Gossip, JoinError, Member, RefusalKind, Status, Tags};

/// Maximum number of concurrent probes, which limits their file descriptors.
const PROBES_MAX: usize = 64;

/// How long all probes must fail, as a multiple of the probe interval. SWIM needs as long for a killed process, which gives a
/// restarting agent time to return.
const FAILURE_MULT: u32 = 4;

impl Gossip {
    /// Probes every remembered member that is not listed. Joins those that respond, and sends those that have failed to `failed`,
    /// without tags or generation. A member whose state stays unknown is not reported.
    pub async fn probe_missing_members(self, failed: mpsc::UnboundedSender<Member>) {
        let known = self.ask(|reply| Command::KnownMembers { reply }).await;
        let permits = Semaphore::new(PROBES_MAX);
        let mut probes = FuturesUnordered::new();
        for (id, member) in known.unwrap_or_default() {
            probes.push(self.probe_missing(id, member, &permits));
        }

        while let Some(result) = probes.next().await {
            if let Some(member) = result {
                // The caller may have lost interest.
                let _ = failed.send(member);
            }
        }
    }

    /// Returns the member if it has failed.
    async fn probe_missing(
        &self,
        id: Uuid,
        known: KnownMember,
        permits: &Semaphore,
    ) -> Option<Member> {
        let interval = self.settings.probe_interval;
        let mut first_probe = None;
        loop {
            let permit = permits.acquire().await.ok()?;
            if self.member_list().get(id).is_some() {
                return None;
            }
            let started = Instant::now();
            let error = self.contact(known.addr, Some(id)).await.err()?;
            drop(permit);

            if !shows_absence(&error) {
                return None;
            }
            // Count up to the start of this probe, so that a single timeout is never enough.
            if started >= *first_probe.get_or_insert(started) + interval * FAILURE_MULT {
                return Some(Member {
                    name: known.name,
                    id,
                    addr: known.addr,
                    generation: 0,
                    status: Status::Failed,
                    tags: Tags::new(),
                });
            }
            sleep(interval).await;
        }
    }
}

/// Whether an error shows that the member does not run at its address. A slow process, a wrong key or a problem of this machine
/// shows nothing.
fn shows_absence(error: &JoinError) -> bool {
    match error {
        JoinError::Connect { source, .. } => matches!(
            source.kind(),
            io::ErrorKind::ConnectionRefused
                | io::ErrorKind::HostUnreachable
                | io::ErrorKind::TimedOut
        ),
        JoinError::Refused { kind, .. } => *kind == RefusalKind::Gone,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_member_or_local_problem_is_no_evidence_of_a_failure() {
        let address = ([127, 0, 0, 1], 8301).into();
        let connect = |kind: io::ErrorKind| JoinError::Connect {
            address,
            source: kind.into(),
        };
        assert!(shows_absence(&connect(io::ErrorKind::ConnectionRefused)));
        assert!(shows_absence(&connect(io::ErrorKind::TimedOut)));
        assert!(!shows_absence(&connect(io::ErrorKind::NetworkUnreachable)));
        assert!(!shows_absence(&connect(io::ErrorKind::AddrNotAvailable)));
        assert!(!shows_absence(&JoinError::Timeout { address }));
    }
}
