//! Snapshots in files and in S3-compatible storage. The commands parse flags, call this crate and print.

mod contents;
mod destination;
mod error;
mod location;
mod retry;
pub mod s3;
mod storage;

pub use contents::{decode, sha256};
pub use destination::Destination;
pub use error::Error;
pub use location::{LeftOver, Location, Written};
pub use retry::send_until_accepted;
pub use storage::{Policy, SaveError, Storage};

/// Runs slow work on a blocking thread, so that the snapshot agent can keep renewing its session.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await?
}
