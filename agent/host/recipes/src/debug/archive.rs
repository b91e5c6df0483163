//! Packs a directory into a `.tar.gz` archive.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;

/// The path of a directory's archive, which is next to the directory.
pub fn path_of(folder: &Path) -> PathBuf {
    // Drop a trailing slash, which would put the archive inside the directory that is then deleted.
    let mut name = folder.components().as_path().as_os_str().to_owned();
    name.push(".tar.gz");
    name.into()
}

/// Creates the archive for its owner only, and deletes the directory once the archive is complete.
///
/// # Errors
/// The archive cannot be written, or the directory cannot be deleted.
pub fn create(folder: &Path) -> io::Result<()> {
    let path = path_of(folder);
    let mut temporary = path.clone().into_os_string();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    let mut options = File::options();
    let file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temporary)?;
    let encoder = GzEncoder::new(file, Compression::default());
    let mut archive = tar::Builder::new(encoder);
    // There is no need to follow symlinks, because the directory contains none.
    archive.follow_symlinks(false);
    let name = folder.file_name().unwrap_or_default();
    archive.append_dir_all(name, folder)?;
    let mut file = archive.into_inner()?.finish()?;
    file.flush()?;
    file.sync_all()?;
    fs::rename(&temporary, &path)?;
    fs::remove_dir_all(folder)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use flate2::read::GzDecoder;

    use super::*;

    #[test]
    fn archive_is_created_outside_its_directory() {
        assert_eq!(path_of(Path::new("a/b/")), Path::new("a/b.tar.gz"));
    }

    #[test]
    fn archive_holds_the_files_and_the_directory_is_then_deleted() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join("out");
        fs::create_dir_all(folder.join("a")).unwrap();
        fs::write(folder.join("index.json"), "{}").unwrap();
        fs::write(folder.join("a/heap.prof"), "heap").unwrap();
        create(&folder).unwrap();
        assert!(!folder.exists());
        let file = File::open(home.path().join("out.tar.gz")).unwrap();
        let mut found = Vec::new();
        for entry in tar::Archive::new(GzDecoder::new(file)).entries().unwrap() {
            let mut entry = entry.unwrap();
            let path = entry.path().unwrap().display().to_string();
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            if !text.is_empty() {
                found.push((path, text));
            }
        }
        found.sort();
        let wanted = [("out/a/heap.prof", "heap"), ("out/index.json", "{}")];
        assert_eq!(found, wanted.map(|(a, b)| (a.to_owned(), b.to_owned())));
    }
}
