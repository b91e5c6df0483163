//! Sends status notifications to the service manager over `NOTIFY_SOCKET`. systemd units with `Type=notify` require them (`man
//! sd_notify`).

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use agent_env::process_group::{NOTIFY_SOCKET, WATCHDOG_PID, WATCHDOG_USEC};

/// The variable with the path of the socket. A name that starts with `@` is in Linux's abstract namespace.
pub(super) const SOCKET: &str = NOTIFY_SOCKET;

/// Send timeout, in case the service manager does not read its socket.
const SEND_TIME_MAX: Duration = Duration::from_secs(1);

/// Maximum interval between watchdog keep-alives. With a short interval, the process survives a pause that lasts nearly as long
/// as the watchdog timeout.
const KEEP_ALIVE_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Notifies the service manager. Does nothing if there is no socket.
#[derive(Debug, Clone, Default)]
pub(super) struct ServiceManager {
    socket: Option<OsString>,
}

/// Sends the keep-alives that the service manager's watchdog expects (`man sd_watchdog_enabled`).
pub(super) struct KeepAlive {
    /// The socket stays open, so that keep-alives can still be sent when file descriptors run out. Otherwise systemd would
    /// restart the agent.
    socket: UnixDatagram,
    address: SocketAddr,
    timeout: Duration,
}

impl KeepAlive {
    /// Interval between keep-alives, short enough to tolerate a few lost messages.
    pub(super) fn interval(&self) -> Duration {
        (self.timeout / 4).min(KEEP_ALIVE_INTERVAL_MAX)
    }

    /// Reports that the agent is live.
    pub(super) fn send(&self) {
        let _ = self.socket.send_to_addr(b"WATCHDOG=1", &self.address);
    }

    /// Reports that the agent is stuck. systemd 243 and later then act without waiting for the timeout.
    pub(super) fn give_up(&self) {
        let _ = self.socket.send_to_addr(b"WATCHDOG=trigger", &self.address);
    }
}

impl ServiceManager {
    /// Creates a notifier for the socket with this name.
    pub(super) fn at(socket: Option<OsString>) -> Self {
        Self {
            socket: socket.filter(|name| !name.is_empty()),
        }
    }

    /// Reports that the agent is serving requests or has finished a reload.
    pub(super) fn ready(&self) {
        self.tell("READY=1");
    }

    /// Reports the start of a reload. With `Type=notify-reload`, systemd compares the timestamp with the time of its SIGHUP.
    pub(super) fn reloading(&self) {
        let now = clock_gettime(ClockId::Monotonic);
        let now_us = now.tv_sec * 1_000_000 + now.tv_nsec / 1_000;
        self.tell(&format!("RELOADING=1\nMONOTONIC_USEC={now_us}"));
    }

    /// Reports that the agent is leaving or stopping.
    pub(super) fn stopping(&self) {
        self.tell("STOPPING=1");
    }

    /// Returns a keep-alive sender if the environment enables the watchdog for this process.
    ///
    /// # Errors
    /// If the process is out of descriptors.
    pub(super) fn keep_alive(
        &self,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> io::Result<Option<KeepAlive>> {
        let is_own = variable(WATCHDOG_PID).is_none_or(|pid| pid.parse() == Ok(std::process::id()));
        let timeout_us = variable(WATCHDOG_USEC).and_then(|text| text.parse().ok());
        let timeout_us = timeout_us.filter(|timeout_us| is_own && *timeout_us > 0);
        // An invalid socket name is ignored here, because `tell` logs it.
        let address = self.socket.as_deref().and_then(|name| address(name).ok());
        let (Some(address), Some(timeout_us)) = (address, timeout_us) else {
            return Ok(None);
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(Some(KeepAlive {
            socket,
            address,
            timeout: Duration::from_micros(timeout_us),
        }))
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

fn address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }
}

fn send(name: &OsStr, message: &str) -> io::Result<()> {
    let address = address(name)?;
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIME_MAX))?;
    socket.send_to_addr(message.as_bytes(), &address)?;
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns the messages queued on a socket.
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
    fn notifications_reach_pathname_and_abstract_sockets() {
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
    fn keep_alive_is_enabled_only_if_the_watchdog_is_for_this_process() {
        let manager = ServiceManager::at(Some("/run/notify".into()));
        let own = std::process::id().to_string();
        for (timeout_us, pid, interval) in [
            (Some("8000000"), Some(own.as_str()), Some(2)),
            (Some("300000000"), None, Some(10)),
            (Some("8000000"), Some("0"), None),
            (Some("0"), None, None),
            (None, Some(own.as_str()), None),
        ] {
            let variable = |name: &str| match name {
                WATCHDOG_USEC => timeout_us.map(str::to_owned),
                _ => pid.map(str::to_owned),
            };
            let found = manager.keep_alive(&variable).expect("a socket");
            let found = found.map(|keep_alive| keep_alive.interval().as_secs());
            assert_eq!(found, interval, "{timeout_us:?} {pid:?}");
        }
    }

    #[test]
    fn notifying_a_missing_service_manager_does_not_fail() {
        ServiceManager::default().ready();
        ServiceManager::at(Some("/no/such/socket".into())).ready();
    }
}
