//! Encryption of a gossip pool: outgoing messages are encrypted with the pool's primary key, incoming ones are
//! decrypted with any installed key or dropped.
//!
//! A datagram is `magic 3 | sender 16 | number 8 | ciphertext`, with AES-256-GCM. Each process has 16 random bytes as
//! its sender id and derives its own key from the pool's (HKDF-SHA256). It numbers its datagrams under that key, so no
//! nonce is used twice, however many members there are and however long they run. Receivers remember the numbers that
//! they have seen from each sender and drop repeated datagrams.
//!
//! A stream carries one request and one response. Both sides first send 16 random bytes, from which the key of this
//! stream is derived, so a recorded stream cannot be replayed.
//!
//! A restarted process accepts a replayed datagram once. The damage is limited, because each SWIM message names an
//! incarnation and a receiver.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::{Mutex, RwLock};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};

mod stream;
#[cfg(test)]
mod tests;

pub(super) use stream::{answer, is_encrypted_stream, was_closed};

use super::keyring::{Keyring, KeyringFileError, KeyringOp};
use super::replay_window::ReplayWindow;
use super::{KeyringError, StartError};
use agent_env::{Datagrams, Env, Random, write_atomic};
use agent_types::GossipKey;

/// First bytes of an encrypted datagram; the last one is a version.
const DATAGRAM_MAGIC: [u8; 3] = [0xC7, 0x5F, 1];
/// Length of a sender id, and of the random bytes that start a stream.
const ID_BYTES: usize = 16;
/// Length of the header before the ciphertext.
const HEAD_BYTES: usize = DATAGRAM_MAGIC.len() + ID_BYTES + 8;
/// Length of the authentication tag.
const TAG_BYTES: usize = 16;
/// Bytes that encryption adds to a datagram.
pub(super) const DATAGRAM_OVERHEAD: usize = HEAD_BYTES + TAG_BYTES;
/// Largest datagram that is decrypted.
const DATAGRAM_BYTES_MAX: usize = 2048;
/// Maximum number of senders whose datagram numbers are remembered. At this limit, the quarter of the senders that were heard
/// least recently is forgotten, so replays of their old datagrams would be accepted. An idle member takes two hours to hear from
/// this many senders.
const SENDERS_MAX: usize = 16 * 1024;

/// Encryption settings of a pool.
#[derive(Debug, Clone)]
pub struct Encryption {
    /// Initial key. Without it and without a keyring file, the pool is not encrypted.
    pub key: Option<GossipKey>,
    /// The keyring file; `None` keeps the keys in memory only.
    pub file: Option<PathBuf>,
    /// Whether unencrypted messages are dropped.
    pub verify_incoming: bool,
    /// Whether outgoing messages are encrypted.
    pub verify_outgoing: bool,
}

impl Encryption {
    /// Returns the path of the keyring file if the file exists and conflicts with the configuration: it is unreadable, it lacks
    /// the configured key, or no key is configured.
    pub fn conflicting_file(&self, env: &Env) -> Option<&PathBuf> {
        let file = self.file.as_ref().filter(|file| env.disk.exists(file))?;
        let bytes = env.disk.read(file).ok();
        let stored = bytes.and_then(|bytes| Keyring::decode(&bytes).ok());
        let both = stored.zip(self.key.as_ref());
        (!both.is_some_and(|(stored, key)| stored.has(key))).then_some(file)
    }
}

/// Why a message was not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum OpenError {
    /// The message is not encrypted.
    #[error("the message is not encrypted, but encrypt_verify_incoming requires encryption")]
    Plain,
    /// The message looks like HashiCorp Consul's gossip.
    #[error(
        "the sender looks like an agent of Consul, which cannot be in the same cluster as this agent: see docs/start/migration.md"
    )]
    Consul,
    /// No installed key decrypts the message.
    #[error("No installed keys could decrypt the message")]
    NoKey,
    /// A message with this number was received before.
    #[error("the message is a replay of an earlier message")]
    Replayed,
    /// The message is too short.
    #[error("truncated")]
    Truncated,
}

/// Encrypts and decrypts the messages of one pool.
pub(super) struct Sealer {
    pool: String,
    ring: RwLock<Ring>,
    /// Held while the keyring is changed and saved. `ring` is not locked during the save, because every datagram needs it.
    changing: Mutex<()>,
    file: Option<PathBuf>,
    verify_incoming: bool,
    verify_outgoing: bool,
    env: Env,
    /// Sender id of this process.
    own_id: [u8; ID_BYTES],
    number: AtomicU64,
    senders: Mutex<Senders>,
    /// Messages dropped because they were not encrypted, or not with an installed key.
    pub(super) unopened: AtomicU64,
    /// Messages dropped because they were received before.
    pub(super) replayed: AtomicU64,
}

/// The installed keys, and the key derived from the primary one for outgoing datagrams.
struct Ring {
    keys: Keyring,
    sealing_key: LessSafeKey,
}

#[derive(Default)]
struct Senders {
    by_name: BTreeMap<[u8; ID_BYTES], Sender>,
    /// Number of datagrams received.
    received: u64,
}

#[derive(Default)]
struct Sender {
    window: ReplayWindow,
    /// Value of `Senders::received` at this sender's last datagram.
    at: u64,
}

struct Length;

impl ring::hkdf::KeyType for Length {
    fn len(&self) -> usize {
        32
    }
}

/// Derives a key for one purpose.
fn derive(key: &GossipKey, salt: &[u8], purpose: &[&[u8]]) -> LessSafeKey {
    let secret = Salt::new(HKDF_SHA256, salt).extract(key.bytes());
    let mut bytes = [0; 32];
    let expanded = secret.expand(purpose, Length);
    expanded
        .and_then(|okm| okm.fill(&mut bytes))
        .expect("HKDF-SHA256 can derive 32 bytes");
    let unbound = UnboundKey::new(&AES_256_GCM, &bytes).expect("32 bytes are a valid AES-256 key");
    LessSafeKey::new(unbound)
}

fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// Random bytes.
fn random_bytes(random: &dyn Random) -> [u8; ID_BYTES] {
    let mut bytes = [0; ID_BYTES];
    for part in bytes.chunks_mut(8) {
        part.copy_from_slice(&random.next_u64().to_be_bytes());
    }
    bytes
}

impl Sealer {
    /// Reads the keyring file, or starts with the configured key if there is no file. `None` if there is neither.
    ///
    /// # Errors
    /// The file cannot be read or written. It is not changed then.
    pub(super) fn open(
        env: &Env,
        pool: &str,
        settings: &Encryption,
    ) -> Result<Option<Self>, StartError> {
        let stored = settings.file.as_ref().filter(|file| env.disk.exists(file));
        let keys = match (stored, &settings.key) {
            (Some(file), _) => {
                let read = env.disk.read(file).map_err(KeyringFileError::Read);
                let keys = read.and_then(|bytes| Keyring::decode(&bytes));
                keys.map_err(|error| StartError::ReadKeyring {
                    path: file.clone(),
                    error,
                })?
            }
            (None, Some(key)) => Keyring::new(key.clone()),
            (None, None) => return Ok(None),
        };
        let own_id = random_bytes(&*env.random);
        let sealing_key = derive(&keys.keys()[0], &own_id, &purpose(pool));
        let sealer = Self {
            pool: pool.to_owned(),
            file: settings.file.clone(),
            verify_incoming: settings.verify_incoming,
            verify_outgoing: settings.verify_outgoing,
            env: env.clone(),
            own_id,
            number: AtomicU64::new(0),
            senders: Mutex::default(),
            unopened: AtomicU64::new(0),
            replayed: AtomicU64::new(0),
            changing: Mutex::default(),
            ring: RwLock::new(Ring {
                keys: keys.clone(),
                sealing_key,
            }),
        };
        // An existing file is not rewritten, so that a restart needs no free disk space.
        if stored.is_none() {
            sealer
                .save_keys(&keys)
                .map_err(|error| StartError::WriteKeyring {
                    path: settings.file.clone().unwrap_or_default(),
                    error,
                })?;
        }
        Ok(Some(sealer))
    }

    /// Warns if the keyring file does not contain the configured key.
    pub(super) fn warn_about_ignored_key(&self, settings: &Encryption) {
        let ring = self.ring.read();
        if let (Some(file), Some(key)) = (&settings.file, &settings.key)
            && !ring.keys.has(key)
        {
            tracing::warn!(target: "agent", "the keyring {} exists and does not contain the key of 'encrypt', so 'encrypt' is ignored", file.display());
        }
    }

    fn save_keys(&self, keys: &Keyring) -> io::Result<()> {
        match &self.file {
            Some(file) => write_atomic(&*self.env.disk, file, &keys.encode()),
            None => Ok(()),
        }
    }

    /// All keys in base64, the primary first.
    pub(super) fn keys(&self) -> Vec<String> {
        let ring = self.ring.read();
        ring.keys.keys().iter().map(ToString::to_string).collect()
    }

    /// As [`Sealer::change`], on another thread: gossip must not wait for the disk.
    pub(super) async fn change_in_background(
        self: &Arc<Self>,
        op: &KeyringOp,
    ) -> Result<(), KeyringError> {
        if matches!(op, KeyringOp::List) {
            return Ok(());
        }
        if !self.env.disk.wants_threads() {
            return self.change(op);
        }
        let sealer = Arc::clone(self);
        let op = op.clone();
        let changed = agent_env::on_blocking_thread(move || sealer.change(&op)).await;
        changed.map_err(KeyringError::Interrupted)?
    }

    /// Changes the keyring and saves it.
    ///
    /// # Errors
    /// The change is not allowed, or the keyring file cannot be written. The keyring is then unchanged.
    pub(super) fn change(&self, op: &KeyringOp) -> Result<(), KeyringError> {
        let _guard = self.changing.lock();
        let ring = self.ring.read();
        let keys = ring.keys.after(op)?;
        if keys == ring.keys {
            return Ok(());
        }
        drop(ring);
        self.save_keys(&keys).map_err(KeyringError::Write)?;
        let mut ring = self.ring.write();
        ring.sealing_key = derive(&keys.keys()[0], &self.own_id, &purpose(&self.pool));
        ring.keys = keys;
        Ok(())
    }

    /// Encrypts a datagram.
    pub(super) fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let number = self.number.fetch_add(1, Ordering::Relaxed) + 1;
        let mut out = Vec::with_capacity(plain.len() + DATAGRAM_OVERHEAD);
        out.extend_from_slice(&DATAGRAM_MAGIC);
        out.extend_from_slice(&self.own_id);
        out.extend_from_slice(&number.to_be_bytes());
        out.extend_from_slice(plain);
        let (head, body) = out.split_at_mut(HEAD_BYTES);
        let ring = self.ring.read();
        let tag = ring
            .sealing_key
            .seal_in_place_separate_tag(nonce(number), Aad::from(&*head), body)
            .expect("a datagram is far smaller than the limit of this cipher");
        out.extend_from_slice(tag.as_ref());
        out
    }

    /// Decrypts a datagram in place.
    pub(super) fn open_in_place<'a>(&self, bytes: &'a mut [u8]) -> Result<&'a [u8], OpenError> {
        if !bytes.starts_with(&DATAGRAM_MAGIC) {
            if !self.verify_incoming {
                return Ok(bytes);
            }
            return Err(if is_of_consul(bytes) {
                OpenError::Consul
            } else {
                OpenError::Plain
            });
        }
        if bytes.len() < DATAGRAM_OVERHEAD {
            return Err(OpenError::Truncated);
        }
        let (head, body) = bytes.split_at_mut(HEAD_BYTES);
        let mut sender = [0; ID_BYTES];
        sender.copy_from_slice(&head[DATAGRAM_MAGIC.len()..][..ID_BYTES]);
        let mut number = [0; 8];
        number.copy_from_slice(&head[HEAD_BYTES - 8..]);
        self.open_from(sender, u64::from_be_bytes(number), head, body)
    }

    fn open_from<'a>(
        &self,
        name: [u8; ID_BYTES],
        number: u64,
        head: &[u8],
        body: &'a mut [u8],
    ) -> Result<&'a [u8], OpenError> {
        // Derive the key for each datagram: that takes microseconds, while a cache per sender would take 10 MB in a large pool.
        let ring = self.ring.read();
        let keys = ring.keys.keys().iter();
        let mut keys = keys.map(|key| derive(key, &name, &purpose(&self.pool)));
        if !keys.any(|key| try_open(&key, number, head, body)) {
            return Err(OpenError::NoKey);
        }
        let mut senders = self.senders.lock();
        let is_new = senders.admit(name, number);
        let plain = &body[..body.len() - TAG_BYTES];
        is_new.then_some(plain).ok_or(OpenError::Replayed)
    }

    /// Whether outgoing messages are encrypted.
    pub(super) fn encrypts_outgoing(&self) -> bool {
        self.verify_outgoing
    }

    /// Whether unencrypted messages are dropped.
    pub(super) fn requires_encryption(&self) -> bool {
        self.verify_incoming
    }
}

/// Whether a datagram or a stream starts like one from HashiCorp Consul: with a memberlist message type or label.
pub(super) fn is_of_consul(bytes: &[u8]) -> bool {
    matches!(bytes.first(), Some(0..=13 | 244))
}

/// Whether a datagram has the header of an encrypted one.
pub(super) fn is_encrypted_datagram(bytes: &[u8]) -> bool {
    bytes.starts_with(&DATAGRAM_MAGIC[..2])
}

fn purpose(pool: &str) -> [&[u8]; 2] {
    [b"gossip datagram", pool.as_bytes()]
}

/// Decrypts `body` if the key fits, else leaves it unchanged.
fn try_open(key: &LessSafeKey, number: u64, head: &[u8], body: &mut [u8]) -> bool {
    let mut copy = [0; DATAGRAM_BYTES_MAX];
    let Some(copy) = copy.get_mut(..body.len()) else {
        return false;
    };
    copy.copy_from_slice(body);
    let opened = key.open_in_place(nonce(number), Aad::from(head), copy);
    let Ok(plain) = opened else {
        return false;
    };
    body[..plain.len()].copy_from_slice(plain);
    true
}

impl Senders {
    /// Whether this datagram number of a sender is new. Also marks the number as received.
    fn admit(&mut self, name: [u8; ID_BYTES], number: u64) -> bool {
        if !self.by_name.contains_key(&name) && self.by_name.len() >= SENDERS_MAX {
            let mut times: Vec<u64> = self.by_name.values().map(|sender| sender.at).collect();
            let oldest_kept = *times.select_nth_unstable(SENDERS_MAX / 4).1;
            self.by_name.retain(|_, sender| sender.at >= oldest_kept);
        }
        self.received += 1;
        let sender = self.by_name.entry(name).or_default();
        sender.at = self.received;
        sender.window.admit(number)
    }
}

/// A socket that encrypts and decrypts its datagrams.
pub(super) struct EncryptedSocket {
    pub(super) socket: Arc<dyn Datagrams>,
    pub(super) sealer: Arc<Sealer>,
    /// Called for each datagram that is not accepted.
    pub(super) on_rejected: Box<dyn Fn(SocketAddr, OpenError) + Send + Sync>,
}

impl Datagrams for EncryptedSocket {
    fn send_to<'a>(&'a self, data: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        async move {
            if !self.sealer.encrypts_outgoing() {
                return self.socket.send_to(data, to).await;
            }
            let sealed = self.sealer.seal(data);
            self.socket.send_to(&sealed, to).await?;
            Ok(data.len())
        }
        .boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            let mut sealed = [0; DATAGRAM_BYTES_MAX];
            loop {
                let (length, from) = self.socket.recv_from(&mut sealed).await?;
                match self.sealer.open_in_place(&mut sealed[..length]) {
                    Ok(plain) => {
                        let length = plain.len().min(buffer.len());
                        buffer[..length].copy_from_slice(&plain[..length]);
                        return Ok((length, from));
                    }
                    Err(error) => {
                        let counter = match error {
                            OpenError::Replayed => &self.sealer.replayed,
                            _ => &self.sealer.unopened,
                        };
                        counter.fetch_add(1, Ordering::Relaxed);
                        (self.on_rejected)(from, error);
                    }
                }
            }
        }
        .boxed()
    }
}
