//! The files in `ui_config.dir`.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use super::File;
use crate::error::Error;

/// Maximum file size in bytes, because files are read whole. The largest file in Consul's UI has 2 MB.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// Reads a file by its path relative to the directory; `None` if there is none.
///
/// Paths cannot escape the directory, whether by `..` or by a symbolic link. Hidden files are not served, because a development
/// directory may contain `.git` or `.env`.
///
/// # Errors
/// 500 if the file cannot be read, or is too large.
pub(super) fn read(folder: &Path, name: &str) -> Result<Option<File>, Error> {
    let is_hidden = |part: &str| part.is_empty() || part.starts_with('.');
    if name.split('/').any(is_hidden) {
        return Ok(None);
    }
    let failed = |why: &dyn std::fmt::Display| {
        Error::internal(format!("ui_config.dir: cannot serve {name}: {why}"))
    };
    let resolved = folder.canonicalize().and_then(|folder| {
        let path = folder.join(name).canonicalize()?;
        Ok(path.starts_with(&folder).then_some(path))
    });
    let path = match resolved {
        Ok(Some(path)) => path,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(failed(&error)),
        // Treat other errors as not found: the path may be a client-side route that is too long for a file name or lies below a
        // file.
        Ok(None) | Err(_) => return Ok(None),
    };
    let about = fs::metadata(&path).map_err(|error| failed(&error))?;
    // Serve only regular files. Reading a pipe or device might never end.
    if !about.is_file() {
        return Ok(None);
    }
    if about.len() > FILE_BYTES_MAX {
        let size = about.len();
        let max = FILE_BYTES_MAX;
        return Err(failed(&format!(
            "the file has {size} bytes, more than {max}"
        )));
    }
    let bytes = fs::read(&path).map_err(|error| failed(&error))?;
    Ok(Some(File::new(name, bytes.into())))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn files_outside_the_directory_are_not_found() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("ui");
        fs::create_dir_all(folder.join("..data/assets")).unwrap();
        fs::write(root.path().join("secret"), "secret").unwrap();
        fs::write(folder.join("..data/main.js"), "code").unwrap();
        fs::write(folder.join(".env"), "secret").unwrap();
        // Like the files of a ConfigMap on Kubernetes.
        symlink("..data/main.js", folder.join("main.js")).unwrap();
        symlink("../secret", folder.join("link")).unwrap();
        symlink("..data/assets", folder.join("assets")).unwrap();
        let read = |name: &str| read(&folder, name).unwrap();
        assert_eq!(read("main.js").unwrap().bytes, "code");
        let secret = root.path().join("secret");
        let too_long = "x".repeat(5000);
        for name in [
            "",
            ".env",
            "../secret",
            "assets/../../secret",
            secret.to_str().unwrap(),
            "link",
            "assets",
            "missing",
            "main.js/below",
            too_long.as_str(),
        ] {
            assert_eq!(read(name), None, "{name}");
        }
    }

    #[test]
    fn large_files_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let large = fs::File::create(folder.path().join("a.bin")).unwrap();
        large.set_len(FILE_BYTES_MAX + 1).unwrap();
        let error = read(folder.path(), "a.bin").unwrap_err();
        assert!(error.text.contains("more than 33554432"), "{}", error.text);
    }
}
