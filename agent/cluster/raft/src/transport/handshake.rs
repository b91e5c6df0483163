//! The start of a connection: five bytes that name the protocol, its version and the purpose of the connection.
//!
//! A server that does not speak the version closes the connection. Otherwise it sends the version and the id
//! of its cluster before anything else. So nothing has been sent yet when a version is refused, or when the
//! address now belongs to a server of another cluster (safety rule 10).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use uuid::Uuid;

use super::{Error, Purpose, VersionRange, Versions};
use agent_env::{BoxStream, Net};
use agent_types::access::STRANGER_REMEDY;

/// First bytes of every connection, before the version.
const MAGIC: [u8; 3] = *b"ccr";

/// Sent instead of the version to an unauthenticated agent at a public address. No cluster ID follows, so an agent that does not
/// know this byte sees a closed connection.
const STRANGER: u8 = 0;

/// An open connection, and the version that both sides speak on it.
pub struct Negotiated {
    /// The connection. The next bytes are the first frame.
    pub stream: BoxStream,
    /// The negotiated protocol version. Every message on this connection must use a format of this version.
    pub version: u8,
}

/// Connects to `address` within `timeout`, with the highest version that the server speaks.
///
/// # Errors
/// After an error, only the preamble may have been sent.
pub async fn open(
    net: &dyn Net,
    address: SocketAddr,
    purpose: Purpose,
    versions: &Versions,
    timeout: Duration,
) -> Result<Negotiated, Error> {
    let own = versions.own();
    let candidates = versions.candidates(address)?;
    let connect = async {
        for version in candidates {
            let mut stream = net.connect(address).await?;
            let [a, b, c] = MAGIC;
            let preamble = [a, b, c, version, purpose as u8];
            stream.write_all(&preamble).await?;
            stream.flush().await?;
            match read_confirmation(&mut stream).await? {
                None => continue,
                Some(STRANGER) => {
                    versions.report_refusal(address);
                    let why = format!(
                        "the server refuses unauthenticated agents at public addresses: {STRANGER_REMEDY}"
                    );
                    return Err(io::Error::other(why));
                }
                Some(_) => {}
            }
            let cluster = Uuid::from_u128(stream.read_u128().await?);
            // Raft connections need no check here: Raft messages name their cluster, and the receiver reports a mismatch.
            if matches!(purpose, Purpose::Call | Purpose::Certify) {
                check_cluster(cluster, versions.expected_cluster(address))?;
            }
            return io::Result::Ok(Negotiated { stream, version });
        }
        Err(io::Error::new(
            io::ErrorKind::ConnectionReset,
            format!("the server closed the connection, and may not speak protocol version {own}"),
        ))
    };
    tokio::time::timeout(timeout, connect)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|source| Error::Connect { address, source })
}

/// Waits until the server confirms the version of a connection. `None` if it closes the connection instead.
async fn read_confirmation(stream: &mut BoxStream) -> io::Result<Option<u8>> {
    match stream.read_u8().await {
        Ok(byte) => Ok(Some(byte)),
        Err(error) => match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => Ok(None),
            _ => Err(error),
        },
    }
}

/// The reason for closing a connection to a server of another cluster.
#[derive(Debug, thiserror::Error)]
#[error("the server at this address belongs to cluster {found}, not to {expected}")]
pub(super) struct OtherCluster {
    found: Uuid,
    expected: Uuid,
}

/// Checks the cluster ID that a server reports. The ID is nil while the server belongs to no cluster.
fn check_cluster(found: Uuid, expected: Option<Uuid>) -> io::Result<()> {
    match expected {
        Some(expected) if !found.is_nil() && found != expected => {
            Err(io::Error::other(OtherCluster { found, expected }))
        }
        _ => Ok(()),
    }
}

/// Reads the start of an accepted connection, and answers with its version and this server's `cluster`. Has no timeout;
/// callers must set one.
///
/// # Errors
/// [`Error::Version`] for a version that is not among `own`. The connection must be closed after any error.
pub async fn accept(
    mut stream: BoxStream,
    own: VersionRange,
    cluster: Option<Uuid>,
) -> Result<(Negotiated, Purpose), Error> {
    let (version, purpose) = read_preamble(&mut stream).await?;
    if !own.contains(version) {
        let found = VersionRange::only(version);
        return Err(Error::Version { found, own });
    }
    let purpose = Purpose::try_from(purpose)?;
    let answer = [&[version][..], cluster.unwrap_or_default().as_bytes()].concat();
    stream.write_all(&answer).await.map_err(Error::Lost)?;
    stream.flush().await.map_err(Error::Lost)?;
    Ok((Negotiated { stream, version }, purpose))
}

/// Reads the start of an accepted connection, and tells the agent that its public address is refused. Has no timeout.
///
/// # Errors
/// The other side is not an agent, or has closed the connection.
pub async fn refuse_stranger(mut stream: BoxStream) -> Result<(), Error> {
    read_preamble(&mut stream).await?;
    stream.write_u8(STRANGER).await.map_err(Error::Lost)?;
    stream.flush().await.map_err(Error::Lost)
}

/// Reads the version and the purpose of a connection.
async fn read_preamble(stream: &mut BoxStream) -> Result<(u8, u8), Error> {
    let mut preamble = [0; 5];
    let read = stream.read_exact(&mut preamble).await;
    read.map_err(|e| Error::Protocol(format!("no preamble: {e}")))?;
    let [magic @ .., version, purpose] = preamble;
    if magic != MAGIC {
        return Err(Error::Protocol(format!("unknown preamble {preamble:?}")));
    }
    Ok((version, purpose))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::transport::CURRENT;
    use crate::transport::fake_net::{CLUSTER, FakeNet, Server};

    const SERVER: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    /// Connects to a server that speaks `theirs`. Returns the version, and the number of attempts.
    async fn connect(
        own: VersionRange,
        announced: Option<VersionRange>,
        theirs: VersionRange,
    ) -> (Result<u8, Error>, usize) {
        let net = Arc::new(FakeNet::new(Server::Speaking(theirs), Duration::ZERO));
        let versions = Versions::new(own);
        versions.set_lookup(move |_| announced);
        let opened = open(&*net, SERVER, Purpose::Call, &versions, Duration::MAX).await;
        (opened.map(|opened| opened.version), net.attempts())
    }

    #[tokio::test]
    async fn connections_have_the_highest_version_that_both_sides_speak() {
        let range = VersionRange::new;
        for (own, theirs, expected) in [
            (range(2, 2), range(2, 2), 2),
            (range(2, 3), range(2, 2), 2),
            (range(2, 2), range(2, 3), 2),
            (range(2, 3), range(2, 3), 3),
            (range(2, 3), range(3, 4), 3),
            (range(2, 5), range(2, 3), 3),
        ] {
            let (version, attempts) = connect(own, Some(theirs), theirs).await;
            assert_eq!(
                (version.unwrap(), attempts),
                (expected, 1),
                "{own} {theirs}"
            );
            // The same with a server that gossip does not know yet.
            let (version, _) = connect(own, None, theirs).await;
            assert_eq!(version.unwrap(), expected, "{own} {theirs}");
        }
    }

    #[tokio::test]
    async fn nothing_is_sent_to_a_server_of_another_cluster() {
        let net = FakeNet::new(Server::Speaking(CURRENT), Duration::ZERO);
        for (expected, is_refused) in [(CLUSTER, false), (Uuid::max(), true)] {
            let versions = Versions::default();
            versions.set_cluster_lookup(move |_| Some(expected));
            let opened = open(&net, SERVER, Purpose::Call, &versions, Duration::MAX).await;
            assert_eq!(opened.is_err_and(|error| error.never_sent()), is_refused);
        }
    }

    #[tokio::test]
    async fn connection_falls_back_to_a_lower_version_after_the_server_is_downgraded() {
        let range = VersionRange::new;
        let (version, attempts) = connect(range(2, 3), Some(range(2, 3)), range(2, 2)).await;
        assert_eq!((version.unwrap(), attempts), (2, 2));
    }

    #[tokio::test]
    async fn nothing_is_sent_to_a_server_without_a_common_version() {
        let range = VersionRange::new;
        for (own, theirs) in [(range(3, 3), range(2, 2)), (range(3, 4), range(5, 6))] {
            let (refused, attempts) = connect(own, Some(theirs), theirs).await;
            let error = refused.unwrap_err();
            assert!(error.never_sent() && error.is_other_version(), "{error}");
            assert_eq!(attempts, 0);
            let (refused, _) = connect(own, None, theirs).await;
            let error = refused.unwrap_err();
            assert!(error.never_sent(), "{error}");
            let named = format!("protocol version {own}");
            assert!(error.to_string().contains(&named), "{error}");
        }
    }
}
