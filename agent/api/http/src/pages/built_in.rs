//! The web UI files that are embedded in the binary. `build.rs` packs them.

use bytes::Bytes;

use super::File;
use super::content_type::content_type;

/// The gzipped content of each file, sorted by name. It is not paged in from the binary until it is requested.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/web_interface.rs"));

/// Finds a file.
pub(super) fn read(name: &str) -> Option<File> {
    let at = FILES
        .binary_search_by(|(other, _)| (*other).cmp(name))
        .ok()?;
    let (name, packed) = FILES[at];
    Some(File {
        content_type: content_type(name, b""),
        bytes: Bytes::from_static(packed),
        is_packed: true,
    })
}

#[cfg(test)]
mod tests {
    use super::super::gzip;
    use super::*;

    #[test]
    fn every_embedded_file_decompresses_and_has_a_content_type() {
        assert!(FILES.is_sorted_by(|a, b| a.0 < b.0));
        for (name, packed) in FILES {
            assert!(!gzip::unpack(packed).is_empty(), "{name}");
            let file = read(name).expect("it is in the list");
            assert_ne!(file.content_type, "application/octet-stream", "{name}");
        }
        assert!(read("index.html").is_some());
        assert_eq!(read("package.json"), None);
        assert_eq!(read(""), None);
    }
}
