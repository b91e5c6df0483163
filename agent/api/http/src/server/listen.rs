//! The listeners of the API: TCP and Unix sockets.

use std::fs::Permissions;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use futures::future::{BoxFuture, FutureExt as _};
use tokio::net::UnixListener;

use agent_config::{HttpAddress, UnixSockets};
use agent_env::{BoxStream, Listener, NO_ADDRESS, Net, RetryingListener};

/// Maximum number of connections that wait to be accepted. The kernel may lower it.
const BACKLOG: u32 = 4096;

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
    sockets: &UnixSockets,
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
                let socket = UnixSocket::bind(path, sockets).map(RetryingListener::new);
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
    /// If the directory does not allow creating the socket, if the path exists and is not a socket, if another process is
    /// listening on it, or if the socket's owner cannot be set.
    pub fn bind(path: &Path, sockets: &UnixSockets) -> io::Result<Self> {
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

        // Listen last, so that nobody connects while the mode still follows the umask.
        let socket = tokio::net::UnixSocket::new_stream()?;
        socket.bind(path)?;
        std::fs::set_permissions(path, Permissions::from_mode(sockets.mode))?;
        set_owner(path, sockets)?;
        Ok(Self {
            listener: socket.listen(BACKLOG)?,
            path: path.to_owned(),
        })
    }
}

fn set_owner(path: &Path, sockets: &UnixSockets) -> io::Result<()> {
    let user = sockets.user.as_deref();
    let user = user.map(|name| id_of(name, "/etc/passwd")).transpose()?;
    let group = sockets.group.as_deref();
    let group = group.map(|name| id_of(name, "/etc/group")).transpose()?;
    if user.is_none() && group.is_none() {
        return Ok(());
    }
    chown(path, user, group).map_err(|error| {
        io::Error::other(format!(
            "cannot give the socket to the user and group in unix_sockets: {error}"
        ))
    })
}

/// The ID of a user or a group. `file` lists names and IDs in its first and third columns.
fn id_of(name: &str, file: &str) -> io::Result<u32> {
    if let Ok(id) = name.parse() {
        return Ok(id);
    }
    let lines = std::fs::read_to_string(file).unwrap_or_default();
    let mut rows = lines.lines().map(|line| line.split(':'));
    let id = rows.find_map(|mut row| match row.next() {
        Some(first) if first == name => row.nth(1)?.parse().ok(),
        _ => None,
    });
    id.ok_or_else(|| {
        io::Error::other(format!(
            "unix_sockets: {name:?} is not in {file}: correct the name, or use the numeric ID"
        ))
    })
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
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    const PRIVATE: UnixSockets = UnixSockets {
        user: None,
        group: None,
        mode: 0o600,
    };

    #[tokio::test]
    async fn unix_socket_gets_the_configured_mode_and_owner() {
        let folder = tempfile::tempdir().unwrap();
        let own = folder.path().metadata().unwrap();
        let path = folder.path().join("agent.sock");
        let mut sockets = UnixSockets {
            user: Some(own.uid().to_string()),
            group: Some(own.gid().to_string()),
            mode: 0o662,
        };
        let socket = UnixSocket::bind(&path, &sockets).unwrap();
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o662);
        drop(socket);

        sockets.user = Some("no-such-user".into());
        let error = UnixSocket::bind(&path, &sockets).map(drop).unwrap_err();
        assert!(error.to_string().contains("unix_sockets"), "{error}");
    }

    #[test]
    fn names_of_users_and_groups_are_looked_up() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "webmaster:x:7:7::/:\nweb:x:33:34::/:\n").unwrap();
        assert_eq!(id_of("web", file.path().to_str().unwrap()).unwrap(), 33);
    }

    #[tokio::test]
    async fn bind_error_names_the_address_in_use() {
        use agent_env::RealNet;
        let any = [HttpAddress::Tcp(SocketAddr::from(([127, 0, 0, 1], 0)))];
        let listeners = bind(&RealNet, &any, &PRIVATE).await.unwrap();
        let taken = listeners[0].local_addr().unwrap();
        let error = bind(&RealNet, &[HttpAddress::Tcp(taken)], &PRIVATE).await;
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
        let first = UnixSocket::bind(&path, &PRIVATE).unwrap();
        assert_eq!(
            kind(UnixSocket::bind(&path, &PRIVATE)),
            io::ErrorKind::AddrInUse
        );
        drop(first);
        assert!(!path.exists());
        std::fs::write(&path, "precious").unwrap();
        assert_eq!(
            kind(UnixSocket::bind(&path, &PRIVATE)),
            io::ErrorKind::AlreadyExists
        );
        assert_eq!(std::fs::read(&path).unwrap(), b"precious");
    }
}
