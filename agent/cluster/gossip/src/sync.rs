//! The TCP exchange: one framed request and one framed response per connection.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::codec::{DecodeError, Exchange, FRAME_HEAD, FrameKind, decode_frame_head, encode_frame};
use super::conflicts::Conflict;
use super::driver::Command;
use super::encryption::{self, OpenError, Sealer, is_encrypted_stream, is_of_consul, was_closed};
use super::keyring::KeyringOp;
use super::{Certificates, JoinError, KeyringError, RefusalKind, Shared, Tags};
use agent_env::{BoxStream, Env, Listener};

/// Time limit of an exchange, on both sides.
pub(crate) const DEADLINE: Duration = Duration::from_secs(5);
/// Maximum number of streams served at the same time, which also limits the frames in memory. More wait in the kernel's accept
/// queue.
pub(crate) const STREAMS_MAX: usize = 32;
/// Pause after an error of the listener, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// First bytes of a stream that only proves a certificate: a TLS handshake follows, and the receiver confirms it with one byte.
const PROOF_MAGIC: [u8; 4] = [0xC7, b'g', b'c', 1];

/// Error of a stream.
#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Decode(#[from] DecodeError),
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error(
        "connection closed without a response; the other side may use gossip encryption, or be an agent of Consul"
    )]
    Closed,
    #[error("unexpected kind of frame")]
    Kind,
    #[error("no response within {} s", DEADLINE.as_secs())]
    Deadline,
}

/// Splits `host`, `host:port`, `ip`, `[v6]:port` or `v6` into host and port.
pub(crate) fn parse_address(address: &str, default_port: u16) -> io::Result<(String, u16)> {
    let invalid = |reason| io::Error::new(io::ErrorKind::InvalidInput, reason);
    let address = address.trim();
    if let Some(rest) = address.strip_prefix('[') {
        let (host, rest) = rest
            .split_once(']')
            .ok_or_else(|| invalid("missing ']' in address"))?;
        let port = match rest.strip_prefix(':') {
            Some(port) => port.parse().map_err(|_| invalid("invalid port"))?,
            None if rest.is_empty() => default_port,
            None => return Err(invalid("unexpected text after ']'")),
        };
        return Ok((host.to_owned(), port));
    }
    let (host, port) = match address.split_once(':') {
        // More than one colon and no brackets: an IPv6 address.
        Some((_, rest)) if rest.contains(':') => (address, default_port),
        Some((host, port)) => (host, port.parse().map_err(|_| invalid("invalid port"))?),
        None => (address, default_port),
    };
    if host.is_empty() {
        return Err(invalid("missing host"));
    }
    Ok((host.to_owned(), port))
}

/// Sends one request to `addr` and reads the answer.
pub(crate) async fn exchange(
    env: &Env,
    shared: &Shared,
    addr: SocketAddr,
    kind: FrameKind,
    request: &Exchange,
) -> Result<Exchange, JoinError> {
    let send = || async move {
        let stream = connect(env, addr, DEADLINE).await?;
        exchange_on(stream, shared.sealer.as_deref(), addr, kind, request).await
    };
    let mut answer = send().await;
    if is_stranger(&answer) && prove(env, shared.settings.verified_certificates(), addr).await {
        answer = send().await;
    }
    if is_stranger(&answer) {
        shared.refusals.record_refused_by(addr);
    } else if answer.is_ok() {
        shared.refusals.end_refused_by(addr);
    }

    let own = &request.hello.identity;
    if let Err(JoinError::Refused { reason, kind, .. }) = &answer
        && *kind == RefusalKind::IdInUse(own.id)
    {
        let conflict = Conflict::duplicate(own, Tags::new(), reason);
        shared.conflicts.record(conflict);
    }
    answer
}

/// Whether the other side has refused this node because of its public address.
pub(crate) fn is_stranger(answer: &Result<Exchange, JoinError>) -> bool {
    matches!(answer, Err(JoinError::Refused { kind, .. }) if *kind == RefusalKind::Stranger)
}

/// Presents this node's certificate to the node at `addr`. Returns whether that node now admits this node's source address.
pub(crate) async fn prove(
    env: &Env,
    certificates: Option<&dyn Certificates>,
    addr: SocketAddr,
) -> bool {
    let Some(certificates) = certificates else {
        return false;
    };
    let proof = async {
        let mut stream = env.net.connect(addr).await?;
        stream.write_all(&PROOF_MAGIC).await?;
        let mut secured = certificates.present(stream).await?;
        secured.read_u8().await
    };
    matches!(timeout(DEADLINE, proof).await, Ok(Ok(_)))
}

/// Sends one request on a new connection to `addr` and reads the answer.
pub(crate) async fn exchange_on(
    stream: BoxStream,
    sealer: Option<&Sealer>,
    addr: SocketAddr,
    kind: FrameKind,
    request: &Exchange,
) -> Result<Exchange, JoinError> {
    let protocol = |e: StreamError| JoinError::Protocol {
        address: addr,
        reason: e.to_string(),
    };
    let (kind, payload) = exchange_frames(stream, sealer, addr, kind, &request.encode()).await?;
    match kind {
        FrameKind::Accept => {
            Exchange::decode(&payload).map_err(|e| protocol(StreamError::Decode(e)))
        }
        FrameKind::Refuse => {
            let reason = String::from_utf8_lossy(&payload).into_owned();
            Err(JoinError::Refused {
                address: addr,
                kind: RefusalKind::decode(&reason),
                reason,
            })
        }
        _ => Err(protocol(StreamError::Kind)),
    }
}

/// Changes or lists the keys of the member at `addr`.
pub(super) async fn change_keys(
    env: &Env,
    shared: &Shared,
    addr: SocketAddr,
    op: &KeyringOp,
) -> Result<Vec<String>, KeyringError> {
    let protocol = |reason: String| JoinError::Protocol {
        address: addr,
        reason,
    };
    let request = postcard::to_vec(op).map_err(|e| protocol(e.to_string()))?;
    let stream = connect(env, addr, DEADLINE).await?;
    let sealer = shared.sealer.as_deref();
    let (kind, payload) =
        exchange_frames(stream, sealer, addr, FrameKind::Keyring, &request).await?;
    let answer: Result<Vec<String>, String> = match kind {
        FrameKind::Keys => {
            postcard::from_bytes(&payload).map_err(|e| protocol(format!("{e:?}")))?
        }
        FrameKind::Refuse => Err(String::from_utf8_lossy(&payload).into_owned()),
        _ => return Err(protocol(StreamError::Kind.to_string()).into()),
    };
    answer.map_err(KeyringError::Refused)
}

/// Connects to `address` within `limit`.
pub(crate) async fn connect(
    env: &Env,
    address: SocketAddr,
    limit: Duration,
) -> Result<BoxStream, JoinError> {
    let source = match timeout(limit, env.net.connect(address)).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(e)) => with_consul_text(e),
        Err(_) => io::Error::new(io::ErrorKind::TimedOut, "i/o timeout"),
    };
    Err(JoinError::Connect { address, source })
}

/// Sends one frame and reads one.
async fn exchange_frames(
    mut stream: BoxStream,
    sealer: Option<&Sealer>,
    addr: SocketAddr,
    kind: FrameKind,
    payload: &[u8],
) -> Result<(FrameKind, Vec<u8>), JoinError> {
    let exchange = async {
        let frame = encode_frame(kind, payload)?;
        // Keys are never sent unencrypted.
        let sealer =
            sealer.filter(|sealer| sealer.encrypts_outgoing() || kind == FrameKind::Keyring);
        match sealer {
            Some(sealer) => Ok(decode_frame(&sealer.request(&mut stream, &frame).await?)?),
            None => {
                stream.write_all(&frame).await?;
                stream.flush().await?;
                read_frame(&mut stream, &[])
                    .await
                    .map_err(|error| match error {
                        StreamError::Io(error) if was_closed(&error) => StreamError::Closed,
                        error => error,
                    })
            }
        }
    };
    timeout(DEADLINE, exchange)
        .await
        .map_err(|_| JoinError::Timeout { address: addr })?
        .map_err(|e: StreamError| JoinError::Protocol {
            address: addr,
            reason: e.to_string(),
        })
}

/// Decodes a complete frame.
fn decode_frame(bytes: &[u8]) -> Result<(FrameKind, Vec<u8>), DecodeError> {
    let (head, payload) = bytes.split_first_chunk().ok_or(DecodeError::Truncated)?;
    let (kind, length) = decode_frame_head(head)?;
    if payload.len() == length {
        Ok((kind, payload.to_vec()))
    } else {
        Err(DecodeError::Truncated)
    }
}

/// Rewords the most frequent connection error with Consul's text, and keeps its error kind.
fn with_consul_text(e: io::Error) -> io::Error {
    if e.kind() == io::ErrorKind::ConnectionRefused {
        io::Error::new(e.kind(), "connect: connection refused")
    } else {
        e
    }
}

/// Reads one frame. The buffer grows with the received bytes, not with the announced length.
///
/// `first` are bytes of the frame that were read before.
async fn read_frame(
    stream: &mut BoxStream,
    first: &[u8],
) -> Result<(FrameKind, Vec<u8>), StreamError> {
    let mut head = [0; FRAME_HEAD];
    head[..first.len()].copy_from_slice(first);
    let mut filled = first.len();
    while filled < FRAME_HEAD {
        match stream.read(&mut head[filled..]).await? {
            0 if filled == 0 => return Err(StreamError::Closed),
            0 => return Err(DecodeError::Truncated.into()),
            n => filled += n,
        }
    }
    if is_of_consul(&head) {
        return Err(OpenError::Consul.into());
    }
    let (kind, length) = decode_frame_head(&head)?;
    let mut payload = Vec::new();
    let read = stream.take(length as u64).read_to_end(&mut payload).await?;
    if read < length {
        return Err(DecodeError::Truncated.into());
    }
    Ok((kind, payload))
}

/// Accepts streams and serves each on its own task until the future is dropped.
pub(crate) async fn serve(
    mut listener: Box<dyn Listener>,
    requests: mpsc::Sender<Command>,
    shared: Arc<Shared>,
    streams_max: usize,
) {
    let permits = Arc::new(Semaphore::new(streams_max));
    let mut tasks = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
            return;
        };
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(e) => {
                tracing::warn!(target: "serf", "cannot accept a stream: error={e}");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let requests = requests.clone();
        let shared = Arc::clone(&shared);
        tasks.spawn(async move {
            let outcome = timeout(DEADLINE, serve_one(stream, from.ip(), requests, &shared)).await;
            if let Err(e) = outcome.unwrap_or(Err(StreamError::Deadline)) {
                shared.streams_dropped.fetch_add(1, Ordering::Relaxed);
                match &e {
                    StreamError::Decode(error) => shared.report_version(from, error),
                    StreamError::Open(error) => shared.report_rejected(from, *error),
                    _ => {}
                }
                tracing::debug!(target: "serf", "dropped a stream: from={from} error={e}");
            }
            drop(permit);
        });
    }
}

/// Reads a request, has the driver answer it, and sends the response.
async fn serve_one(
    mut stream: BoxStream,
    source: IpAddr,
    requests: mpsc::Sender<Command>,
    shared: &Shared,
) -> Result<(), StreamError> {
    let mut first = [0; 4];
    let mut filled = 0;
    while filled < first.len() {
        match stream.read(&mut first[filled..]).await? {
            0 if filled == 0 => return Err(StreamError::Closed),
            0 => return Err(DecodeError::Truncated.into()),
            n => filled += n,
        }
    }
    let (request, key) = match (&shared.sealer, is_encrypted_stream(&first)) {
        _ if is_of_consul(&first) => return Err(OpenError::Consul.into()),
        (None, true) => return Err(DecodeError::Encrypted.into()),
        (Some(sealer), false) if sealer.requires_encryption() => {
            return Err(OpenError::Plain.into());
        }
        _ if first == PROOF_MAGIC => return accept_proof(stream, source, shared).await,
        (_, false) => (read_frame(&mut stream, &first).await?, None),
        (Some(sealer), true) => {
            let (frame, key) = sealer.accept(&mut stream).await??;
            shared.record_proof(source);
            (decode_frame(&frame)?, Some(key))
        }
    };
    if key.is_none()
        && let Err(refusal) = shared.check_source(source)
    {
        let frame = encode_frame(FrameKind::Refuse, refusal.to_string().as_bytes())?;
        stream.write_all(&frame).await?;
        return Ok(stream.shutdown().await?);
    }

    let (kind, payload) = request;
    let frame = match kind {
        FrameKind::Keyring if key.is_some() => handle_keyring(shared, &payload).await?,
        _ => match response_to(kind, &payload, requests).await? {
            Some(frame) => frame,
            None => return Ok(()),
        },
    };
    match key {
        Some(key) => encryption::answer(&mut stream, &key, &frame).await?,
        None => stream.write_all(&frame).await?,
    }
    stream.shutdown().await?;
    Ok(())
}

/// Verifies the certificate of the agent at `source`, and admits that address.
async fn accept_proof(
    stream: BoxStream,
    source: IpAddr,
    shared: &Shared,
) -> Result<(), StreamError> {
    let Some(certificates) = shared.settings.verified_certificates() else {
        return Err(StreamError::Kind);
    };
    let mut stream = certificates.verify(stream).await?;
    shared.record_proof(source);
    stream.write_u8(1).await?;
    Ok(stream.shutdown().await?)
}

/// Handles an operation on the keyring and encodes the response.
async fn handle_keyring(shared: &Shared, payload: &[u8]) -> Result<Vec<u8>, StreamError> {
    let op: Result<KeyringOp, _> = postcard::from_bytes(payload);
    let op = op.map_err(|_| DecodeError::Invalid("operation on keys"))?;
    let keys = shared.change_keys(&op).await;
    let keys = postcard::to_vec(&keys.map_err(|error| error.to_string()));
    let keys = keys.map_err(|_| DecodeError::TooLong("keyring"))?;
    Ok(encode_frame(FrameKind::Keys, &keys)?)
}

/// Has the driver answer a request. `None` if the driver is shutting down.
async fn response_to(
    kind: FrameKind,
    payload: &[u8],
    requests: mpsc::Sender<Command>,
) -> Result<Option<Vec<u8>>, StreamError> {
    match kind {
        FrameKind::Join | FrameKind::Sync | FrameKind::Fetch | FrameKind::Push => {}
        // Keys are never sent unencrypted.
        FrameKind::Keyring | FrameKind::Accept | FrameKind::Refuse | FrameKind::Keys => {
            return Err(StreamError::Kind);
        }
    }
    let request = Exchange::decode(payload)?;
    let (reply, answer) = oneshot::channel();
    let command = Command::Answer {
        kind,
        request,
        reply,
    };
    if requests.send(command).await.is_err() {
        return Ok(None);
    }
    Ok(match answer.await {
        Ok(Ok(exchange)) => Some(encode_frame(FrameKind::Accept, &exchange.encode())?),
        Ok(Err(refusal)) => {
            let reason = refusal.to_string();
            Some(encode_frame(FrameKind::Refuse, reason.as_bytes())?)
        }
        Err(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_split_into_host_and_port() {
        for (address, host, port) in [
            ("127.0.0.2", "127.0.0.2", 8301),
            ("127.0.0.2:9", "127.0.0.2", 9),
            ("node.example:9", "node.example", 9),
            (" node ", "node", 8301),
            ("::1", "::1", 8301),
            ("[::1]", "::1", 8301),
            ("[::1]:9", "::1", 9),
        ] {
            assert_eq!(
                parse_address(address, 8301).unwrap(),
                (host.to_owned(), port),
                "{address}"
            );
        }
        for address in ["", ":9", "a:b", "a:99999", "[::1", "[::1]x"] {
            assert!(parse_address(address, 8301).is_err(), "{address}");
        }
    }
}
