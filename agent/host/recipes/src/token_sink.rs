//! The file in which a login leaves the secret ID of its token for other programs.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// The secret that an earlier login left in the file.
pub fn read(sink: &str) -> Option<String> {
    let text = agent_env::text_file::read(sink).ok();
    text.filter(|secret| uuid::Uuid::try_parse(secret).is_ok())
}

/// Writes a file that only its owner can read.
///
/// # Errors
/// The file or its directory cannot be written.
pub fn write(sink: &str, secret: &str) -> io::Result<()> {
    if let Some(directory) = Path::new(sink).parent() {
        DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(directory)?;
    }
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(sink)?;

    // Tighten the permissions in case the file already existed. Leave a device such as /dev/stdout unchanged.
    let found = file.metadata()?;
    if found.is_file() && found.permissions().mode() & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    file.write_all(secret.as_bytes())
}

/// Replaces the file atomically, so that a reader never sees an empty or partial token.
///
/// # Errors
/// The directory cannot be written.
pub fn replace(sink: &str, secret: &str) -> io::Result<()> {
    let temporary = format!("{sink}.tmp");
    write(&temporary, secret)?;
    fs::rename(temporary, sink)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_of_the_old_file_gets_the_whole_old_token() {
        let directory = tempfile::tempdir().unwrap();
        let sink = directory.path().join("token").display().to_string();
        replace(&sink, "old").unwrap();
        let reader = File::open(&sink).unwrap();
        replace(&sink, "new").unwrap();

        assert_eq!(io::read_to_string(reader).unwrap(), "old");
        assert_eq!(fs::read_to_string(&sink).unwrap(), "new");
    }
}
