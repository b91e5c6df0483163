//! Tells the service manager how the agent is doing, over the socket that `NOTIFY_SOCKET` names: systemd units with
//! `Type=notify` need this (`man sd_notify`).

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::process_group::NOTIFY_SOCKET;

/// The variable with the path of the socket. A name that starts with `@` is in Linux's abstract namespace.
pub(super) const SOCKET: &str = NOTIFY_SOCKET;

/// Longest wait for a service manager that does not read its messages.
const SEND_TIME_MAX: Duration = Duration::from_secs(1);

/// The service manager. Without a socket, nobody is told anything.
#[derive(Debug, Clone, Default)]
pub(super) struct ServiceManager {
    socket: Option<OsString>,
}

impl ServiceManager {
    /// The service manager that reads the socket with this name.
    pub(super) fn at(socket: Option<OsString>) -> Self {
        Self {
            socket: socket.filter(|name| !name.is_empty()),
        }
    }

    /// The agent serves requests, or has finished a reload.
    pub(super) fn ready(&self) {
        self.tell("READY=1");
    }

    /// A reload begins. `Type=notify-reload` compares the time with that of its SIGHUP.
    pub(super) fn reloading(&self) {
        let now = clock_gettime(ClockId::Monotonic);
        let now_us = now.tv_sec * 1_000_000 + now.tv_nsec / 1_000;
        self.tell(&format!("RELOADING=1\nMONOTONIC_USEC={now_us}"));
    }

    /// The agent leaves or stops.
    pub(super) fn stopping(&self) {
        self.tell("STOPPING=1");
    }

    fn tell(&self, message: &str) {
        let Some(socket) = &self.socket else {
            return;
        };
        if let Err(error) = send(socket, message) {
            let state = message.lines().next().unwrap_or_default();
            tracing::warn!(
                target: "agent",
                "Cannot send {state} to the service manager, which may restart this agent: {SOCKET}={}: {error}",
                socket.display()
            );
        }
    }
}

fn send(name: &OsStr, message: &str) -> io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIME_MAX))?;
    socket.send_to_addr(message.as_bytes(), &address)?;
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The messages that wait in a socket.
    pub(in super::super) fn received(socket: &UnixDatagram) -> Vec<String> {
        socket.set_nonblocking(true).expect("a socket");
        let mut buffer = [0; 256];
        std::iter::from_fn(|| {
            socket
                .recv(&mut buffer)
                .ok()
                .map(|size| buffer[..size].to_vec())
        })
        .map(|message| String::from_utf8(message).expect("text"))
        .collect()
    }

    #[test]
    fn messages_reach_sockets_with_a_path_and_abstract_ones() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("notify");
        let name = format!("agent-test-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).expect("a name");
        for (socket, name) in [
            (UnixDatagram::bind(&path), path.clone().into_os_string()),
            (UnixDatagram::bind_addr(&address), format!("@{name}").into()),
        ] {
            let socket = socket.expect("a free name");
            let manager = ServiceManager::at(Some(name));
            manager.ready();
            manager.reloading();
            manager.stopping();
            let messages = received(&socket);
            assert_eq!(messages.len(), 3, "{messages:?}");
            assert_eq!(
                (&messages[0][..], &messages[2][..]),
                ("READY=1", "STOPPING=1")
            );
            let time = messages[1].strip_prefix("RELOADING=1\nMONOTONIC_USEC=");
            assert!(
                time.is_some_and(|time| time.parse::<u64>().is_ok()),
                "{messages:?}"
            );
        }
    }

    #[test]
    fn missing_service_manager_is_no_error() {
        ServiceManager::default().ready();
        ServiceManager::at(Some("/no/such/socket".into())).ready();
    }
}
