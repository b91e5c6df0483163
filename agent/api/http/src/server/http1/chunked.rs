//! Decodes `Transfer-Encoding: chunked`. Pure.

use std::io;

/// Maximum length of a line with a chunk's size, including extensions, in bytes.
const SIZE_BYTES_MAX: usize = 4096;

/// Maximum size of the trailer, in bytes. Its content is ignored.
const TRAILER_BYTES_MAX: usize = 16 * 1024;

/// The state of decoding a body.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ChunkedDecoder(State);

#[derive(Debug, Default, PartialEq, Eq)]
enum State {
    /// Before a chunk's size.
    #[default]
    Size,
    /// Inside a chunk, with this many bytes remaining.
    Data(u64),
    /// Before the CRLF that follows a chunk.
    End,
    /// After the last chunk, with this many trailer bytes read.
    Trailer(usize),
    Over,
}

impl ChunkedDecoder {
    pub(super) fn is_over(&self) -> bool {
        self.0 == State::Over
    }

    /// Decodes as much of `input` as possible into `body`, and returns the number of bytes consumed.
    ///
    /// # Errors
    /// If the encoding is malformed.
    pub(super) fn decode(&mut self, input: &[u8], body: &mut Vec<u8>) -> io::Result<usize> {
        let mut used = 0;
        loop {
            let rest = &input[used..];
            let (taken, next) = match self.0 {
                State::Size => match httparse::parse_chunk_size(rest) {
                    Ok(httparse::Status::Complete((taken, 0))) => (taken, State::Trailer(0)),
                    Ok(httparse::Status::Complete((taken, size))) => (taken, State::Data(size)),
                    Ok(httparse::Status::Partial) if rest.len() < SIZE_BYTES_MAX => {
                        return Ok(used);
                    }
                    _ => return Err(malformed("the size of a chunk")),
                },
                State::Data(left) => {
                    let taken =
                        usize::try_from(left).map_or(rest.len(), |left| left.min(rest.len()));
                    body.extend_from_slice(&rest[..taken]);
                    match left - taken as u64 {
                        0 => (taken, State::End),
                        left => {
                            self.0 = State::Data(left);
                            return Ok(used + taken);
                        }
                    }
                }
                State::End => match rest {
                    [b'\r', b'\n', ..] => (2, State::Size),
                    [] | [b'\r'] => return Ok(used),
                    _ => return Err(malformed("the end of a chunk")),
                },
                State::Trailer(before) => {
                    let Some(end) = rest.iter().position(|b| *b == b'\n') else {
                        if before + rest.len() > TRAILER_BYTES_MAX {
                            return Err(malformed("the trailer"));
                        }
                        return Ok(used);
                    };
                    let taken = end + 1;
                    if before + taken > TRAILER_BYTES_MAX {
                        return Err(malformed("the trailer"));
                    }
                    if matches!(&rest[..end], b"" | b"\r") {
                        (taken, State::Over)
                    } else {
                        (taken, State::Trailer(before + taken))
                    }
                }
                State::Over => return Ok(used),
            };
            used += taken;
            self.0 = next;
        }
    }
}

fn malformed(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("malformed chunked body: {what}"),
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WIRE: &[u8] = b"3\r\nabc\r\nA;x=y\r\n0123456789\r\n0\r\nX: y\r\n\r\n";

    /// Decodes the pieces in order. Returns the body, whether it is complete, and the unconsumed input.
    fn decode(pieces: &[&[u8]]) -> io::Result<(Vec<u8>, bool, Vec<u8>)> {
        let mut chunks = ChunkedDecoder::default();
        let mut body = Vec::new();
        let mut buffer = Vec::new();
        for piece in pieces {
            buffer.extend_from_slice(piece);
            let used = chunks.decode(&buffer, &mut body)?;
            buffer.drain(..used);
        }
        Ok((body, chunks.is_over(), buffer))
    }

    #[test]
    fn chunks_are_joined_and_the_next_request_is_not_consumed() {
        let (body, over, rest) = decode(&[WIRE, b"GET"]).unwrap();
        assert_eq!((body.as_slice(), over), (b"abc0123456789".as_slice(), true));
        assert_eq!(rest, b"GET");
    }

    /// The result does not depend on where the input is split.
    #[test]
    fn fuzzed_input_decodes_identically_in_one_read_or_two() {
        agent_testing::fuzz::run("http-chunked", &[WIRE.to_vec()], |bytes| {
            let (first, second) = bytes.split_at(bytes.len() / 2);
            match (decode(&[bytes]), decode(&[first, second])) {
                (Ok(whole), pieces) => {
                    assert_eq!(whole, pieces.expect("the whole was taken"));
                    format!("over: {}", whole.1)
                }
                (Err(whole), pieces) => {
                    let pieces = pieces.expect_err("the whole was refused");
                    assert_eq!(whole.to_string(), pieces.to_string());
                    whole.to_string()
                }
            }
        });
    }

    #[test]
    fn malformed_chunks_are_refused() {
        for bad in [
            b"x\r\n".as_slice(),
            b"3\r\nabcd\r\n",
            b"-1\r\n",
            b"fffffffffffffffff\r\n",
        ] {
            assert!(decode(&[bad]).is_err(), "{bad:?}");
        }
        let long = [b"1;".as_slice(), &[b'x'; SIZE_BYTES_MAX]].concat();
        assert!(decode(&[&long]).is_err());
        let long = [b"0\r\n".as_slice(), &b"X: y\r\n".repeat(3000)].concat();
        assert!(decode(&[&long]).is_err());
    }

    proptest! {
            #[test]
            fn decoding_does_not_depend_on_split_points(cuts in proptest::collection::vec(0..WIRE.len(), 0..8)) {
                let mut cuts = cuts;
                cuts.sort_unstable();
    let mut pieces = Vec::new();
    let mut from = 0;
                for cut in cuts.into_iter().chain([WIRE.len()]) {
                    pieces.push(&WIRE[from..cut]);
                    from = cut;
                }
                let (body, over, rest) = decode(&pieces).unwrap();
                prop_assert_eq!((body.as_slice(), over, rest.len()), (b"abc0123456789".as_slice(), true, 0));
            }

            #[test]
            fn chunk_decoder_never_panics_on_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
                let _ = decode(&[&bytes]);
            }
        }
}
