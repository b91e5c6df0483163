//! Public keys, and files of private keys.

#![expect(
    deprecated,
    reason = "the library prefers post-quantum keys, but Debian's age knows only X25519"
)]

use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use age::secrecy::ExposeSecret as _;
use age::{pq, x25519};
use agent_io::{bounded_file, text_file};

use crate::{Error, is_encrypted};

/// Maximum number of recipients of a file. It keeps the header within [`crate::HEADER_BYTES_MAX`].
pub const RECIPIENTS_MAX: usize = 16;

/// The start of every private key.
const PRIVATE_KEY_PREFIX: &str = "AGE-SECRET-KEY-";

/// A public key. It is parsed from and printed as `age1...`.
#[derive(Debug, Clone)]
pub struct Recipient(Kind);

#[derive(Debug, Clone)]
enum Kind {
    Classic(x25519::Recipient),
    PostQuantum(Box<pq::Recipient>),
}

/// The public keys to which a file is encrypted. The private key of any of them decrypts it.
#[derive(Debug, Clone)]
pub struct Recipients(Vec<Recipient>);

/// The keys of one or more identity files.
pub struct PrivateKeys(Vec<Box<dyn age::Identity + Send + Sync>>);

/// Writes a new private key to a file that only its owner can read, and returns the public key.
///
/// # Errors
/// The file exists or cannot be written.
pub fn generate_key_file(path: &Path) -> Result<Recipient, Error> {
    let key = x25519::Identity::generate();
    let recipient = Recipient(Kind::Classic(key.to_public()));
    let failed = |source: io::Error| match source.kind() {
        ErrorKind::AlreadyExists => Error::KeyFileExists(path.to_owned()),
        _ => Error::WriteKeyFile {
            path: path.to_owned(),
            source,
        },
    };

    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(path).map_err(failed)?;
    let secret = key.to_string();
    let secret = secret.expose_secret();
    let written = writeln!(file, "# public key: {recipient}\n{secret}");
    if let Err(error) = written.and_then(|()| file.sync_all()) {
        // A partial file would block the next attempt. The write error is the one to report.
        let _ = fs::remove_file(path);
        return Err(failed(error));
    }
    Ok(recipient)
}

/// What to tell the user about a new key file. Commands print it to standard error, and the public key alone to standard output.
pub fn key_file_advice(path: &Path) -> String {
    format!(
        "Wrote the private key to {}. Keep it outside the cluster, for example in a password manager: no backup can be restored \
         without it. Backups need only this public key, as their recipient:",
        path.display()
    )
}

impl FromStr for Recipient {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text.trim();
        if text.contains(PRIVATE_KEY_PREFIX) {
            return Err(Error::PrivateKeyAsRecipient);
        }
        // The library accepts the key of all zeros, a likely placeholder, and then panics when it encrypts.
        if text.starts_with(&format!("age1{}", "q".repeat(52))) {
            return Err(Error::InvalidRecipient);
        }

        let kind = text
            .parse()
            .map(Kind::Classic)
            .or_else(|_| text.parse().map(Box::new).map(Kind::PostQuantum));
        kind.map(Self).map_err(|_| Error::InvalidRecipient)
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Classic(key) => key.fmt(f),
            Kind::PostQuantum(key) => key.fmt(f),
        }
    }
}

impl Recipients {
    /// Parses public keys.
    ///
    /// # Errors
    /// A key is invalid, the kinds of keys differ, or their number is not between 1 and [`RECIPIENTS_MAX`].
    pub fn parse(texts: &[impl AsRef<str>]) -> Result<Self, Error> {
        if !(1..=RECIPIENTS_MAX).contains(&texts.len()) {
            return Err(Error::RecipientCount(texts.len()));
        }
        let keys = texts.iter().map(|text| text.as_ref().parse());
        let keys: Vec<Recipient> = keys.collect::<Result<_, _>>()?;

        let is_classic = |key: &Recipient| matches!(key.0, Kind::Classic(_));
        if keys.iter().any(is_classic) && !keys.iter().all(is_classic) {
            return Err(Error::MixedRecipients);
        }
        Ok(Self(keys))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &dyn age::Recipient> {
        self.0.iter().map(|recipient| match &recipient.0 {
            Kind::Classic(key) => key as &dyn age::Recipient,
            Kind::PostQuantum(key) => &**key,
        })
    }
}

impl PrivateKeys {
    /// Reads an identity file: one key per line, and comments that start with `#`.
    ///
    /// # Errors
    /// The file cannot be read, has no key, or has a line that is no key.
    pub fn read(path: &Path) -> Result<Self, Error> {
        if path.to_string_lossy().contains(PRIVATE_KEY_PREFIX) {
            return Err(Error::KeyAsPath);
        }

        let text = read_text(path)?;
        let mut keys: Vec<Box<dyn age::Identity + Send + Sync>> = Vec::new();
        for (at, line) in text.lines().map(str::trim).enumerate() {
            if let Ok(key) = line.parse::<x25519::Identity>() {
                keys.push(Box::new(key));
            } else if let Ok(key) = line.parse::<pq::Identity>() {
                keys.push(Box::new(key));
            } else if !line.is_empty() && !line.starts_with('#') {
                let path = path.to_owned();
                return Err(Error::InvalidPrivateKey { path, line: at + 1 });
            }
        }

        if keys.is_empty() {
            return Err(Error::NoPrivateKey(path.to_owned()));
        }
        Ok(Self(keys))
    }

    /// Reads the keys of all these files. `None` if there is no file.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub fn read_all(paths: &[PathBuf]) -> Result<Option<Self>, Error> {
        let mut keys = Vec::new();
        for path in paths {
            keys.extend(Self::read(path)?.0);
        }
        Ok((!keys.is_empty()).then_some(Self(keys)))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &dyn age::Identity> {
        self.0.iter().map(|key| &**key as &dyn age::Identity)
    }
}

/// Reads a key file once, because it may be a pipe.
fn read_text(path: &Path) -> Result<String, Error> {
    let read = bounded_file::read_up_to(path, text_file::SIZE_MAX_BYTES);
    let path = path.to_owned();
    match read {
        Ok(bytes) if is_encrypted(&bytes) => Err(Error::EncryptedKeyFile(path)),
        Ok(bytes) => text_file::decode(&bytes)
            .map_err(|source| text_file::Error::NotText { path, source }.into()),
        Err(source) => Err(text_file::Error::Read { path, source }.into()),
    }
}
