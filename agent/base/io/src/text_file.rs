//! Reads hand-edited text files, as saved by the editors and shells of any operating system.
//!
//! Byte-order marks are removed, UTF-16 is decoded, and line endings are normalized to LF.

use std::io;
use std::path::{Path, PathBuf};

/// Maximum size of a file, in bytes. Real files have a few kilobytes; the limit bounds memory use if the path is wrong.
pub const SIZE_MAX_BYTES: u64 = 8 << 20;

/// The content is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not UTF-8 text: line {line} has a wrong byte, at offset {offset}; save the file as UTF-8"
)]
pub struct NotText {
    /// Line number of the first invalid byte, starting at 1.
    pub line: usize,
    /// Offset of the first invalid byte.
    pub offset: usize,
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
    decode(bytes).map_err(|source| Error::NotText {
        path: path.to_owned(),
        source,
    })
}

/// Decodes the content of a text file.
///
/// # Errors
/// Returns the position of the first invalid byte. A NUL byte is invalid, because it indicates a binary file.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    let text = match bytes.as_slice() {
        [0xff, 0xfe, ..] => decode_utf16(&bytes, 2, u16::from_le_bytes),
        [0xfe, 0xff, ..] => decode_utf16(&bytes, 2, u16::from_be_bytes),
        // UTF-16 without a byte-order mark, which begins with an ASCII character.
        [1..=0x7f, 0, ..] => decode_utf16(&bytes, 0, u16::from_le_bytes),
        [0, 1..=0x7f, ..] => decode_utf16(&bytes, 0, u16::from_be_bytes),
        _ => decode_utf8(bytes),
    }?;
    Ok(normalize(text))
}

/// Removes end-of-file markers and byte-order marks, and normalizes line endings to LF.
fn normalize(mut text: String) -> String {
    // DOS marks the end of a text file with Ctrl-Z, and `copy a+b c` still does.
    text.truncate(text.trim_end_matches('\u{1a}').len());
    if text.contains('\r') {
        // Converting to Windows line endings twice leaves two CRs. Old Mac programs write CR alone.
        text = text
            .replace("\r\r\n", "\n")
            .replace("\r\n", "\n")
            .replace('\r', "\n");
    }
    if text.contains('\u{feff}') {
        // Concatenated files also have byte-order marks in the middle.
        let lines = text.split_inclusive('\n');
        text = lines
            .map(|line| line.trim_start_matches('\u{feff}'))
            .collect();
    }
    text
}

fn decode_utf8(bytes: Vec<u8>) -> Result<String, NotText> {
    let not_text = |bytes: &[u8], offset: usize| NotText {
        line: 1 + bytes[..offset].iter().filter(|b| **b == b'\n').count(),
        offset,
    };
    let text = String::from_utf8(bytes)
        .map_err(|error| not_text(error.as_bytes(), error.utf8_error().valid_up_to()))?;
    match text.find('\0') {
        Some(offset) => Err(not_text(text.as_bytes(), offset)),
        None => Ok(text),
    }
}

/// Decodes UTF-16 that begins at `offset`.
fn decode_utf16(
    bytes: &[u8],
    mut offset: usize,
    unit: fn([u8; 2]) -> u16,
) -> Result<String, NotText> {
    let (units, rest) = bytes[offset..].as_chunks::<2>();
    let mut text = String::with_capacity(units.len());
    let not_text = |text: &str, offset| NotText {
        line: 1 + text.matches('\n').count(),
        offset,
    };
    for decoded in char::decode_utf16(units.iter().map(|bytes| unit(*bytes))) {
        match decoded {
            Ok(c) if c != '\0' => {
                offset += 2 * c.len_utf16();
                text.push(c);
            }
            _ => return Err(not_text(&text, offset)),
        }
    }
    if rest.is_empty() {
        Ok(text)
    } else {
        Err(not_text(&text, offset))
    }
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
            utf16(text, u16::to_le_bytes)[2..].to_vec(),
            utf16(text, u16::to_be_bytes)[2..].to_vec(),
            text.replace('\n', "\r").into_bytes(),
            text.replace('\n', "\r\r\n").into_bytes(),
            format!("{windows}\u{1a}").into_bytes(),
        ] {
            assert_eq!(decode(bytes.clone()).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
        assert_eq!(decode(b"\xef\xbb\xbf".to_vec()).as_deref(), Ok(""));
        let joined = "\u{feff}\u{feff}a\r\n\u{feff}b\u{feff}".as_bytes().to_vec();
        assert_eq!(decode(joined).as_deref(), Ok("a\nb\u{feff}"));
    }

    #[test]
    fn position_of_the_first_invalid_byte_is_reported() {
        let cases: [(&[u8], usize, usize); 8] = [
            (b"abc\xe9d", 1, 3),
            (b"a\n\nb\xe9d", 3, 4),
            (b"\xef\xbb\xbfab\xff", 1, 5),
            (b"a\nb\0", 2, 3),
            (b"\xff\xfe\n\0b", 2, 4),
            (b"\xff\xfea\0\x00\xd8b\0", 1, 4),
            (b"\xff\xfe\0\0a\0\0\0", 1, 2),
            (b"\x1f\x8b\x08\0", 1, 1),
        ];
        for (bytes, line, offset) in cases {
            let wanted = NotText { line, offset };
            assert_eq!(decode(bytes.to_vec()), Err(wanted), "{bytes:?}");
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
                "failed to read {name}: this is not UTF-8 text: line 1 has a wrong byte, at offset 1; save the file as UTF-8"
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
