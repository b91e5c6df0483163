//! JSON arrays that are encoded piece by piece, as the client reads them.
//!
//! A list holds its rows, which point into one version of the state, and never holds all of its JSON. Readers of the same list
//! share its encoded pieces.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use flate2::Crc;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use super::compact_json;
use super::response::{self, Body, Response};
use super::result_filter::ResultFilter;
use super::server::gzip;
use super::sharing::{Memory, Question};
use agent_state::{PREFETCH_ROWS, SMALL_ROWS_MAX};

/// Target size of a piece. A list that fits in one piece is sent whole, with a `Content-Length`.
const PIECE_BYTES: usize = 128 << 10;

/// Maximum number of pieces that a list caches for other readers. A reader that falls further behind encodes its own.
const KEPT_PIECES_MAX: usize = 128;

/// A JSON array of more than one piece.
pub(super) struct List {
    rows: Box<dyn Rows>,
    /// Pieces that other readers may still need, by their first row and whether they are compressed.
    pieces: Mutex<BTreeMap<(usize, bool), KeptPiece>>,
    memory: Memory,
    /// Resources held while the list has readers: its memory permit, and the sharing entry that lets other requests reuse the
    /// list.
    held: OnceLock<(OwnedSemaphorePermit, Option<Arc<Question>>)>,
}

/// A cached piece with its memory permit. The first piece needs no permit.
type KeptPiece = (Piece, Option<OwnedSemaphorePermit>);

/// A part of a list.
#[derive(Clone)]
pub(super) struct Piece {
    pub(super) bytes: Bytes,
    /// Checksum of the uncompressed JSON. Set only if `bytes` are compressed.
    pub(super) checksum: Arc<Crc>,
    /// The first row of the next piece, if there is one.
    pub(super) next: Option<usize>,
}

/// Writes the elements of an array.
pub(super) struct Elements<'a> {
    bytes: Vec<u8>,
    filter: &'a ResultFilter,
    pretty: bool,
    is_empty: bool,
}

impl Elements<'_> {
    /// Adds an element, if it matches the request's filter.
    pub(super) fn push<T: Serialize>(&mut self, element: &T) {
        if !self.filter.matches(element) {
            return;
        }
        if !std::mem::take(&mut self.is_empty) {
            self.bytes.push(b',');
        }
        if self.pretty {
            // Encode the element in a one-element array to get the right indentation, then strip the brackets.
            let alone = response::encode(&[element], true);
            self.bytes
                .extend_from_slice(&alone["[".len()..alone.len() - "\n]\n".len()]);
        } else {
            compact_json::append(&mut self.bytes, element);
        }
    }
}

trait Rows: Send + Sync {
    /// Encodes the rows starting at `first`, up to about [`PIECE_BYTES`].
    fn encode(&self, first: usize) -> Piece;
}

struct RowsOf<T, F> {
    rows: Vec<T>,
    prefetch: fn(&[T]),
    show: F,
    filter: ResultFilter,
    pretty: bool,
}

impl<T: Send + Sync, F: Fn(&T, &mut Elements<'_>) + Send + Sync> Rows for RowsOf<T, F> {
    fn encode(&self, first: usize) -> Piece {
        // Every piece except the last has at least one element, so only the first piece starts with an empty array.
        let mut elements = Elements {
            bytes: Vec::with_capacity(if first == 0 {
                512
            } else {
                PIECE_BYTES + PIECE_BYTES / 16
            }),
            filter: &self.filter,
            pretty: self.pretty,
            is_empty: first == 0,
        };
        elements.bytes.extend((first == 0).then_some(b'['));

        let mut next = first;
        while next < self.rows.len() && elements.bytes.len() < PIECE_BYTES {
            if self.rows.len() > SMALL_ROWS_MAX && next.is_multiple_of(PREFETCH_ROWS) {
                (self.prefetch)(&self.rows[next..self.rows.len().min(next + PREFETCH_ROWS)]);
            }
            (self.show)(&self.rows[next], &mut elements);
            next += 1;
        }

        let next = Some(next).filter(|next| *next < self.rows.len());
        let end: &[u8] = match (next, self.pretty, elements.is_empty) {
            (Some(_), ..) => b"",
            (None, false, _) => b"]",
            (None, true, true) => b"]\n",
            (None, true, false) => b"\n]\n",
        };
        elements.bytes.extend_from_slice(end);
        Piece {
            bytes: elements.bytes.into(),
            checksum: Arc::default(),
            next,
        }
    }
}

/// Builds a JSON array response. `show` writes the element for a row, and `prefetch` loads the upcoming rows.
pub(super) fn json<T: Send + Sync + 'static>(
    rows: Vec<T>,
    prefetch: fn(&[T]),
    show: impl Fn(&T, &mut Elements<'_>) + Send + Sync + 'static,
    filter: ResultFilter,
    pretty: bool,
    memory: &Memory,
) -> Response {
    let rows = RowsOf {
        rows,
        prefetch,
        show,
        filter,
        pretty,
    };
    response_with(rows, memory)
}

/// A response with an object that has the fields of `head`, and then the array `name`.
pub(super) fn json_in_object<T: Serialize + Send + Sync + 'static>(
    head: &impl Serialize,
    name: &str,
    rows: Vec<T>,
    pretty: bool,
    memory: &Memory,
) -> Response {
    let mut head = response::encode(head, false);
    // Remove the closing brace.
    head.pop();
    head.extend_from_slice(format!(",\"{name}\":").as_bytes());

    let array = RowsOf {
        rows,
        prefetch: |_| {},
        show: |row: &T, elements: &mut Elements<'_>| elements.push(row),
        filter: ResultFilter::default(),
        pretty,
    };
    response_with(InObject { head, array }, memory)
}

/// An array as the last field of an object.
struct InObject<R> {
    /// The JSON before the array.
    head: Vec<u8>,
    array: R,
}

impl<R: Rows> Rows for InObject<R> {
    fn encode(&self, first: usize) -> Piece {
        let piece = self.array.encode(first);
        let head = if first == 0 { &self.head[..] } else { b"" };
        let tail = if piece.next.is_none() { &b"}"[..] } else { b"" };
        Piece {
            bytes: [head, &piece.bytes, tail].concat().into(),
            ..piece
        }
    }
}

fn response_with(rows: impl Rows + 'static, memory: &Memory) -> Response {
    let first = rows.encode(0);
    response::with_json(match first.next {
        None => Body::Whole(first.bytes),
        Some(_) => Body::List(Arc::new(List {
            rows: Box::new(rows),
            pieces: Mutex::new(BTreeMap::from([((0, false), (first, None))])),
            memory: memory.clone(),
            held: OnceLock::new(),
        })),
    })
}

impl List {
    /// Holds the memory permit and the sharing entry until the last reader is done.
    pub(super) fn hold(&self, memory: OwnedSemaphorePermit, question: Option<Arc<Question>>) {
        let _ = self.held.set((memory, question));
    }

    /// The piece that begins at a row. Takes about a millisecond, or much longer if a filter leaves out most rows.
    pub(super) fn piece(self: &Arc<Self>, first: usize, compressed: bool) -> Piece {
        // Held while the piece is encoded, so that no other reader does the same.
        let mut pieces = self.pieces.lock();
        let known = |compressed| {
            pieces
                .get(&(first, compressed))
                .map(|(piece, _)| piece.clone())
        };
        if let Some(piece) = known(compressed) {
            return piece;
        }

        let mut piece = known(false).unwrap_or_else(|| self.rows.encode(first));
        if compressed {
            let (bytes, checksum) = gzip::compress_piece(&piece.bytes);
            piece.bytes = bytes;
            piece.checksum = Arc::new(checksum);
        }

        if Arc::strong_count(self) > 1
            && let Some(memory) = self.memory.keep(piece.bytes.len())
        {
            pieces.insert((first, compressed), (piece.clone(), Some(memory)));
            if pieces.len() > KEPT_PIECES_MAX {
                pieces.pop_first();
            }
        }
        piece
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn read(list: &Arc<List>) -> Vec<u8> {
        let pieces = std::iter::successors(Some(list.piece(0, false)), |last| {
            Some(list.piece(last.next?, false))
        });
        pieces.flat_map(|piece| piece.bytes).collect()
    }

    #[test]
    fn streamed_list_has_the_same_bytes_as_a_list_encoded_at_once() {
        for (count, pretty) in [0, 1, 2, 500]
            .into_iter()
            .flat_map(|count| [(count, false), (count, true)])
        {
            let rows: Vec<_> = (0..count)
                .map(|n| serde_json::json!({"n": [n], "text": "x".repeat(999)}))
                .collect();
            let whole = response::encode(&rows, pretty);
            let listed = json(
                rows,
                |_| {},
                |row, out| out.push(row),
                ResultFilter::default(),
                pretty,
                &Memory::default(),
            );
            match listed.body {
                Body::Whole(bytes) => assert!(count < 500 && bytes == whole, "{count} {pretty}"),
                Body::List(list) => assert!(read(&list) == whole, "{count} {pretty}"),
                Body::Stream(_) => panic!("an endless stream"),
            }
        }
    }

    #[test]
    fn encoded_chunks_of_a_list_are_cached_only_if_several_requests_share_the_list() {
        static ENCODED: AtomicUsize = AtomicUsize::new(0);
        let show = |row: &String, out: &mut Elements<'_>| {
            ENCODED.fetch_add(1, Ordering::Relaxed);
            out.push(row);
        };
        let rows = vec!["x".repeat(PIECE_BYTES); 3];
        let Body::List(list) = json(
            rows,
            |_| {},
            show,
            ResultFilter::default(),
            false,
            &Memory::default(),
        )
        .body
        else {
            panic!("one piece");
        };
        let encoded_by = |list: &Arc<List>| {
            ENCODED.store(0, Ordering::Relaxed);
            read(list);
            ENCODED.load(Ordering::Relaxed)
        };
        assert_eq!([encoded_by(&list), encoded_by(&list)], [2, 2]);
        let other = list.clone();
        assert_eq!([encoded_by(&list), encoded_by(&other)], [2, 0]);
    }
}
