//! `operator local` with real agents: the manual bootstrap from a file, changes, faults and recovery.

mod commands;
mod copies;
mod faults;
mod recovery;
mod refusals;
mod sequence;
mod snapshots;
mod stalled_disks;
