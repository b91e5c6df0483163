//! The listeners of the API: TCP and Unix sockets.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use futures::future::{BoxFuture, FutureExt as _};
use tokio::net::UnixListener;

use agent_config::HttpAddress;
use agent_env::{BoxStream, Listener, NO_ADDRESS, Net, RetryingListener};

/// The API cannot listen on an address.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address} for HTTP: {source}")]
pub struct BindError {
    /// The address.
    pub address: HttpAddress,
    /// The reason.
    pub source: io::Error,
}

/// Listens on every address.
///
/// # Errors
/// If one address fails. The others are closed again.
pub async fn bind(
    net: &dyn Net,
    addresses: &[HttpAddress],
) -> Result<Vec<Box<dyn Listener>>, BindError> {
    let mut listeners = Vec::with_capacity(addresses.len());
    // Bind 0.0.0.0 last: it also listens on IPv6, unless another address in the list already holds the IPv6 port.
    let mut addresses: Vec<_> = addresses.iter().collect();
    addresses.sort_by_key(|address| match address {
        HttpAddress::Tcp(at) => at.ip() == Ipv4Addr::UNSPECIFIED,
        HttpAddress::Unix(_) => false,
    });
    for address in addresses {
        let listener = match address {
            HttpAddress::Tcp(at) => net.listen(*at).await,
            HttpAddress::Unix(path) => {
                let socket = UnixSocket::bind(path).map(RetryingListener::new);
                socket.map(|socket| Box::new(socket) as Box<dyn Listener>)
            }
        };
        listeners.push(listener.map_err(|source| BindError {
            address: address.clone(),
            source,
        })?);
    }
    Ok(listeners)
}

/// A listening Unix socket. Its file is removed when it is dropped.
pub struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl UnixSocket {
    /// Listens on `path`. Replaces the socket of a process that no longer runs.
    ///
    /// # Errors
    /// If the directory does not allow creating the socket, if the path exists and is not a socket, or if another process is
    /// listening on it.
    pub fn bind(path: &Path) -> io::Result<Self> {
        use std::os::unix::fs::FileTypeExt as _;
        match std::fs::symlink_metadata(path) {
            Ok(found) if !found.file_type().is_socket() => {
                return Err(io::Error::from(io::ErrorKind::AlreadyExists));
            }
            Ok(_) if std::os::unix::net::UnixStream::connect(path).is_ok() => {
                return Err(io::Error::from(io::ErrorKind::AddrInUse));
            }
            Ok(_) => std::fs::remove_file(path)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(Self {
            listener: UnixListener::bind(path)?,
            path: path.to_owned(),
        })
    }
}

impl Listener for UnixSocket {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move {
            let (stream, _) = self.listener.accept().await?;
            Ok((Box::new(stream) as BoxStream, NO_ADDRESS))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(NO_ADDRESS)
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        // Ignore errors: a leftover file is replaced at the next start.
        let _ = std::fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bind_error_names_the_address_in_use() {
        use agent_env::RealNet;
        let any = [HttpAddress::Tcp(SocketAddr::from(([127, 0, 0, 1], 0)))];
        let listeners = bind(&RealNet, &any).await.unwrap();
        let taken = listeners[0].local_addr().unwrap();
        let error = bind(&RealNet, &[HttpAddress::Tcp(taken)]).await;
        let text = error.map(drop).unwrap_err().to_string();
        let expected = format!("cannot listen on {taken} for HTTP: Address already in use");
        assert!(text.starts_with(&expected), "{text}");
    }

    #[tokio::test]
    async fn unix_socket_replaces_only_a_stale_socket_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("agent.sock");
        let kind = |result: io::Result<UnixSocket>| result.map(drop).unwrap_err().kind();
        // Leave the socket file behind, as a crash would.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        let first = UnixSocket::bind(&path).unwrap();
        assert_eq!(kind(UnixSocket::bind(&path)), io::ErrorKind::AddrInUse);
        drop(first);
        assert!(!path.exists());
        std::fs::write(&path, "precious").unwrap();
        assert_eq!(kind(UnixSocket::bind(&path)), io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read(&path).unwrap(), b"precious");
    }
}
