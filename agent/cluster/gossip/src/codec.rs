//! Wire format of gossip: datagrams, broadcast items, and the frames of the TCP exchange.
//!
//! All numbers are big-endian. All input is untrusted: a decoder returns an error for anything invalid, never allocates
//! by an announced length, and never panics. Entries and items carry their length, so that later versions can append
//! fields which this one skips.

use std::time::Duration;

use bytes::BufMut;
use foca::{Member, Message, State};
use uuid::Uuid;

use super::Tags;
use super::affiliation::Summary;
use super::encryption::is_encrypted_datagram;
use super::identity::Identity;
use super::pages::{Page, Paging};
use super::record::{Intent, Record};
use super::user::UserEvent;
use agent_types::coordinate::Coordinate;

pub(crate) mod wire;

use wire::{
    Reader, put_coordinate, put_entry, put_identity, put_record, put_text8, put_user_event,
};

/// First bytes of a datagram. No text protocol starts with them.
const DATAGRAM_MAGIC: [u8; 2] = [0xC7, 0x5E];
/// First bytes of a frame. The first one is not valid in an HTTP method, so an HTTP server responds with an error at
/// once.
const FRAME_MAGIC: [u8; 4] = [0xC7, b'g', b's', b'p'];
/// Version of both formats.
pub(crate) const VERSION: u8 = 1;

/// Largest datagram: fits an Ethernet frame with room for tunnels.
pub(crate) const DATAGRAM_MAX: usize = 1400;
/// Length of a datagram's header.
pub(crate) const DATAGRAM_OVERHEAD: usize = DATAGRAM_MAGIC.len() + 1;
/// Maximum payload of a datagram. Always leaves space for encryption, which can be enabled on a running pool.
pub(crate) const PAYLOAD_MAX: usize =
    DATAGRAM_MAX - DATAGRAM_OVERHEAD - super::encryption::DATAGRAM_OVERHEAD;

/// Length of a frame's header: magic, version, kind, payload length.
pub(crate) const FRAME_HEAD: usize = FRAME_MAGIC.len() + 1 + 1 + 4;
/// Maximum payload of a frame in bytes. It fits about sixty thousand members, because a joining server sends its whole member
/// list in one frame.
pub(crate) const FRAME_MAX: usize = 16 << 20;
/// Maximum length of a node name in bytes: its length is one byte on the wire.
pub(crate) const NAME_MAX: usize = 255;
/// Maximum number of tags of one member.
pub(crate) const TAGS_MAX: usize = 256;
/// Largest encoded record in bytes. Limits the memory that one member can use on all others.
pub(crate) const RECORD_MAX: usize = 32 << 10;
/// Largest item in a datagram, in bytes. Leaves space for a header with two names of maximum length. A larger record is
/// announced by its version and fetched over TCP.
pub(crate) const ITEM_MAX: usize = 700;

/// Error when decoding a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    /// The message ends in the middle of a value.
    #[error("truncated")]
    Truncated,
    /// The message lacks this protocol's magic bytes.
    #[error("not a message of the gossip protocol")]
    Magic,
    /// The message has an unsupported version.
    #[error("version {0} of the gossip protocol is not supported")]
    Version(u8),
    /// The message is encrypted, and this node has no key.
    #[error("the message is encrypted, and this node has no gossip key ('encrypt')")]
    Encrypted,
    /// A value is invalid.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// A value is too long.
    #[error("{0} is too long")]
    TooLong(&'static str),
    /// The output buffer has no space.
    #[error("does not fit")]
    Full,
}

type Result<T> = std::result::Result<T, DecodeError>;

/// Adds the datagram header to foca's data. Encryption comes after that (`encryption`).
pub(crate) fn encode_datagram(plain: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(DATAGRAM_OVERHEAD + plain.len());
    out.extend_from_slice(&DATAGRAM_MAGIC);
    out.push(VERSION);
    out.extend_from_slice(plain);
    out
}

/// Checks and removes the datagram header.
pub(crate) fn decode_datagram(bytes: &[u8]) -> Result<&[u8]> {
    if is_encrypted_datagram(bytes) {
        return Err(DecodeError::Encrypted);
    }
    let rest = bytes
        .strip_prefix(&DATAGRAM_MAGIC)
        .ok_or(DecodeError::Magic)?;
    match rest.split_first() {
        Some((&VERSION, plain)) => Ok(plain),
        Some((&other, _)) => Err(DecodeError::Version(other)),
        None => Err(DecodeError::Truncated),
    }
}

/// Kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameKind {
    /// Request to join the receiver's pool, with the full state of both sides.
    Join = 1,
    /// Exchange of the full state between members; with a digest ([`Exchange::digest`]), only the parts that differ.
    Sync = 2,
    /// Request for the receiver's own entry, with the sender's.
    Fetch = 3,
    /// Sends the sender's own entry; the response is only a confirmation.
    Push = 4,
    /// Operation on the receiver's keyring.
    Keyring = 5,
    /// Response: merged, with the requested state.
    Accept = 128,
    /// Response: refused, with the reason.
    Refuse = 129,
    /// Response: the receiver's keys.
    Keys = 130,
}

impl FrameKind {
    fn decode(byte: u8) -> Result<Self> {
        [
            Self::Join,
            Self::Sync,
            Self::Fetch,
            Self::Push,
            Self::Keyring,
            Self::Accept,
            Self::Refuse,
            Self::Keys,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == byte)
        .ok_or(DecodeError::Invalid("frame kind"))
    }
}

/// Adds the frame header to a payload.
pub(crate) fn encode_frame(kind: FrameKind, payload: &[u8]) -> Result<Vec<u8>> {
    if payload.len() > FRAME_MAX {
        return Err(DecodeError::TooLong("frame"));
    }
    let mut out = Vec::with_capacity(FRAME_HEAD + payload.len());
    out.extend_from_slice(&FRAME_MAGIC);
    out.push(VERSION);
    out.push(kind as u8);
    out.put_u32(payload.len() as u32);
    out.extend_from_slice(payload);
    Ok(out)
}

/// Decodes a frame header: kind and length of the payload.
pub(crate) fn decode_frame_head(head: &[u8; FRAME_HEAD]) -> Result<(FrameKind, usize)> {
    let mut reader = Reader(head);
    if reader.take(FRAME_MAGIC.len())? != FRAME_MAGIC {
        return Err(DecodeError::Magic);
    }
    match reader.u8()? {
        VERSION => {}
        other => return Err(DecodeError::Version(other)),
    }
    let kind = FrameKind::decode(reader.u8()?)?;
    let length = reader.u32()? as usize;
    if length > FRAME_MAX {
        return Err(DecodeError::TooLong("frame"));
    }
    Ok((kind, length))
}

/// Sender and intended receiver of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hello {
    /// A random ID of the sending process. It distinguishes a node that contacted itself from a copy with the same node id.
    pub(crate) instance: u64,
    /// The sender.
    pub(crate) identity: Identity,
    /// The intended receiver; `None` if only an address is known. This prevents a merge with a node of another pool that has
    /// taken over a former member's address.
    pub(crate) to: Option<Uuid>,
    /// The sender's pool.
    pub(crate) datacenter: String,
}

/// What a node knows of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The member's SWIM state: identity, incarnation and liveness.
    pub(crate) member: Member<Identity>,
    /// How long the member has been dead; zero while it is alive.
    pub(crate) down_for: Duration,
    /// The newest leave intent for the member, with the generation that it applies to.
    pub(crate) intent: Option<(u64, Intent)>,
    /// The member's tags.
    pub(crate) record: Option<Record>,
}

impl Entry {
    /// Creates an entry that has only the member's SWIM state.
    pub(crate) fn of(member: Member<Identity>) -> Self {
        Self {
            member,
            down_for: Duration::ZERO,
            intent: None,
            record: None,
        }
    }

    /// The member's tags; none if they are not known.
    pub(crate) fn tags(&self) -> Tags {
        let record = self.record.as_ref();
        record.map_or_else(Tags::new, |record| record.tags.clone())
    }

    /// Whether the member has left in this generation.
    pub(crate) fn has_left(&self) -> bool {
        self.intent.is_some_and(|(generation, intent)| {
            generation >= self.member.id().generation && intent == Intent::Left
        })
    }
}

/// Digest of a node's state. It consists of sums of hashes, so it does not depend on the order of the entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Digest {
    /// Hash sum over all members.
    pub(crate) states: u64,
    /// Hash sum over the user events. A new member lacks older events, so this differs for a while.
    pub(crate) events: u64,
}

/// A request or an accepting response on a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Exchange {
    /// Sender and intended receiver.
    pub(crate) hello: Hello,
    /// The member entries that this kind of frame carries.
    pub(crate) entries: Vec<Entry>,
    /// The sender's Lamport time for user events.
    pub(crate) event_clock: u64,
    /// Recent user events, if the full state is exchanged.
    pub(crate) events: Vec<UserEvent>,
    /// Digest of the sender's state. In a [`FrameKind::Sync`] request, it asks for only the parts that differ.
    pub(crate) digest: Option<Digest>,
    /// Summary of the sender's cluster, sent in a join and its response. On the wire it follows the digest, so `digest` must be
    /// set too.
    pub(crate) summary: Option<Summary>,
    /// Paging state, sent in joins and comparisons. On the wire it follows the summary: see [`Exchange::with_paging`].
    pub(crate) paging: Option<Paging>,
}

impl Exchange {
    /// A message without content.
    pub(crate) fn new(instance: u64, identity: Identity, to: Option<Uuid>, pool: &str) -> Self {
        Self {
            hello: Hello {
                instance,
                identity,
                to,
                datacenter: pool.to_owned(),
            },
            entries: Vec::new(),
            event_clock: 0,
            events: Vec::new(),
            digest: None,
            summary: None,
            paging: None,
        }
    }

    /// This message with `paging`, and with placeholders for the fields that precede it on the wire.
    pub(crate) fn with_paging(mut self, paging: Paging) -> Self {
        self.digest.get_or_insert_default();
        self.summary.get_or_insert_default();
        self.paging = Some(paging);
        self
    }

    /// The sender's own entry, which is the first if it is sent.
    pub(crate) fn sender_entry(&self) -> Option<&Entry> {
        let first = self.entries.first();
        first.filter(|entry| *entry.member.id() == self.hello.identity)
    }

    /// Encodes the payload of a frame.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + 256 * self.entries.len());
        out.put_u64(self.hello.instance);
        put_identity(&mut out, &self.hello.identity);
        match self.hello.to {
            None => out.put_u8(0),
            Some(id) => {
                out.put_u8(1);
                out.put_slice(id.as_bytes());
            }
        }
        put_text8(&mut out, &self.hello.datacenter);

        out.put_u32(self.entries.len() as u32);
        for entry in &self.entries {
            let start = out.len();
            out.put_u32(0);
            put_entry(&mut out, entry);
            let length = (out.len() - start - 4) as u32;
            out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        }

        out.put_u64(self.event_clock);
        out.put_u32(self.events.len() as u32);
        for event in &self.events {
            let start = out.len();
            out.put_u32(0);
            put_user_event(&mut out, event);
            let length = (out.len() - start - 4) as u32;
            out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        }

        if let Some(digest) = self.digest {
            out.put_u64(digest.states);
            out.put_u64(digest.events);
            if let Some(summary) = self.summary {
                out.put_u32(summary.voters);
                out.put_u64(summary.last_index);
                out.put_u64(summary.age.as_secs());
                (self.paging.iter()).for_each(|paging| put_paging(&mut out, paging));
            }
        }
        out
    }

    /// Decodes the payload of a frame.
    pub(crate) fn decode(payload: &[u8]) -> Result<Self> {
        let mut reader = Reader(payload);
        let hello = Hello {
            instance: reader.u64()?,
            identity: reader.identity()?,
            to: match reader.u8()? {
                0 => None,
                1 => Some(reader.uuid()?),
                _ => return Err(DecodeError::Invalid("recipient")),
            },
            datacenter: reader.text8()?.to_owned(),
        };

        let count = reader.u32()?;
        let mut entries = Vec::new();
        for _ in 0..count {
            let length = reader.u32()? as usize;
            entries.push(Reader(reader.take(length)?).entry()?);
        }

        let event_clock = reader.u64()?;
        let mut events = Vec::new();
        for _ in 0..reader.u32()? {
            let length = reader.u32()? as usize;
            events.push(Reader(reader.take(length)?).user_event()?);
        }

        let digest = if reader.0.is_empty() {
            None
        } else {
            Some(Digest {
                states: reader.u64()?,
                events: reader.u64()?,
            })
        };
        let summary = if reader.0.is_empty() {
            None
        } else {
            Some(Summary {
                voters: reader.u32()?,
                last_index: reader.u64()?,
                age: Duration::from_secs(reader.u64()?),
            })
        };
        let paging = match reader.0.split_first() {
            None => None,
            Some((2, _)) => Some(Paging::Partial),
            Some((3, rest)) => Some(Paging::Page(read_page(Reader(rest))?)),
            // Unknown kinds from a later release are also treated as an offer.
            Some(_) => Some(Paging::Offer),
        };

        Ok(Self {
            paging,
            summary,
            hello,
            entries,
            event_clock,
            events,
            digest,
        })
    }
}

fn put_paging(out: &mut Vec<u8>, paging: &Paging) {
    match paging {
        Paging::Offer => out.put_u8(1),
        Paging::Partial => out.put_u8(2),
        Paging::Page(page) => {
            out.put_u8(3);
            out.put_slice(page.first.as_bytes());
            out.put_slice(page.last.as_bytes());
            out.put_u32(page.hashes.len() as u32);
            page.hashes.iter().for_each(|hash| out.put_u64(*hash));
        }
    }
}

fn read_page(mut reader: Reader<'_>) -> Result<Page> {
    Ok(Page {
        first: reader.uuid()?,
        last: reader.uuid()?,
        hashes: (0..reader.u32()?)
            .map(|_| reader.u64())
            .collect::<Result<_>>()?,
    })
}

/// A broadcast item, sent beside SWIM's own updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Item {
    /// The tags of a member.
    Record(Uuid, Record),
    /// Announces the generation and version of a record that is too large for a datagram. Receivers fetch the record over TCP.
    Notice(Uuid, u64, u64),
    /// A member is leaving, has left or is to be removed, as of this generation.
    Intent(Uuid, u64, Intent),
    /// A user event.
    User(UserEvent),
    /// Coordinate of a node that responds to a probe. Not broadcast further.
    Coordinate(Coordinate),
}

impl Item {
    /// Encodes an item.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64);
        match self {
            Self::Record(id, record) => {
                out.put_u8(1);
                out.put_slice(id.as_bytes());
                put_record(&mut out, record);
            }
            Self::Notice(id, generation, version) => {
                out.put_u8(2);
                out.put_slice(id.as_bytes());
                out.put_u64(*generation);
                out.put_u64(*version);
            }
            Self::Intent(id, generation, intent) => {
                out.put_u8(3);
                out.put_slice(id.as_bytes());
                out.put_u64(*generation);
                out.put_u8(*intent as u8);
            }
            Self::User(event) => {
                out.put_u8(4);
                put_user_event(&mut out, event);
            }
            Self::Coordinate(coordinate) => {
                out.put_u8(5);
                put_coordinate(&mut out, coordinate);
            }
        }
        out
    }

    /// Decodes an item; `None` for a kind that a later version added.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Option<Self>> {
        let mut reader = Reader(bytes);
        Ok(Some(match reader.u8()? {
            0 => return Err(DecodeError::Invalid("item kind")),
            1 => Self::Record(reader.uuid()?, reader.record()?),
            2 => Self::Notice(reader.uuid()?, reader.u64()?, reader.u64()?),
            3 => Self::Intent(reader.uuid()?, reader.u64()?, reader.intent()?),
            4 => Self::User(reader.user_event()?),
            5 => Self::Coordinate(reader.coordinate()?),
            _ => return Ok(None),
        }))
    }
}

/// The sender of foca's data, and its incarnation.
pub(crate) fn sender_of(data: &[u8]) -> Result<Member<Identity>> {
    let mut reader = Reader(data);
    Ok(Member::new(reader.identity()?, reader.u16()?, State::Alive))
}

/// Appends an item to a datagram that responds to a probe, if it fits. Other datagrams are not changed.
pub(crate) fn append_to_ack(datagram: &mut Vec<u8>, item: &[u8]) {
    let mut reader = Reader(datagram);
    let mut message = || {
        reader.identity()?;
        reader.u16()?;
        reader.identity()?;
        reader.message()
    };
    let is_ack = matches!(message(), Ok(Message::Ack(_)));
    if is_ack && datagram.len() + 2 + item.len() <= PAYLOAD_MAX {
        datagram.put_u16(item.len() as u16);
        datagram.put_slice(item);
    }
}

/// Whether tags are within the limits beyond which [`put_record`] truncates them.
pub(crate) fn tags_fit(tags: &Tags) -> bool {
    let lengths_fit = tags
        .iter()
        .all(|(name, value)| name.len() <= NAME_MAX && value.len() <= usize::from(u16::MAX));
    let total: usize = tags.iter().map(|(n, v)| n.len() + v.len() + 3).sum();
    lengths_fit && tags.len() <= TAGS_MAX && total + 32 <= RECORD_MAX
}

#[cfg(test)]
mod tests;
