//! Logs connection failures caused by local resource exhaustion, which would otherwise look like a missing server.

use std::io;

use agent_env::Shortage;
use agent_env::connection_limit::LimitWarning;
use agent_raft::transport;

/// Logs the error of a call if local resource exhaustion caused it, at most once a minute.
pub(super) fn report(error: &transport::Error) {
    static WARNING: LimitWarning = LimitWarning::new();
    let transport::Error::Connect { source, .. } = error else {
        return;
    };
    let remedy = match Shortage::of(source) {
        Some(shortage) => shortage.remedy(),
        None if source.kind() == io::ErrorKind::AddrNotAvailable => {
            "this machine has no free local port (net.ipv4.ip_local_port_range), or no address of that family"
        }
        None => return,
    };
    if WARNING.is_due() {
        tracing::warn!(target: "rpc", "{error}; {remedy}");
    }
}
