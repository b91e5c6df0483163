//! Sends log lines to the local syslog daemon, in the format of RFC 3164 without time and host, which the daemon adds.

use std::io::{self, Write as _};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;

use tracing::Level;

/// The socket of the daemon, or of the journal.
pub(super) const SOCKET: &str = "/dev/log";

/// Prefixes a line with its priority and tag. The tag and the severities match Consul's, so that existing filters keep working.
pub(super) fn message(facility: u8, level: Level, line: &str) -> String {
    let severity = match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 5,
        Level::DEBUG => 6,
        Level::TRACE => 7,
    };
    format!(
        "<{}>consul[{}]: {line}",
        facility * 8 + severity,
        std::process::id()
    )
}

/// Sends a message. No connection is kept, so the daemon may restart at any time.
pub(super) fn send(socket: &Path, message: &str) -> io::Result<()> {
    match UnixDatagram::unbound()?.send_to(message.as_bytes(), socket) {
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::PROTOTYPE.raw_os_error()) => {
            UnixStream::connect(socket)?.write_all(message.as_bytes())
        }
        sent => sent.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn messages_reach_daemons_with_either_kind_of_socket() {
        let directory = tempfile::tempdir().unwrap();
        let [datagrams, stream] = ["a", "b"].map(|name| directory.path().join(name));
        let sent = message(16, Level::WARN, "text\n");
        assert_eq!(sent, format!("<132>consul[{}]: text\n", std::process::id()));
        assert!(send(&datagrams, &sent).is_err());

        let daemon = UnixDatagram::bind(&datagrams).unwrap();
        let mut received = [0; 99];
        send(&datagrams, &sent).unwrap();
        let length = daemon.recv(&mut received).unwrap();
        assert_eq!(&received[..length], sent.as_bytes());

        let daemon = UnixListener::bind(&stream).unwrap();
        send(&stream, &sent).unwrap();
        assert_eq!(
            io::read_to_string(daemon.accept().unwrap().0).unwrap(),
            sent
        );
    }
}
