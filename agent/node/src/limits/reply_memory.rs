//! Bounds the memory of large replies to other nodes. Each reply is one frame, which stays in memory until it is sent.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use agent_raft::transport::MAX_FRAME;

/// Total memory for large replies. Further large reads wait for memory until their deadline.
const BYTES_MAX: usize = 256 << 20;

/// Estimated size of an encoded row.
const ROW_BYTES: usize = 256;

/// A server's memory budget for large replies.
pub(crate) struct ReplyMemory(Arc<Semaphore>);

/// The memory reservation of one reply; empty for a small reply.
#[derive(Default)]
pub(crate) struct ReplyShare(OnceLock<OwnedSemaphorePermit>);

/// An encoded reply that releases its reservation when it is dropped.
struct Held(
    Bytes,
    #[expect(dead_code, reason = "it is only dropped")] OwnedSemaphorePermit,
);

impl Default for ReplyMemory {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BYTES_MAX)))
    }
}

impl ReplyMemory {
    /// Waits until there is memory for a reply with this number of rows.
    pub(crate) async fn reserve(&self, rows: usize, share: &ReplyShare) {
        let bytes = rows.saturating_mul(ROW_BYTES).min(MAX_FRAME) as u32;
        if let Ok(permit) = self.0.clone().acquire_many_owned(bytes).await {
            let _ = share.0.set(permit);
        }
    }
}

impl ReplyShare {
    /// Ties this reservation to the lifetime of the encoded reply.
    pub(crate) fn attach(self, reply: Bytes) -> Bytes {
        match self.0.into_inner() {
            Some(permit) => Bytes::from_owner(Held(reply, permit)),
            None => reply,
        }
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn large_replies_wait_until_earlier_ones_are_sent() {
        let memory = ReplyMemory::default();
        let largest = || {
            let share = ReplyShare::default();
            memory.reserve(usize::MAX, &share).now_or_never()?;
            Some(share.attach("reply".into()))
        };
        let mut unsent: Vec<Bytes> = std::iter::from_fn(largest).take(100).collect();
        assert_eq!(unsent.len(), BYTES_MAX / MAX_FRAME);
        unsent.pop();
        assert_eq!(largest(), Some("reply".into()));
    }
}
