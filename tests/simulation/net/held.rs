//! Requests and replies that wait in a socket's buffer, because the receiving process does not read them.

use std::net::{IpAddr, SocketAddr};

use super::Network;

/// The port on which servers take requests.
const SERVER_PORT: u16 = 8300;

/// Whether a connection leads to the server port of another host.
pub(super) fn is_rpc(from: SocketAddr, to: SocketAddr) -> bool {
    from.ip() != to.ip() && to.port() == SERVER_PORT
}

impl Network {
    /// Makes the servers stop reading the existing connections from a host. New connections work.
    pub(crate) fn hold_requests(&self, host: IpAddr) {
        self.hold(host, 1);
    }

    /// Lets the servers read what [`Network::hold_requests`] has held. If the sender has closed the connection since, that news is
    /// lost, because a server drops the requests of a closed connection.
    pub(crate) fn release_held_requests(&self) {
        for connection in self.state().connections.values_mut() {
            let server = &mut connection.ends[1];
            if std::mem::take(&mut server.held) {
                server.ended = false;
                server.wake();
            }
        }
    }

    /// Makes a host stop reading its existing and new connections to servers.
    pub(crate) fn hold_replies(&self, host: IpAddr) {
        self.state().hosts.entry(host).or_default().holds_replies = true;
        self.hold(host, 0);
    }

    /// Ends [`Network::hold_replies`], and resets the connections so that their replies are lost.
    pub(crate) fn drop_held_replies(&self) {
        let mut state = self.state();
        for host in state.hosts.values_mut() {
            host.holds_replies = false;
        }
        for connection in state.connections.values_mut() {
            if std::mem::take(&mut connection.ends[0].held) {
                connection
                    .ends
                    .iter_mut()
                    .for_each(|end| end.reset_and_wake());
            }
        }
    }

    fn hold(&self, host: IpAddr, end: usize) {
        for connection in self.state().connections.values_mut() {
            let [from, to] = connection.ends.each_ref().map(|end| end.addr);
            connection.ends[end].held |= from.ip() == host && is_rpc(from, to);
        }
    }
}
