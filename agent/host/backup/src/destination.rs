//! A place that holds many snapshots: a directory, or a prefix in a bucket.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use jiff::Timestamp;

use crate::location::split_s3;
use crate::s3::{self, Retries, S3};
use crate::{Error, Location};

/// A directory or an S3 prefix.
pub enum Destination {
    /// A local directory.
    Directory(PathBuf),
    /// A bucket and a key prefix, which is empty or ends in a slash.
    Bucket(Box<S3>, String),
}

/// A file or an object in a destination.
#[derive(Debug)]
pub(crate) struct File {
    /// The name without directory or prefix.
    pub(crate) name: String,
    /// Size in bytes.
    pub(crate) size: u64,
    pub(crate) modified: Option<Timestamp>,
}

impl Destination {
    /// Whether an argument names a destination, and not one snapshot.
    pub fn is_named_by(text: &str) -> bool {
        match split_s3(text) {
            Some((_, key)) => key.is_empty() || key.ends_with('/'),
            None => text.ends_with('/') || Path::new(text).is_dir(),
        }
    }

    /// Parses `s3://BUCKET/PREFIX/`, or else the path of a directory. Sends nothing.
    ///
    /// # Errors
    /// The text or the S3 settings are invalid.
    pub fn new(
        text: &str,
        settings: &s3::Settings,
        env: &dyn Fn(&str) -> Option<String>,
        retries: Retries,
    ) -> Result<Self, Error> {
        let Some((bucket, prefix)) = split_s3(text) else {
            return Ok(Self::Directory(text.into()));
        };
        if bucket.is_empty() {
            return Err(Error::InvalidDestination(text.to_owned()));
        }
        Self::in_bucket(S3::new(bucket, settings, env, retries)?, prefix)
    }

    /// A prefix in a bucket. Sends nothing.
    ///
    /// # Errors
    /// The prefix leads out of the bucket.
    pub fn in_bucket(s3: S3, prefix: &str) -> Result<Self, Error> {
        let prefix = format!("{}/", prefix.trim_end_matches('/'));
        let prefix = prefix.trim_start_matches('/');
        s3.check_key(prefix)?;
        Ok(Self::Bucket(Box::new(s3), prefix.to_owned()))
    }

    /// The location of the file with this name.
    pub fn location(&self, name: &str) -> Location {
        match self {
            Self::Directory(path) => Location::File(path.join(name)),
            Self::Bucket(s3, prefix) => Location::Object {
                s3: s3.clone(),
                key: format!("{prefix}{name}"),
            },
        }
    }

    /// The files directly in the destination, ordered by name.
    pub(crate) async fn files(&self) -> Result<Vec<File>, Error> {
        let mut files = match self {
            Self::Bucket(s3, prefix) => s3.files(prefix).await?,
            Self::Directory(path) => regular_files(path).map_err(|source| Error::Directory {
                path: path.clone(),
                source,
            })?,
        };
        files.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(files)
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Bucket(s3, prefix) => s3.url(prefix).fmt(f),
        }
    }
}

fn regular_files(directory: &Path) -> io::Result<Vec<File>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // A link that cannot be followed is listed, so that reading it reports the error.
        let metadata = match fs::metadata(entry.path()).or_else(|_| entry.metadata()) {
            Ok(metadata) if metadata.is_file() || metadata.is_symlink() => metadata,
            // A file may have been renamed or deleted meanwhile.
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => continue,
        };
        let modified = metadata.modified().ok();
        files.push(File {
            name: entry.file_name().to_string_lossy().into_owned(),
            size: metadata.len(),
            modified: modified.and_then(|time| time.try_into().ok()),
        });
    }
    Ok(files)
}
