//! Encrypted streams: one request and one response under a key that both sides contribute to.

use std::io;

use ring::aead::{Aad, LessSafeKey};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::super::codec::{FRAME_HEAD, FRAME_MAX};
use super::{ID_BYTES, OpenError, Sealer, TAG_BYTES, derive, nonce, random_bytes};
use agent_env::BoxStream;

/// First bytes of an encrypted stream; the last one is a version.
const STREAM_MAGIC: [u8; 4] = [0xC7, b'g', b'e', 1];

impl Sealer {
    /// The candidate keys of a stream, one for each installed key, derived from the random bytes of both sides. The first is used
    /// for encryption.
    pub(super) fn stream_keys(
        &self,
        client: &[u8; ID_BYTES],
        server: &[u8; ID_BYTES],
    ) -> Vec<LessSafeKey> {
        let ring = self.ring.read();
        let salt = [*client, *server].concat();
        let derived = ring
            .keys
            .keys()
            .iter()
            .map(|key| derive(key, &salt, &[b"gossip stream", self.pool.as_bytes()]));
        derived.collect()
    }

    /// Sends an encrypted request and reads the response.
    pub(crate) async fn request(
        &self,
        stream: &mut BoxStream,
        frame: &[u8],
    ) -> io::Result<Vec<u8>> {
        let own = random_bytes(&*self.env.random);
        stream.write_all(&STREAM_MAGIC).await?;
        stream.write_all(&own).await?;
        stream.flush().await?;
        let mut theirs = [0; ID_BYTES];
        let read = stream.read_exact(&mut theirs).await;
        read.map_err(|error| if was_closed(&error) {
io::Error::other(
                "the other side closed the connection: it may have gossip encryption disabled, while this node has it enabled, or be an agent of Consul",
            )
} else {
error
})?;
        let response = self.exchange(stream, &own, &theirs, frame).await;
        // These bytes start Consul's encrypted or compressed error message. Random bytes may look the same, so they are only used
        // to explain a failure.
        if response.is_err() && matches!(theirs, [10, 0, 0, ..] | [9, 0x82, 0xA4, ..]) {
            return Err(io::Error::other(OpenError::Consul));
        }
        response
    }

    async fn exchange(
        &self,
        stream: &mut BoxStream,
        own: &[u8; ID_BYTES],
        theirs: &[u8; ID_BYTES],
        frame: &[u8],
    ) -> io::Result<Vec<u8>> {
        let keys = self.stream_keys(own, theirs);
        let Some(key) = keys.first() else {
            return Err(io::Error::other("the keyring is empty"));
        };
        write_sealed(stream, key, Direction::Request, frame).await?;
        let answer = read_sealed(stream).await.map_err(|error| {
            if was_closed(&error) {
                io::Error::other(
                    "the other side closed the connection: it may have none of this node's gossip keys",
                )
            } else {
                error
            }
        })?;
        decrypt(key, Direction::Answer, answer).ok_or_else(|| io::Error::other(OpenError::NoKey))
    }

    /// Reads the request of an encrypted stream, after its first bytes. Also returns the key for the response.
    pub(crate) async fn accept(
        &self,
        stream: &mut BoxStream,
    ) -> io::Result<Result<(Vec<u8>, LessSafeKey), OpenError>> {
        let mut theirs = [0; ID_BYTES];
        stream.read_exact(&mut theirs).await?;
        let own = random_bytes(&*self.env.random);
        stream.write_all(&own).await?;
        stream.flush().await?;
        let request = read_sealed(stream).await?;
        for key in self.stream_keys(&theirs, &own) {
            if let Some(frame) = decrypt(&key, Direction::Request, request.clone()) {
                return Ok(Ok((frame, key)));
            }
        }
        Ok(Err(OpenError::NoKey))
    }
}

/// Whether the other side closed the connection, with or without reading everything.
pub(crate) fn was_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

/// Whether these are the first bytes of an encrypted stream.
pub(crate) fn is_encrypted_stream(first: &[u8; 4]) -> bool {
    *first == STREAM_MAGIC
}

/// Sends the response on an encrypted stream.
pub(crate) async fn answer(
    stream: &mut BoxStream,
    key: &LessSafeKey,
    frame: &[u8],
) -> io::Result<()> {
    write_sealed(stream, key, Direction::Answer, frame).await
}

/// Direction of a frame. It is used as the nonce.
#[derive(Debug, Clone, Copy)]
pub(super) enum Direction {
    Request = 1,
    Answer = 2,
}

async fn write_sealed(
    stream: &mut BoxStream,
    key: &LessSafeKey,
    direction: Direction,
    frame: &[u8],
) -> io::Result<()> {
    let mut sealed = frame.to_vec();
    key.seal_in_place_append_tag(nonce(direction as u64), Aad::empty(), &mut sealed)
        .map_err(|_| io::Error::other("the frame is too large to be sealed"))?;
    let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(&sealed).await?;
    stream.flush().await
}

/// Reads a frame. The buffer grows with the received bytes, not with the announced length.
async fn read_sealed(stream: &mut BoxStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await? as usize;
    if length > FRAME_MAX + FRAME_HEAD + TAG_BYTES {
        return Err(io::Error::other("a frame is too long"));
    }
    let mut sealed = Vec::new();
    let read = stream.take(length as u64).read_to_end(&mut sealed).await?;
    if read < length {
        Err(io::ErrorKind::UnexpectedEof.into())
    } else {
        Ok(sealed)
    }
}

/// Decrypts a frame; `None` if the key does not fit.
fn decrypt(key: &LessSafeKey, direction: Direction, mut sealed: Vec<u8>) -> Option<Vec<u8>> {
    let opened = key.open_in_place(nonce(direction as u64), Aad::empty(), &mut sealed);
    let length = opened.ok()?.len();
    sealed.truncate(length);
    Some(sealed)
}
