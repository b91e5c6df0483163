//! A network for tests of connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use tokio::io::{AsyncReadExt as _, DuplexStream};
use uuid::Uuid;

use super::{CURRENT, VersionRange, accept, read_frame, write_frame};
use crate::network::answer;
use crate::wire::Admission;
use agent_env::{BoxStream, Datagrams, Listener, Net};

/// The cluster of the server.
pub(crate) const CLUSTER: Uuid = Uuid::from_u128(1);

/// How the fake server treats connections.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Server {
    /// Accepts connections, and never responds to a call.
    Silent,
    /// Does not listen.
    Down,
    /// Closes connections after the preamble, like a server that refuses the caller's certificate.
    Refusing,
    /// Admits the leader to a connection for appends, and never responds to an append.
    Admitting,
    /// Accepts connections of these versions, and closes others.
    Speaking(VersionRange),
}

/// A network with one server, to which connecting takes `connect_time`.
pub(crate) struct FakeNet {
    connect_time: Duration,
    server: Server,
    attempts: AtomicUsize,
}

impl FakeNet {
    pub(crate) fn new(server: Server, connect_time: Duration) -> Self {
        Self {
            connect_time,
            server,
            attempts: AtomicUsize::new(0),
        }
    }

    /// Number of attempts to connect so far.
    pub(crate) fn attempts(&self) -> usize {
        self.attempts.load(Ordering::Relaxed)
    }
}

async fn confirm(caller: DuplexStream) -> io::Result<BoxStream> {
    let accepted = accept(Box::new(caller), CURRENT, Some(CLUSTER)).await;
    Ok(accepted.map_err(io::Error::other)?.0.stream)
}

async fn ignore(caller: DuplexStream) -> io::Result<usize> {
    confirm(caller).await?.read_to_end(&mut Vec::new()).await
}

async fn admit(leader: DuplexStream) -> io::Result<()> {
    let mut leader = confirm(leader).await?;
    read_frame(&mut leader).await?;
    let admitted = answer(&Admission::Admitted(()));
    write_frame(&mut leader, &[&admitted]).await?;
    leader.read_to_end(&mut Vec::new()).await?;
    Ok(())
}

impl Net for FakeNet {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        unreachable!("not used in these tests")
    }

    fn connect(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async {
            self.attempts.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(self.connect_time).await;
            let (near, mut far) = tokio::io::duplex(1024);
            match self.server {
                Server::Silent => {
                    agent_env::spawn(ignore(far));
                }
                Server::Down => return Err(io::ErrorKind::ConnectionRefused.into()),
                Server::Refusing => {
                    agent_env::spawn(async move { far.read_exact(&mut [0; 5]).await });
                }
                Server::Admitting => {
                    agent_env::spawn(admit(far));
                }
                Server::Speaking(versions) => {
                    agent_env::spawn(accept(Box::new(far), versions, Some(CLUSTER)));
                }
            }
            Ok(Box::new(near) as BoxStream)
        }
        .boxed()
    }

    fn bind_udp(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        unreachable!("not used in these tests")
    }

    fn resolve<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        unreachable!("not used in these tests")
    }
}
