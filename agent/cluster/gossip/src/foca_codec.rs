//! foca's messages on the wire.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::{Buf, BufMut};
use foca::{Header, Member, Message};
use tokio::time::Instant;

use super::Settings;
use super::codec::wire::{put_identity, put_member, put_message, put_whole, read_from};
use super::codec::{DecodeError, Entry};
use super::identity::Identity;
use super::metadata::SharedMetadata;

/// Encodes and decodes foca's messages.
pub(crate) struct Codec {
    /// This node's incarnation as last sent. foca does not expose it otherwise, and the TCP exchange needs it.
    pub(crate) incarnation: Arc<AtomicU16>,
    /// Checks received updates before foca applies them.
    pub(crate) metadata: SharedMetadata,
    pub(crate) settings: Arc<Settings>,
    /// Sender of the datagram that is being decoded.
    pub(crate) sender: Option<Identity>,
}

impl foca::Codec<Identity> for Codec {
    type Error = DecodeError;

    fn encode_header(
        &mut self,
        header: &Header<Identity>,
        buf: impl BufMut,
    ) -> Result<(), DecodeError> {
        self.incarnation
            .store(header.src_incarnation, Ordering::Relaxed);
        if let Message::Ping(number) = header.message {
            let mut metadata = self.metadata.lock();
            metadata.probes.sent(header.dst.id, number, Instant::now());
        }
        let mut out = Vec::with_capacity(256);
        put_identity(&mut out, &header.src);
        out.put_u16(header.src_incarnation);
        put_identity(&mut out, &header.dst);
        put_message(&mut out, &header.message);
        put_whole(buf, &out)
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<Identity>, DecodeError> {
        let header = read_from(buf, |reader| {
            Ok(Header {
                src: reader.identity()?,
                src_incarnation: reader.u16()?,
                dst: reader.identity()?,
                message: reader.message()?,
            })
        })?;
        if let Message::Ack(number) = header.message {
            let mut metadata = self.metadata.lock();
            metadata
                .probes
                .answered(header.src.id, number, Instant::now());
        }
        self.sender = Some(header.src.clone());
        Ok(header)
    }

    fn encode_member(
        &mut self,
        member: &Member<Identity>,
        buf: impl BufMut,
    ) -> Result<(), DecodeError> {
        let mut out = Vec::with_capacity(96);
        put_member(&mut out, member);
        put_whole(buf, &out)
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<Member<Identity>, DecodeError> {
        let member = read_from(buf, |reader| reader.member())?;
        // foca cannot skip an update, so a refused update is replaced by a no-op.
        if !self.settings.allows(member.id().addr) {
            return self
                .sender
                .clone()
                .map(Member::alive)
                .ok_or(DecodeError::Truncated);
        }
        let update = Entry::of(member);
        let mut metadata = self.metadata.lock();
        Ok(match metadata.hold_move(&update) {
            Some(holder) => Member::alive(holder),
            None => metadata.downgrade_death(update.member),
        })
    }
}
