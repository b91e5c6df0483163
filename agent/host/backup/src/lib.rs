//! Snapshots in files and in S3-compatible storage. The commands parse flags, call this crate and print.
//!
//! A writer downloads a snapshot, checks it as a [`Verified`] and stores it at a [`Location`]. A [`Destination`] holds many
//! snapshots: [`Storage`] rotates them, and a [`Listing`] describes them and chooses the newest.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

mod contents;
mod destination;
mod error;
pub mod job_report;
mod listing;
mod location;
mod retry;
pub mod s3;
mod storage;

pub use contents::{
    DOWNLOAD_TIME_MAX, Encryption, Verified, decode, decrypt, download_client, sha256,
};
pub use destination::Destination;
pub use error::Error;
pub use listing::{Entry, Listing, NoNewest, State, time};
pub use location::{LeftOver, Location, Written, read_file};
pub use retry::{send_until_accepted, was_not_applied};
pub use storage::{Policy, SaveError, Storage};

/// Runs slow work on a blocking thread, so that the snapshot agent can keep renewing its session.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    agent_env::on_blocking_thread(work).await?
}
