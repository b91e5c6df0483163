//! The report's `.tar.gz`, written one file at a time.

use std::io::{self, Read, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

/// An archive with one top-level directory.
pub(super) struct Archive {
    tar: tar::Builder<GzEncoder<Box<dyn Write>>>,
    folder: String,
    /// Modification time of all files, in seconds since the Unix epoch.
    time: u64,
}

impl Archive {
    /// Starts an archive whose files are all in `folder`.
    pub(super) fn new(out: Box<dyn Write>, folder: String, time: u64) -> Self {
        Archive {
            tar: tar::Builder::new(GzEncoder::new(out, Compression::default())),
            folder,
            time,
        }
    }

    /// Adds a file.
    ///
    /// # Errors
    /// The archive cannot be written.
    pub(super) fn add(&mut self, name: &str, text: &str) -> io::Result<()> {
        self.add_from(name, text.len(), text.as_bytes())
    }

    /// Adds a file with `length` bytes of data.
    ///
    /// # Errors
    /// The archive cannot be written.
    pub(super) fn add_from(
        &mut self,
        name: &str,
        length: usize,
        data: impl Read,
    ) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(u64::try_from(length).map_err(io::Error::other)?);
        header.set_mode(0o644);
        header.set_mtime(self.time);
        let path = format!("{}/{name}", self.folder);
        self.tar.append_data(&mut header, path, data)
    }

    /// Writes the end of the archive.
    ///
    /// # Errors
    /// The archive cannot be written.
    pub(super) fn finish(self) -> io::Result<()> {
        self.tar.into_inner()?.finish()?.flush()
    }
}
