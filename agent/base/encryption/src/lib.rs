//! Keys and files of [age](https://age-encryption.org/v1), with which backups are encrypted.
//!
//! A writer needs only public keys, so whatever takes backups cannot read them. The kubectl plugin uses this crate, so it must
//! compile on any Unix.
//!
//! May use only other crates of the group `base`.

mod error;
mod file;
mod keys;
mod label;
#[cfg(test)]
mod tests;

pub use error::Error;
pub use file::{decrypt, encrypt, is_encrypted, overhead_bytes_max};
pub use keys::{
    PrivateKeys, RECIPIENTS_MAX, Recipient, Recipients, generate_key_file, key_file_advice,
};
pub use label::{HEADER_BYTES_MAX, Header, Label};
