//! Compresses responses for clients that accept gzip, and decompresses pre-compressed files for clients that do not.

use std::io::{Read as _, Write as _};

use bytes::Bytes;
use flate2::read::GzDecoder;
use flate2::write::{DeflateEncoder, GzEncoder};
use flate2::{Compression, Crc};

use crate::response::{Body, Response, Value};

/// Minimum size of a body to compress, in bytes. A smaller one fits into one packet anyway. Consul's value.
const MIN_BYTES: usize = 1400;

/// Size in bytes above which a body is compressed on the thread pool.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// A gzip header without file name and timestamp (RFC 1952).
pub(crate) const START: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// Whether `Accept-Encoding` contains gzip with a weight above 0.
pub(crate) fn accepts(field: &[u8]) -> bool {
    let Ok(field) = std::str::from_utf8(field) else {
        return false;
    };
    field.split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let weight = weight.trim().strip_prefix("q=").unwrap_or("1");
        name.trim().eq_ignore_ascii_case("gzip") && weight.parse().is_ok_and(|q: f32| q > 0.0)
    })
}

/// Whether a response is large enough, and not compressed already.
pub(crate) fn should_compress(response: &Response) -> bool {
    let large = match &response.body {
        Body::Whole(bytes) => bytes.len() >= MIN_BYTES,
        Body::List(_) => true,
        Body::Stream(_) => false,
    };
    let headers = &response.headers;
    large
        && !headers.iter().any(|(name, _)| *name == "Content-Encoding")
        && headers.iter().any(|(name, value)| {
            let text = match value {
                Value::Static(text) => text,
                Value::Text(text) => text.as_str(),
                Value::Number(_) => "",
            };
            *name == "Content-Type"
                && (text.starts_with("application/json") || text.starts_with("text/"))
        })
}

/// Compresses the body of a response. A list is compressed later, while it is sent.
pub(crate) async fn compress(mut response: Response) -> Response {
    if let Body::Whole(bytes) = &mut response.body {
        if bytes.len() > SMALL_BYTES_MAX {
            agent_env::move_to_pool().await;
        }
        *bytes = pack(bytes);
    }
    response.set("Content-Encoding", Value::Static("gzip"));
    response.set("Vary", Value::Static("Accept-Encoding"));
    response
}

/// Compresses one piece independently, so that any reader can send it between [`START`] and [`end`]. Readers then need no
/// compressor of their own, which would take 300 KB each.
pub(crate) fn compress_piece(bytes: &[u8]) -> (Bytes, Crc) {
    let mut encoder = DeflateEncoder::new(Vec::with_capacity(bytes.len() / 8), Compression::fast());
    // A flush aligns the output to a byte boundary without ending the stream.
    let written = encoder.write_all(bytes).and_then(|()| encoder.flush());
    written.expect("writing to a Vec cannot fail");
    let mut checksum = Crc::new();
    checksum.update(bytes);
    (Bytes::copy_from_slice(encoder.get_ref()), checksum)
}

/// The end of a gzip file whose content has this checksum: an empty last block, the checksum and the length.
pub(crate) fn end(checksum: &Crc) -> Vec<u8> {
    [
        &[3, 0][..],
        &checksum.sum().to_le_bytes(),
        &checksum.amount().to_le_bytes(),
    ]
    .concat()
}

fn pack(bytes: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::with_capacity(bytes.len() / 4), Compression::fast());
    let written = encoder.write_all(bytes).and_then(|()| encoder.finish());
    written.expect("writing to a Vec cannot fail").into()
}

/// Whether the body of a response is compressed.
pub(crate) fn is_packed(response: &Response) -> bool {
    let mut headers = response.headers.iter();
    headers.any(|(name, _)| *name == "Content-Encoding")
}

/// Unpacks the body of a response for a client that does not accept gzip.
pub(crate) fn unpack_body(response: &mut Response) {
    if let Body::Whole(bytes) = &response.body {
        response.body = Body::Whole(unpack(bytes));
        response
            .headers
            .retain(|(name, _)| *name != "Content-Encoding");
    }
}

/// Decompresses a file that is embedded in the binary.
pub(crate) fn unpack(packed: &[u8]) -> Bytes {
    let mut bytes = Vec::new();
    let read = GzDecoder::new(packed).read_to_end(&mut bytes);
    read.expect("the build has packed it");
    bytes.into()
}

/// The checksum and length of the uncompressed data, read from the gzip trailer.
pub(crate) fn checksum(packed: &[u8]) -> u64 {
    packed.last_chunk().copied().map_or(0, u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_round_trips_and_checksum_depends_on_the_content() {
        let packed = pack(b"some text");
        assert_eq!(unpack(&packed), "some text");
        assert_eq!(checksum(&packed) >> 32, 9);
        assert_eq!(checksum(&packed), checksum(&pack(b"some text")));
        assert_ne!(checksum(&packed), checksum(&pack(b"same text")));
    }

    #[test]
    fn accept_encoding_header_determines_whether_gzip_is_accepted() {
        for (field, wanted) in [
            ("gzip", true),
            ("deflate, GZIP;q=0.5", true),
            ("gzip;q=0", false),
            ("identity", false),
            ("gzip;q=x", false),
            ("", false),
        ] {
            assert_eq!(accepts(field.as_bytes()), wanted, "{field}");
        }
    }
}
