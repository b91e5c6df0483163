//! The memory that a server needs for a restore.

/// Environment variable in which the operator passes the servers' memory limit to a restore Job, in bytes.
pub const SERVER_MEMORY_VARIABLE: &str = "AGENT_SERVER_MEMORY_BYTES";

/// The required memory as a multiple of the snapshot's size. Data that compresses well needs more.
const FACTOR: u64 = 5;

/// Why the servers of a ConsulCluster with this memory limit cannot restore a snapshot of this size, and the remedy.
pub fn lack_of_memory(snapshot_bytes: u64, limit_bytes: u64) -> Option<String> {
    let needed = snapshot_bytes.saturating_mul(FACTOR);
    (limit_bytes < needed).then(|| {
let needed = needed.div_ceil(1 << 20);
let limit = limit_bytes >> 20;
format!(
"the servers need at least {needed}Mi of memory for this snapshot, and their limit is {limit}Mi: raise it in spec.resources of the cluster"
)
})
}
