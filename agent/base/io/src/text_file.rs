//! Reads hand-edited text files, as saved by the editors and shells of any operating system.
//!
//! A file is UTF-8, unless it starts with the byte-order mark of UTF-16. Line endings become LF.

use std::io;
use std::path::{Path, PathBuf};

/// Maximum size of a file, in bytes. Real files have a few kilobytes; the limit bounds memory use if the path is wrong.
pub const SIZE_MAX_BYTES: u64 = 8 << 20;

/// The content is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not UTF-8 text: line {line} has a wrong byte; save the file as UTF-8")]
pub struct NotText {
    /// Line number of the first invalid byte, starting at 1.
    pub line: usize,
}

/// Why a text file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be opened or read.
    #[error("failed to read {}: {source}", path.display())]
    Read {
        /// The path as given.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The file is larger than [`SIZE_MAX_BYTES`].
    #[error("failed to read {}: larger than {} MiB: is this the right file?", path.display(), SIZE_MAX_BYTES >> 20)]
    TooLarge {
        /// The path as given.
        path: PathBuf,
    },
    /// The file is binary, or in an encoding other than UTF-8 and UTF-16.
    #[error("failed to read {}: {source}", path.display())]
    NotText {
        /// The path as given.
        path: PathBuf,
        /// The position of the first invalid byte.
        source: NotText,
    },
}

/// Reads a text file.
///
/// # Errors
/// See [`Error`]. The message includes the path.
pub fn read(path: impl AsRef<Path>) -> Result<String, Error> {
    let path = path.as_ref();
    let bytes = crate::bounded_file::read_up_to(path, SIZE_MAX_BYTES).map_err(|source| {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::FileTooLarge => Error::TooLarge { path },
            _ => Error::Read { path, source },
        }
    })?;
    decode(&bytes).map_err(|source| Error::NotText {
        path: path.to_owned(),
        source,
    })
}

/// Decodes the content of a text file.
///
/// # Errors
/// Returns the line of the first invalid byte. A NUL byte is invalid, because it indicates a binary file.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let is_invalid = |c| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER);
    if let Some(position) = text.find(is_invalid) {
        let line = 1 + text[..position].matches('\n').count();
        return Err(NotText { line });
    }

    // With CR alone as the line ending, a comment would hide the rest of a configuration file.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // In joined files, a byte-order mark would hide the first line of each later part, such as the heading of an AWS profile.
    Ok(text.replace("\n\u{feff}", "\n"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let units = std::iter::once(0xfeff).chain(text.encode_utf16());
        units.flat_map(bytes).collect()
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        let text = "a = \"é𝄞\"\n\n# end\n";
        let windows = text.replace('\n', "\r\n");
        for bytes in [
            text.as_bytes().to_vec(),
            windows.as_bytes().to_vec(),
            format!("\u{feff}{windows}").into_bytes(),
            utf16(&windows, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
            text.replace('\n', "\r").into_bytes(),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(b"\xef\xbb\xbf").as_deref(), Ok(""));
        let joined = "\u{feff}[a]\r\n\u{feff}[b]";
        assert_eq!(decode(joined.as_bytes()).as_deref(), Ok("[a]\n[b]"));
        let replacement = "a\u{fffd}";
        assert_eq!(decode(replacement.as_bytes()).as_deref(), Ok(replacement));
    }

    #[test]
    fn line_of_the_first_invalid_byte_is_reported() {
        let cases: [(&[u8], usize); 9] = [
            (b"abc\xe9d", 1),
            (b"a\n\nb\xe9d", 3),
            (b"\xef\xbb\xbfab\xff", 1),
            (b"a\nb\0", 2),
            (b"a\0b\0", 1),
            (b"\xff\xfe\n\0b", 2),
            (b"\xff\xfea\0\x00\xd8b\0", 1),
            (b"\xff\xfe\0\0a\0\0\0", 1),
            (b"\x1f\x8b\x08\0", 1),
        ];
        for (bytes, line) in cases {
            let wanted = NotText { line };
            assert_eq!(decode(bytes), Err(wanted), "{bytes:?}");
        }
    }

    #[test]
    fn errors_name_the_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("a.json");
        let name = path.display();
        let error = || read(&path).expect_err("unreadable").to_string();
        assert!(error().starts_with(&format!("failed to read {name}: No such file")));
        fs::write(&path, b"{\x80}").expect("written");
        assert_eq!(
            error(),
            format!(
                "failed to read {name}: this is not UTF-8 text: line 1 has a wrong byte; save the file as UTF-8"
            )
        );
        let file = fs::File::create(&path).expect("created");
        file.set_len(SIZE_MAX_BYTES + 1).expect("sparse");
        assert_eq!(
            error(),
            format!("failed to read {name}: larger than 8 MiB: is this the right file?")
        );
        fs::write(&path, b"\xef\xbb\xbf{}\r\n").expect("written");
        assert_eq!(read(&path).expect("text"), "{}\n");
    }
}
