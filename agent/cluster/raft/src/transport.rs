//! Server RPC on one TCP port: connection purposes, frames, and multiplexed calls.
//!
//! A connection starts with five bytes: the protocol, its version and a [`Purpose`]. After that both sides exchange
//! frames, each a little-endian `u32` length and that many bytes. Each purpose has its own connections, so that a
//! snapshot or a large append never delays a vote or a client's request.

#[cfg(test)]
pub(crate) mod fake_net;
mod frame;
mod handshake;
mod mux;
mod pool;
mod reconnects;
mod versions;

pub use frame::{MAX_FRAME, put_frame, put_frame_start, read_frame, write_frame};
pub use handshake::{Negotiated, accept, open, refuse_stranger};
pub use mux::{Caller, Handler, IncomingCall, REPLACED_TIME_MAX, serve};
pub use pool::Pool;
pub(crate) use reconnects::Reconnects;
pub use versions::{CURRENT, VersionRange, Versions};

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Time limit for a peer to send the purpose of its connection, and to finish a frame.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Client requests and requests between servers, multiplexed.
    Call = 1,
    /// Votes, pre-votes and leadership transfers, multiplexed.
    Raft = 2,
    /// A leader's appends: requests and responses in order.
    Append = 3,
    /// One snapshot: a header, chunks, one response.
    Snapshot = 4,
    /// Certificate requests of clients that have no certificate yet.
    Certify = 5,
    /// One greeting of a server, and its answer.
    Greeting = 6,
}

impl TryFrom<u8> for Purpose {
    type Error = Error;

    fn try_from(byte: u8) -> Result<Self, Error> {
        match byte {
            1 => Ok(Purpose::Call),
            2 => Ok(Purpose::Raft),
            3 => Ok(Purpose::Append),
            4 => Ok(Purpose::Snapshot),
            5 => Ok(Purpose::Certify),
            6 => Ok(Purpose::Greeting),
            other => Err(Error::Protocol(format!("unknown purpose {other}"))),
        }
    }
}

/// Error of a call. A refusal by the other side is a response, not an error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection could not be opened. The request was not sent.
    #[error("cannot connect to {address}: {source}")]
    Connect {
        /// Address of the server.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The connection broke after the request may have been sent. The outcome is unknown.
    #[error("connection lost: {0}")]
    Lost(#[source] io::Error),
    /// No response in time. The outcome is unknown.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// Too many calls to this server are already pending. This call was not sent.
    #[error("too many concurrent calls to {0}")]
    Busy(SocketAddr),
    /// The two sides have no protocol version in common. Nothing was sent.
    #[error(
        "the peer speaks protocol version {found}, this node speaks {own}: run the same version everywhere"
    )]
    Version {
        /// Versions of the other side.
        found: VersionRange,
        /// Versions of this node.
        own: VersionRange,
    },
    /// The other side sent a message in the format of another version.
    #[error("{0}: run the same version everywhere")]
    Foreign(String),
    /// The other side sent something that is not part of this protocol.
    #[error("protocol violation: {0}")]
    Protocol(String),
}

impl Error {
    /// Whether the request was certainly not sent, so that another server can be tried without executing it twice.
    pub fn never_sent(&self) -> bool {
        matches!(
            self,
            Error::Connect { .. } | Error::Busy(_) | Error::Version { .. }
        )
    }

    /// Whether the other side has neither responded nor closed the connection in time.
    pub fn is_timeout(&self) -> bool {
        match self {
            Error::Connect { source, .. } => source.kind() == io::ErrorKind::TimedOut,
            other => matches!(other, Error::Timeout(_)),
        }
    }

    /// Whether the server at the address belongs to another cluster.
    pub fn is_other_cluster(&self) -> bool {
        let Error::Connect { source, .. } = self else {
            return false;
        };
        let cause = source.get_ref();
        cause.is_some_and(|cause| cause.is::<handshake::OtherCluster>())
    }

    /// Whether the other side uses another protocol version.
    pub fn is_other_version(&self) -> bool {
        matches!(self, Error::Version { .. } | Error::Foreign(_))
    }
}
