//! The location of a snapshot: a file, or an object in S3-compatible storage.

use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use bytes::Bytes;

use super::s3::{self, Retries, S3};
use super::{Encryption, Error, Verified, blocking, sha256};
use agent_client::archive::{self, About};
use agent_encryption::is_encrypted;
use agent_env::{OsRandom, Random as _, UnfinishedFile, bounded_file};

/// What the name of a temporary file or object has after the final name.
const UNVERIFIED: &str = ".unverified";

/// A parsed location.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Address {
    File(PathBuf),
    Object { bucket: String, key: String },
}

/// A location that can be read and written.
pub enum Location {
    /// A local file.
    File(PathBuf),
    /// An object in S3.
    Object {
        /// The bucket.
        s3: Box<S3>,
        /// The key in the bucket.
        key: String,
    },
}

/// A snapshot that was written and read back.
pub struct Written {
    /// Its metadata.
    pub about: About,
    /// The size of the file in bytes.
    pub size: usize,
    /// The checksum of the file.
    pub sha256: String,
    /// A temporary object that remains.
    pub left_over: Option<LeftOver>,
}

/// A temporary object that could not be deleted.
pub struct LeftOver {
    /// Its location.
    pub url: String,
    /// Why the deletion failed.
    pub error: s3::Error,
}

/// Splits `s3://BUCKET/KEY` into the bucket and the key, each of which may be empty. `None` for the path of a file.
pub(crate) fn split_s3(text: &str) -> Option<(&str, &str)> {
    let rest = text.strip_prefix("s3://")?;
    Some(rest.split_once('/').unwrap_or((rest, "")))
}

/// Parses `s3://BUCKET/KEY`, or else the path of a file. Pure.
fn parse(text: &str) -> Result<Address, Error> {
    let Some((bucket, key)) = split_s3(text) else {
        return Ok(Address::File(PathBuf::from(text)));
    };
    if bucket.is_empty() || key.is_empty() || key.ends_with('/') {
        return Err(Error::InvalidLocation(text.to_owned()));
    }
    Ok(Address::Object {
        bucket: bucket.to_owned(),
        key: key.to_owned(),
    })
}

/// Whether a name is that of a file that was not verified yet, or that a killed writer has left. Pure.
pub(crate) fn is_temporary(name: &str) -> bool {
    name.rsplit_once(UNVERIFIED).is_some_and(|(_, rest)| {
        let is_id = |id: &str| uuid::Uuid::try_parse(id).is_ok();
        rest.is_empty() || rest.strip_prefix('-').is_some_and(is_id)
    })
}

/// Reads a whole snapshot file, plain or encrypted.
///
/// # Errors
/// The file cannot be read, or is too large.
pub fn read_file(path: &Path) -> Result<Bytes, Error> {
    Ok(bounded_file::read_snapshot(path, check_start)?.into())
}

/// Checks that a file starts like a plain or an encrypted snapshot.
fn check_start(first: &[u8]) -> Result<(), archive::Error> {
    if is_encrypted(first) {
        return Ok(());
    }
    archive::check_start(first)
}

impl Location {
    /// Parses a location and the S3 settings, without sending a request.
    pub fn new(
        text: &str,
        settings: &s3::Settings,
        env: &dyn Fn(&str) -> Option<String>,
        retries: Retries,
    ) -> Result<Self, Error> {
        match parse(text)? {
            Address::File(path) => Ok(Location::File(path)),
            Address::Object { bucket, key } => {
                let s3 = Box::new(S3::new(&bucket, settings, env, retries)?);
                s3.check_key(&key)?;
                Ok(Location::Object { s3, key })
            }
        }
    }

    /// Uses the credentials of another location, if both are in S3.
    pub fn share_credentials(&mut self, other: &Self) {
        if let (Location::Object { s3, .. }, Location::Object { s3: other, .. }) = (self, other) {
            s3.share_credentials(other);
        }
    }

    /// Reads the whole snapshot.
    pub async fn read(&self) -> Result<Bytes, Error> {
        match self {
            Location::File(path) => {
                let path = path.clone();
                blocking(move || read_file(&path)).await
            }
            Location::Object { s3, key } => Ok(s3.get(key).await?),
        }
    }

    /// Reads up to `bytes` from the start of a file that is not empty.
    pub(crate) async fn read_start(&self, bytes: usize) -> Result<Vec<u8>, Error> {
        match self {
            Location::File(path) => {
                let path = path.clone();
                blocking(move || {
                    let mut first = Vec::new();
                    let file = fs::File::open(path)?;
                    file.take(bytes as u64).read_to_end(&mut first)?;
                    Ok(first)
                })
                .await
            }
            Location::Object { s3, key } => Ok(s3.get_start(key, bytes).await?.into()),
        }
    }

    /// Creates the parent directories of a file. An object needs none.
    pub fn make_folders(&self) -> Result<(), Error> {
        if let Location::File(path) = self
            && let Some(folder) = path.parent()
        {
            fs::create_dir_all(folder).map_err(|source| Error::Directory {
                path: folder.to_owned(),
                source,
            })?;
        }
        Ok(())
    }

    /// Writes a snapshot, reads it back and compares the checksums, which needs no private key. An existing snapshot is replaced
    /// only after that.
    pub async fn write(
        &self,
        snapshot: Verified,
        encryption: &Encryption,
    ) -> Result<Written, Error> {
        let encryption = encryption.clone();
        let (about, bytes) = blocking(move || snapshot.into_file(&encryption)).await?;
        let size = bytes.len();
        let wanted = sha256(&bytes);
        let left_over = match self {
            Location::File(path) => {
                let path = path.clone();
                let wanted = wanted.clone();
                blocking(move || write_file(&path, bytes, &wanted)).await?;
                None
            }
            Location::Object { s3, key } => write_object(s3, key, bytes, &wanted).await?,
        };
        Ok(Written {
            about,
            size,
            sha256: wanted,
            left_over,
        })
    }

    /// Whether deleting this location would delete `other`, which exists.
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Location::File(path), Location::File(other)) => {
                !path.is_symlink()
                    && fs::canonicalize(path)
                        .is_ok_and(|path| fs::canonicalize(other).ok() == Some(path))
            }
            (
                Location::Object { s3, key },
                Location::Object {
                    s3: other,
                    key: other_key,
                },
            ) => s3.address(key) == other.address(other_key),
            _ => false,
        }
    }

    /// Deletes the snapshot. A missing snapshot is not an error.
    pub async fn delete(&self) -> Result<(), Error> {
        match self {
            Location::File(path) => {
                // Also remove the temporary file, which exists only if a command was killed.
                let _ = fs::remove_file(UnfinishedFile::name(path));
                match fs::remove_file(path) {
                    Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
                    _ => Ok(()),
                }
            }
            Location::Object { s3, key } => Ok(s3.delete(key).await?),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::File(path) => path.display().fmt(f),
            Location::Object { s3, key } => s3.url(key).fmt(f),
        }
    }
}

fn check_sum(found: &[u8], wanted: &str) -> Result<(), Error> {
    if sha256(found) == wanted {
        Ok(())
    } else {
        Err(Error::Checksum)
    }
}

/// Writes an object and reads it back. If a temporary object could not be deleted afterwards, returns that object.
///
/// An existing object must be kept until its replacement is verified. The new data is therefore written to a temporary key,
/// verified, and then copied over the existing object, which S3 does atomically. Only the temporary key is ever deleted, because
/// another writer may have replaced the object at `key` in the meantime.
async fn write_object(
    s3: &S3,
    key: &str,
    bytes: Bytes,
    wanted: &str,
) -> Result<Option<LeftOver>, Error> {
    if !s3.exists(key).await? && s3.create(key, bytes.clone()).await? {
        return check_in_place(s3, key, wanted).await.map(|()| None);
    }
    let other = format!("{key}{UNVERIFIED}-{}", OsRandom.uuid().simple());
    let written = s3.put_if_allowed(&other, bytes.clone()).await;
    if matches!(written, Ok(false)) {
        // The credentials only allow writing `key`, so write it directly.
        s3.put(key, bytes).await?;
        return check_in_place(s3, key, wanted).await.map(|()| None);
    }
    let replaced = async {
        written?;
        check_sum(&s3.get(&other).await?, wanted)?;
        s3.copy(&other, key).await.map_err(Error::S3)
    };
    let replaced = replaced.await;
    let deleted = s3.delete(&other).await;
    if deleted.is_err() {
        // If the temporary object cannot be deleted, empty it so that it takes no space.
        let _ = s3.put(&other, Bytes::new()).await;
    }
    // If both the replacement and the deletion failed, report the error of the replacement.
    replaced?;
    Ok(deleted.err().map(|error| LeftOver {
        url: s3.url(&other),
        error,
    }))
}

/// Verifies an object that was written directly to its final key. The object is kept even if the verification fails.
async fn check_in_place(s3: &S3, key: &str, wanted: &str) -> Result<(), Error> {
    let found = s3.get(key).await.map_err(Error::S3);
    found
        .and_then(|found| check_sum(&found, wanted))
        .map_err(|error| Error::NotVerified {
            url: s3.url(key),
            source: Box::new(error),
        })
}

/// Writes and verifies a temporary file, then renames it, so that the file is never incomplete.
fn write_file(path: &Path, bytes: Bytes, wanted: &str) -> Result<(), Error> {
    // `UnfinishedFile` is created with restricted permissions, because the state contains the CA's private key.
    let mut unfinished = UnfinishedFile::create(path)?;
    unfinished.write(&bytes)?;
    drop(bytes);
    // Read with the limit of a restore, so that a file that is too large for it is not called verified.
    check_sum(&read_file(&UnfinishedFile::name(path))?, wanted)?;
    Ok(unfinished.finish()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_locations_are_distinguished_from_files() {
        let file = |text: &str| Address::File(PathBuf::from(text));
        assert_eq!(parse("a/b.snap").unwrap(), file("a/b.snap"));
        assert_eq!(parse("s3/x").unwrap(), file("s3/x"));
        let object = Address::Object {
            bucket: "b".into(),
            key: "p/k.snap".into(),
        };
        assert_eq!(parse("s3://b/p/k.snap").unwrap(), object);
        for wrong in ["s3://", "s3://b", "s3://b/", "s3:///k", "s3://b/p/"] {
            let said = parse(wrong).expect_err(wrong).to_string();
            assert!(
                said.contains(wrong) && said.contains("s3://BUCKET/KEY"),
                "{said}"
            );
        }
    }

    #[tokio::test]
    async fn delete_also_removes_the_temporary_file_of_a_killed_command() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("x.snap");
        for name in ["x.snap", "x.snap.unverified", "y.snap"] {
            fs::write(folder.path().join(name), "").expect("written");
        }
        let location = Location::File(path);
        // Deleting it again is no error.
        for _ in 0..2 {
            location.delete().await.expect("deleted");
        }
        let left = fs::read_dir(folder.path()).expect("readable");
        let left: Vec<_> = left
            .map(|entry| entry.expect("readable").file_name())
            .collect();
        assert_eq!(left, ["y.snap"]);
    }

    #[test]
    fn snapshot_whose_state_cannot_be_decoded_is_not_verified() {
        // The archive has a valid checksum.
        let bytes = archive::write(&About::new(1, 2, 3, 4), vec![Bytes::from("none")]).concat();
        assert!(matches!(Verified::new(bytes.into()), Err(Error::State(_))));
    }

    #[test]
    fn written_snapshot_that_fails_verification_leaves_no_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("x.snap");
        let written = write_file(&path, Bytes::from("found"), &sha256(b"wanted"));
        assert!(matches!(written, Err(Error::Checksum)));
        let left = fs::read_dir(folder.path()).expect("readable");
        assert_eq!(left.count(), 0, "nothing is left of it");
    }

    #[test]
    fn temporary_files_and_objects_are_recognized_by_name() {
        let file = UnfinishedFile::name(Path::new("x.snap"));
        assert!(is_temporary(&file.to_string_lossy()));
        assert!(is_temporary(&format!("x.snap.unverified-{:032x}", 7)));
        assert!(!is_temporary("x.unverified-by-me.snap"));
    }
}
