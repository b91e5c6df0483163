//! Commands of Consul that are not supported. They fail with the reason instead of "There is no command".

use super::{CommandResult, Failure};

/// Reason why `agent resource` is not supported.
pub(super) const RESOURCE: &str = "resource is not supported: Consul's resource API (v2) was experimental and was \
    removed from later versions";

/// Reason why `agent connect proxy` is not supported.
pub(super) const CONNECT_PROXY: &str =
    "connect proxy is not supported: there is no built-in proxy; run 'agent connect envoy' instead";

/// Fails with the reason, or prints it when the help was asked for.
pub(super) fn run(command: &str, reason: &str, args: &[String]) -> CommandResult {
    match args.iter().any(|arg| super::is_help(arg)) {
        true => Err(Failure::Help(format!(
            "Usage: agent {command}\n\n{reason}\n"
        ))),
        false => Err(Failure::Message(reason.to_owned())),
    }
}
