//! Reads the snapshots that Consul 1.x and 2.x write, and converts them into this project's state. Pure.
//!
//! An archive is decoded record by record. [`convert()`] collects the rows of this project's state, and reports the records that
//! cannot be converted.
//!
//! May use the group `data` and those below it: `client`, `base`.

mod archive;
mod container;
mod convert;
mod left_out;
mod memory;
mod record;
#[cfg(test)]
mod tests;
mod value;

pub use archive::{Error, STATE_BYTES_MAX, is_archive};
pub use container::{Start, read_start, unwrap_own, wrap};
pub use convert::{Converted, convert, convert_with};
pub use left_out::{LeftOut, LeftOutItem};
pub use memory::{SERVER_MEMORY_VARIABLE, lack_of_memory};
pub use record::Record;
