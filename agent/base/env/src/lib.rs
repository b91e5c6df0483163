//! The environment of a node: clock, network, disk, threads and randomness.
//!
//! All code accesses the environment only through the traits of this crate, so that it also runs in simulation. Monotonic time
//! and timers come from `tokio::time`, which a simulation can pause and advance.
//!
//! This crate needs Linux. Crates that the kubectl plugin links use `agent-io` instead.
//!
//! May use only other crates of the group `base`.

use std::sync::Arc;

mod accepted;
mod backoff;
pub mod bounded_file;
mod clock;
pub mod connection_limit;
mod disk;
mod file_lock;
mod in_process;
mod memory;
mod memory_limit;
mod net;
pub mod process_group;
mod retrying_listener;
mod shortage;
mod sockets;
pub mod startup;
mod tasks;
mod threads;
mod unfinished_file;

pub use agent_io::{
    BoxStream, Datagrams, DescriptorPermit, DescriptorUse, Descriptors, Listener, Net, OsRandom,
    Random, ReturnPath, SeededRandom, Stream, bounded, connect_to_host, raise_descriptor_limit,
    text_file,
};
pub use backoff::{Backoff, doubled, with_jitter};
pub use clock::{Clock, SystemClock};
pub use disk::{
    Disk, DiskActivity, File, MonitoredDisk, PendingCall, RealDisk, create_dir_durably,
    is_data_loss, simulate_sync_delay, write_atomic,
};
pub use file_lock::FileLock;
pub use in_process::{InProcess, NO_ADDRESS};
pub use memory::{Keep, MemoryDisk};
pub use memory_limit::memory_limit;
pub use net::RealNet;
pub use retrying_listener::RetryingListener;
pub use shortage::{Shortage, ShortageError};
pub use sockets::listen_tcp;
pub use tasks::{on_blocking_thread, spawn};
pub use threads::{
    EventLoop, Pooled, RunState, RuntimeThread, ThreadId, ThreadState, Threads, ThreadsGuard,
    expect_burst, for_all_requests, is_timers_thread, leave_pool, main_runtime, move_to_pool,
    thread_states,
};
pub use unfinished_file::UnfinishedFile;

/// The environment that a node is started with. Cloning is cheap.
#[derive(Clone)]
pub struct Env {
    /// Wall-clock time.
    pub clock: Arc<dyn Clock>,
    /// TCP and UDP.
    pub net: Arc<dyn Net>,
    /// Files and directories.
    pub disk: Arc<dyn Disk>,
    /// Random numbers: ids, jitter, gossip targets.
    pub random: Arc<dyn Random>,
    /// The threads that run tasks.
    pub threads: Threads,
    /// The ID of the agent's process, which the API reports.
    pub process_id: u32,
}

impl Env {
    /// The real machine: system clock, kernel sockets, real files, operating-system randomness. Tasks run on the
    /// caller's runtime, until [`Threads::start`] provides threads.
    pub fn real() -> Self {
        Self {
            clock: Arc::new(SystemClock),
            net: Arc::new(RealNet),
            disk: Arc::new(RealDisk),
            random: Arc::new(OsRandom),
            threads: Threads::default(),
            process_id: std::process::id(),
        }
    }
}
