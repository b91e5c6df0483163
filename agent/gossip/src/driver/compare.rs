//! Compares the state of two members by digest. Most of the time it is the same, and need not be sent.

use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::super::codec::{Digest, Entry, Exchange, FrameKind};
use super::super::identity::Identity;
use super::{Driver, ExchangePurpose};

impl Driver {
    /// Compares the state with that of `with`. If it differs, both send the differing part.
    pub(super) fn compare(&mut self, with: Identity) {
        let request = self.digest_request(with.id);
        let purpose = ExchangePurpose::Compare { with: with.clone() };
        self.send_request(request, with.addr, FrameKind::Sync, purpose);
    }

    /// A request whose response holds only the parts that differ from this node's state.
    pub(super) fn digest_request(&self, with: Uuid) -> Exchange {
        Exchange {
            digest: Some(self.digest()),
            ..self.own_state(Some(with))
        }
    }

    /// The response to a member whose state has the digest `theirs`.
    pub(super) fn differing_state(&self, to: Option<Uuid>, theirs: Digest) -> Exchange {
        let own = self.digest();
        let (states, events) = (theirs.states != own.states, theirs.events != own.events);
        Exchange {
            digest: Some(own),
            ..self.known_state(to, states, events)
        }
    }

    /// Handles the response to a comparison, after it has been merged. If the digests still differ, `with` lacks
    /// something and is sent it; so is a member of an older version, which sends no digest.
    pub(super) fn compared(&mut self, with: &Identity, theirs: Option<Digest>) {
        let own = self.digest();
        let states = theirs.is_none_or(|theirs| theirs.states != own.states);
        let events = theirs.is_none_or(|theirs| theirs.events != own.events);
        if states || events {
            let rest = self.known_state(Some(with.id), states, events);
            self.send_request(rest, with.addr, FrameKind::Push, ExchangePurpose::Routine);
        }
    }

    /// Digest of everything that this node knows.
    fn digest(&self) -> Digest {
        let events = {
            let metadata = self.metadata.lock();
            sum(metadata
                .user
                .known()
                .map(|event| short(event.id.as_bytes())))
        };
        Digest {
            states: sum(self.entries().iter().map(digest_of)),
            events,
        }
    }
}

/// A sum, so that the order does not matter.
fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::wrapping_add)
}

/// Hash of what this node knows of a member. Leaves out how long it has been down, which always differs.
fn digest_of(entry: &Entry) -> u64 {
    let (who, record) = (entry.member.id(), entry.record.as_ref());
    // The incarnation of a dead member is not the same everywhere, and does not matter.
    let incarnation = match entry.member.state() {
        foca::State::Down => 0,
        _ => entry.member.incarnation(),
    };
    let intent = entry
        .intent
        .map_or((0, 0), |(life, intent)| (life, intent as u8));
    let record = record.map_or((0, 0), |record| {
        (record.generation, record.version.saturating_add(1))
    });
    let mut bytes = Vec::with_capacity(64);
    bytes.extend_from_slice(who.id.as_bytes());
    bytes.extend_from_slice(&who.generation.to_be_bytes());
    bytes.extend_from_slice(&incarnation.to_be_bytes());
    bytes.push(match entry.member.state() {
        foca::State::Alive => 1,
        foca::State::Suspect => 2,
        foca::State::Down => 3,
    });
    bytes.push(intent.1);
    for number in [intent.0, record.0, record.1] {
        bytes.extend_from_slice(&number.to_be_bytes());
    }
    short(&bytes)
}

/// The first 8 bytes of the SHA-256 hash: the same on every machine and in every version.
fn short(bytes: &[u8]) -> u64 {
    let digest = Sha256::digest(bytes);
    digest
        .iter()
        .take(8)
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}
