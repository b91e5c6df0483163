//! A place that holds many snapshots: a directory, or a prefix in a bucket.

use std::fmt;
use std::path::PathBuf;

use crate::s3::S3;
use crate::{Error, Location};

/// A directory or an S3 prefix.
pub enum Destination {
    /// A local directory.
    Directory(PathBuf),
    /// A bucket and a key prefix, which is empty or ends in a slash.
    Bucket(Box<S3>, String),
}

impl Destination {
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
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Bucket(s3, prefix) => s3.url(prefix).fmt(f),
        }
    }
}
