//! Errors of keys and encrypted files. No message contains a key, because a private key may have been given by mistake.

use std::io;
use std::path::PathBuf;

use agent_io::text_file;

use crate::RECIPIENTS_MAX;

/// Why a key cannot be used, or a file cannot be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text is not a public key.
    #[error("a recipient is not a public key of age: copy the whole key, which starts with age1")]
    InvalidRecipient,
    /// The text is a private key.
    #[error("a recipient is a private key: give the public key, which starts with age1")]
    PrivateKeyAsRecipient,
    /// There are no recipients, or too many.
    #[error("there are {0} recipients: give 1 to {RECIPIENTS_MAX}")]
    RecipientCount(usize),
    /// The classic key would undo the protection of the post-quantum key.
    #[error("post-quantum recipients (age1pq1...) cannot be mixed with others: use one kind")]
    MixedRecipients,

    /// A new key would replace a file.
    #[error(
        "{} exists, and backups may depend on it: choose another file for the new key",
        .0.display()
    )]
    KeyFileExists(PathBuf),
    /// A new key cannot be stored.
    #[error("cannot write {}: {source}", path.display())]
    WriteKeyFile {
        /// The key file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A key file cannot be read.
    #[error(transparent)]
    ReadKeyFile(#[from] text_file::Error),
    /// A key was given in place of its file.
    #[error("a private key was given instead of a file name: give the file that holds the key")]
    KeyAsPath,
    /// The key file is protected by a passphrase, or is a snapshot.
    #[error(
        "{} is an encrypted file: if it holds the private key, decrypt it with 'age --decrypt' first",
        .0.display()
    )]
    EncryptedKeyFile(PathBuf),
    /// A line of a key file is neither a key nor a comment.
    #[error(
        "{}:{line} is not a private key of age: give a file with a line that starts with AGE-SECRET-KEY-",
        path.display()
    )]
    InvalidPrivateKey {
        /// The key file.
        path: PathBuf,
        /// The line number, from 1.
        line: usize,
    },
    /// A key file has only comments.
    #[error(
        "{} has no private key: give a file with a line that starts with AGE-SECRET-KEY-",
        .0.display()
    )]
    NoPrivateKey(PathBuf),

    /// The library failed to encrypt.
    #[error("cannot encrypt the snapshot: {0}")]
    Encrypt(#[source] io::Error),
    /// The file was encrypted to other keys.
    #[error(
        "the private key does not match the snapshot: use the key of a recipient that it was encrypted to"
    )]
    WrongKey,
    /// The file was encrypted with `age --passphrase`.
    #[error("the snapshot is encrypted with a passphrase: decrypt it with 'age --decrypt' first")]
    Passphrase,
    /// The file fails authentication.
    #[error("the encrypted snapshot is truncated or was changed: use another snapshot")]
    Damaged,
}
