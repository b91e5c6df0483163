//! Wire format of Raft's messages. Does no I/O.

use std::io;

use bytes::{Buf as _, Bytes};
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::codec::{
    Error, WireLogId, WireSnapshotMeta, WireVote, decode, decode_entry, decode_entry_shared,
    encode, encode_entry,
};
use super::epochs::{Epochs, Incarnation};
use super::types::Vote;
use super::{Payload, RaftId, TypeConfig};
use crate::transport::put_frame_start;
use agent_state::Stamped;

/// Maximum size in bytes of a command that is copied into its frame. Up to this size, copying is faster than sending the command
/// with a separate system call.
const COPIED_BYTES_MAX: usize = 64 * 1024;

/// Cluster, sender and receiver of a message.
///
/// The receiver checks them first: a reused address may belong to another server, and a server may belong to another
/// cluster (`docs/reference/guarantees.md`, safety rule 3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) cluster: Uuid,
    pub(super) from: RaftId,
    pub(super) to: RaftId,
}

impl Route {
    const BYTES: usize = 32;

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.cluster.as_bytes());
        out.extend_from_slice(&self.from.to_le_bytes());
        out.extend_from_slice(&self.to.to_le_bytes());
    }

    /// Decodes a route and removes it from the front of `bytes`.
    pub(super) fn take(bytes: &mut Bytes) -> Result<Self, Error> {
        if bytes.len() < Self::BYTES {
            return Err(Error::Truncated);
        }
        let cluster = Uuid::from_u128(bytes.get_u128());
        Ok(Self {
            cluster,
            from: bytes.get_u64_le(),
            to: bytes.get_u64_le(),
        })
    }
}

/// A server's incarnation and epochs, which it sends at the start of every call and connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) incarnation: Incarnation,
    pub(super) epochs: Epochs,
}

/// Appends a hello to `out`, preceded by its length (`u32`). It follows the [`Route`].
pub(super) fn put_hello(hello: &Hello, out: &mut Vec<u8>) {
    let hello = encode(hello);
    out.extend_from_slice(&(hello.len() as u32).to_le_bytes());
    out.extend_from_slice(&hello);
}

/// Decodes a hello and removes it from the front of `bytes`.
pub(super) fn take_hello(bytes: &mut Bytes) -> Result<Hello, Error> {
    decode(&take(bytes)?)
}

/// Response to a Raft message: the result, or the reason why the message was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Admission<T> {
    Admitted(T),
    Refused(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct WireVoteRequest {
    pub(super) vote: WireVote,
    pub(super) last_log_id: Option<WireLogId>,
    pub(super) leadership_transfer: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct WireVoteResponse {
    pub(super) vote: WireVote,
    pub(super) granted: bool,
    pub(super) last_log_id: Option<WireLogId>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct WireTransfer {
    pub(super) from_leader: WireVote,
    pub(super) to: RaftId,
    pub(super) last_log_id: Option<WireLogId>,
}

/// Response to one append request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum WireAppendResponse {
    Matching(Option<WireLogId>),
    Conflict(WireLogId),
    HigherVote(WireVote),
}

/// Header of a snapshot, sent before its sections.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct WireSnapshotHead {
    pub(super) vote: WireVote,
    pub(super) meta: WireSnapshotMeta,
    /// Approximate size of the snapshot. The receiver ignores it, but it is part of the wire format.
    pub(super) bytes: u64,
}

/// One frame of a snapshot after the header. The last one is [`SnapshotPart::End`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SnapshotPart {
    /// A section of the encoded state.
    Section(Bytes),
    /// End of the snapshot, with the number of its sections.
    End(u64),
}

/// Why a frame is not a valid [`SnapshotPart`].
#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotPartError {
    #[error("truncated section")]
    TruncatedSection,
    #[error("section checksum mismatch")]
    Checksum,
    #[error("truncated last frame")]
    TruncatedEnd,
    #[error("unknown frame")]
    UnknownFrame,
}

impl SnapshotPart {
    /// The first bytes of a frame with a section: kind and checksum. The unchanged section follows.
    pub(super) fn section_head(section: &[u8]) -> [u8; 5] {
        let [a, b, c, d] = crc32c::crc32c(section).to_le_bytes();
        [1, a, b, c, d]
    }

    /// Encodes the last frame of a snapshot.
    pub(super) fn end(sections: u64) -> [u8; 9] {
        let mut frame = [2; 9];
        frame[1..].copy_from_slice(&sections.to_le_bytes());
        frame
    }

    /// Decodes a frame.
    pub(super) fn decode(frame: &Bytes) -> Result<Self, SnapshotPartError> {
        match frame.split_first() {
            Some((1, rest)) => {
                let (crc, section) = rest
                    .split_first_chunk()
                    .ok_or(SnapshotPartError::TruncatedSection)?;
                if crc32c::crc32c(section) != u32::from_le_bytes(*crc) {
                    return Err(SnapshotPartError::Checksum);
                }
                Ok(Self::Section(frame.slice(5..)))
            }
            Some((2, rest)) => {
                let sections = rest
                    .try_into()
                    .map_err(|_| SnapshotPartError::TruncatedEnd)?;
                Ok(Self::End(u64::from_le_bytes(sections)))
            }
            _ => Err(SnapshotPartError::UnknownFrame),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct AppendHead {
    vote: WireVote,
    prev_log_id: Option<WireLogId>,
    leader_commit: Option<WireLogId>,
    entries: u32,
}

impl From<VoteRequest<TypeConfig>> for WireVoteRequest {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote.into(),
            last_log_id: request.last_log_id.map(Into::into),
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl WireVoteRequest {
    /// Converts to openraft's request, for a voter whose own vote is `own`.
    ///
    /// A leadership transfer may end only the lease of the leader that started it. The wire format does not name that leader. But
    /// its successor always campaigns in the next term, so the request counts as a transfer only if its term follows that of
    /// `own`.
    pub(super) fn for_voter(self, own: Vote) -> VoteRequest<TypeConfig> {
        let is_next_term = self.vote.term.checked_sub(1) == Some(own.leader_id.term);
        VoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last_log_id.map(Into::into),
            leadership_transfer_from: (self.leadership_transfer && is_next_term).then_some(own),
        }
    }
}

impl From<VoteResponse<TypeConfig>> for WireVoteResponse {
    fn from(response: VoteResponse<TypeConfig>) -> Self {
        Self {
            vote: response.vote.into(),
            granted: response.vote_granted,
            last_log_id: response.last_log_id.map(Into::into),
        }
    }
}

impl From<WireVoteResponse> for VoteResponse<TypeConfig> {
    fn from(wire: WireVoteResponse) -> Self {
        let vote: Vote = wire.vote.into();
        Self::new(vote, wire.last_log_id.map(Into::into), wire.granted)
    }
}

impl From<TransferLeaderRequest<TypeConfig>> for WireTransfer {
    fn from(request: TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            from_leader: request.from_leader().into(),
            to: *request.to_node_id(),
            last_log_id: request.last_log_id().map(Into::into),
        }
    }
}

impl From<WireTransfer> for TransferLeaderRequest<TypeConfig> {
    fn from(wire: WireTransfer) -> Self {
        Self::new(
            wire.from_leader.into(),
            wire.to,
            wire.last_log_id.map(Into::into),
        )
    }
}

impl From<AppendResult<TypeConfig>> for WireAppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(matching) => Self::Matching(matching.map(Into::into)),
            // The wire format has no hint, so a leader finds the end of a follower's log by binary search.
            Err(AppendError::Conflict { log_id, hint: _ }) => Self::Conflict(log_id.into()),
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<WireAppendResponse> for AppendResult<TypeConfig> {
    fn from(wire: WireAppendResponse) -> Self {
        match wire {
            WireAppendResponse::Matching(matching) => Ok(matching.map(Into::into)),
            WireAppendResponse::Conflict(at) => Err(AppendError::Conflict {
                log_id: at.into(),
                hint: None,
            }),
            WireAppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        }
    }
}

/// Appends the frame of an append request to `out`. If the request ends with a large command, that command is returned instead of
/// copied, and the caller must send it after `out`.
pub(super) fn put_append(
    mut request: AppendEntriesRequest<TypeConfig>,
    out: &mut Vec<u8>,
) -> io::Result<Bytes> {
    let rest = match request.entries.last_mut().map(|entry| &mut entry.payload) {
        Some(EntryPayload::Normal(Payload(last))) if last.len() > COPIED_BYTES_MAX => {
            std::mem::take(last)
        }
        _ => Bytes::new(),
    };
    put_frame_start(out, rest.len(), |out| {
        encode_append(&request, rest.len(), out);
    })?;
    Ok(rest)
}

/// Encodes an append request into `out`: the header and each entry, all preceded by their length (`u32`). The last entry
/// continues with `more` bytes that the caller sends separately.
fn encode_append(request: &AppendEntriesRequest<TypeConfig>, more: usize, out: &mut Vec<u8>) {
    let head = encode(&AppendHead {
        vote: (&request.vote).into(),
        prev_log_id: request.prev_log_id.as_ref().map(Into::into),
        leader_commit: request.leader_commit.as_ref().map(Into::into),
        entries: request.entries.len() as u32,
    });
    out.extend_from_slice(&(head.len() as u32).to_le_bytes());
    out.extend_from_slice(&head);
    for (number, entry) in (1..).zip(&request.entries) {
        let at = out.len();
        out.extend_from_slice(&[0; 4]);
        encode_entry(entry, out);
        let is_last = number == request.entries.len();
        let len = (out.len() - at - 4 + if is_last { more } else { 0 }) as u32;
        out[at..at + 4].copy_from_slice(&len.to_le_bytes());
    }
}

/// Decodes an append request. The entries share the memory of `bytes`, except that a large entry among several is copied.
/// Otherwise the state would keep the whole frame alive for as long as it holds that value.
pub(super) fn decode_append(mut bytes: Bytes) -> Result<AppendEntriesRequest<TypeConfig>, Error> {
    let head: AppendHead = decode(&take(&mut bytes)?)?;
    let mut entries = Vec::new();
    for _ in 0..head.entries {
        let entry = take(&mut bytes)?;
        let is_copied = head.entries > 1 && entry.len() >= Stamped::SHARED_BYTES_MIN;
        entries.push(if is_copied {
            decode_entry(&entry)?
        } else {
            decode_entry_shared(&entry)?
        });
    }
    if !bytes.is_empty() {
        return Err(Error::Trailing(bytes.len()));
    }
    Ok(AppendEntriesRequest {
        vote: head.vote.into(),
        prev_log_id: head.prev_log_id.map(Into::into),
        entries,
        leader_commit: head.leader_commit.map(Into::into),
    })
}

/// Removes a `u32` length and that many bytes from the front of `bytes`, and returns the latter.
fn take(bytes: &mut Bytes) -> Result<Bytes, Error> {
    if bytes.len() < 4 {
        return Err(Error::Truncated);
    }
    let len = bytes.get_u32_le() as usize;
    if bytes.len() < len {
        return Err(Error::Truncated);
    }
    Ok(bytes.split_to(len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::entry::RaftEntry as _;
    use proptest::prelude::*;

    fn append() -> AppendEntriesRequest<TypeConfig> {
        let id = |index| WireLogId { term: 3, index }.into();
        AppendEntriesRequest {
            vote: WireVote {
                term: 3,
                voted_for: 7,
                committed: true,
            }
            .into(),
            prev_log_id: Some(id(4)),
            entries: vec![
                crate::types::Entry::new_blank(id(5)),
                crate::types::Entry::new(
                    id(6),
                    openraft::EntryPayload::Normal(Payload(Bytes::from("put"))),
                ),
            ],
            leader_commit: Some(id(5)),
        }
    }

    /// Servers of the previous release send and expect these bytes.
    #[test]
    fn messages_keep_their_wire_format() {
        let mut wire = Vec::new();
        encode_append(&append(), 0, &mut wire);
        let head: [u8; 15] = [11, 0, 0, 0, 1, 3, 7, 1, 1, 3, 4, 1, 3, 5, 2];
        let position = |index: u8| [3, 0, 0, 0, 0, 0, 0, 0, index, 0, 0, 0, 0, 0, 0, 0];
        let parts: [&[u8]; 6] = [
            &head,
            &[18, 0, 0, 0, 1, 0],
            &position(5),
            &[21, 0, 0, 0, 1, 1],
            &position(6),
            b"put",
        ];
        assert_eq!(wire, parts.concat());
        let vote = WireVoteRequest {
            vote: WireVote {
                term: 4,
                voted_for: 7,
                committed: false,
            },
            last_log_id: Some(WireLogId { term: 3, index: 9 }),
            leadership_transfer: true,
        };
        assert_eq!(encode(&vote), [1, 4, 7, 0, 1, 3, 9, 1]);
    }

    #[test]
    fn vote_request_of_a_transfer_overrides_only_the_lease_of_the_preceding_term() {
        let own = Vote::new_committed(4, 2);
        for (term, leadership_transfer, expected) in [
            (5, true, Some(own)),
            (5, false, None),
            (6, true, None),
            (0, true, None),
        ] {
            let wire = WireVoteRequest {
                vote: Vote::new(term, 7).into(),
                last_log_id: None,
                leadership_transfer,
            };
            assert_eq!(wire.for_voter(own).leadership_transfer_from, expected);
        }
    }

    #[test]
    fn append_request_round_trips() {
        let mut wire = Vec::new();
        encode_append(&append(), 0, &mut wire);
        let decoded = decode_append(wire.into()).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{:?}", append()));
    }

    /// A request with commands of these lengths.
    fn append_of(lengths: &[usize]) -> AppendEntriesRequest<TypeConfig> {
        let entry = |(index, length): (u64, &usize)| {
            let command = Payload(vec![index as u8; *length].into());
            let id = WireLogId { term: 3, index }.into();
            crate::types::Entry::new(id, EntryPayload::Normal(command))
        };
        AppendEntriesRequest {
            entries: (5..).zip(lengths).map(entry).collect(),
            ..append()
        }
    }

    #[test]
    fn append_frame_has_the_same_bytes_with_and_without_zero_copy_encoding() {
        const LARGE: usize = COPIED_BYTES_MAX + 1;
        let cases: [(&[usize], usize); 5] = [
            (&[], 0),
            (&[COPIED_BYTES_MAX], 0),
            (&[LARGE], LARGE),
            (&[LARGE, 3], 0),
            (&[3, LARGE, LARGE], LARGE),
        ];
        for (lengths, uncopied) in cases {
            let mut whole = Vec::new();
            let mut start = Vec::new();
            let encode = |out: &mut Vec<u8>| encode_append(&append_of(lengths), 0, out);
            crate::transport::put_frame(&mut whole, encode).unwrap();
            let rest = put_append(append_of(lengths), &mut start).unwrap();
            assert_eq!(rest.len(), uncopied, "{lengths:?}");
            assert!([&start[..], &rest].concat() == whole, "{lengths:?}");
        }
    }

    #[test]
    fn large_command_shares_the_memory_of_its_frame_only_if_it_is_the_only_entry() {
        const LARGE: usize = Stamped::SHARED_BYTES_MIN;
        let cases: [(&[usize], &[bool]); 2] = [
            (&[LARGE], &[true]),
            (&[LARGE, 3, LARGE], &[false, true, false]),
        ];
        for (lengths, expected) in cases {
            let mut frame = Vec::new();
            encode_append(&append_of(lengths), 0, &mut frame);
            let frame = Bytes::from(frame);
            let shares = |entry: &crate::types::Entry| {
                matches!(&entry.payload, EntryPayload::Normal(Payload(command))
                    if frame.as_ptr_range().contains(&command.as_ptr()))
            };
            let entries = decode_append(frame.clone()).unwrap().entries;
            assert_eq!(entries.iter().map(shares).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn route_header_round_trips_without_consuming_the_payload() {
        let route = Route {
            cluster: Uuid::from_u128(5),
            from: 1,
            to: u64::MAX,
        };
        let mut wire = Vec::new();
        route.put(&mut wire);
        wire.push(9);
        let mut bytes = Bytes::from(wire);
        assert_eq!(Route::take(&mut bytes).unwrap(), route);
        assert_eq!(bytes, vec![9]);
    }

    #[test]
    fn truncated_append_request_is_refused() {
        let mut wire = Vec::new();
        encode_append(&append(), 0, &mut wire);
        for len in 0..wire.len() {
            assert!(
                decode_append(Bytes::copy_from_slice(&wire[..len])).is_err(),
                "{len}"
            );
        }
    }

    #[test]
    fn decoding_a_mutated_raft_message_never_panics() {
        let mut sent = Vec::new();
        encode_append(&append(), 0, &mut sent);
        let mut route = Vec::new();
        Route {
            cluster: uuid::Uuid::from_u128(1),
            from: 2,
            to: 3,
        }
        .put(&mut route);
        let section = [&SnapshotPart::section_head(b"abc")[..], b"abc"].concat();
        let seeds = [sent, route, section, SnapshotPart::end(7).to_vec()];
        agent_testing::fuzz::run("raft-message", &seeds, |bytes| {
            let shared = Bytes::copy_from_slice(bytes);
            let append = match decode_append(shared.clone()) {
                Ok(request) => format!("{} entries", request.entries.len().min(3)),
                Err(error) => error.to_string(),
            };
            let route = Route::take(&mut shared.clone()).is_ok();
            let part = SnapshotPart::decode(&shared)
                .map_or_else(|error| error.to_string(), |_| "part".to_owned());
            let vote = decode::<WireVoteRequest>(bytes).is_ok();
            let head = decode::<WireSnapshotHead>(bytes).is_ok();
            let transfer = decode::<WireTransfer>(bytes).is_ok();
            format!("{append}, {route}, {part}, {vote}, {head}, {transfer}")
        });
    }

    proptest! {
        #[test]
        fn decoding_random_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = decode_append(bytes.clone().into());
            let _ = Route::take(&mut bytes.into());
        }
    }
}
