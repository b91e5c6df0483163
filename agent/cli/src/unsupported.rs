//! Commands of Consul that are not supported. They fail with the reason instead of "There is no command".

use clap::Args;

use super::Failure;

// Accepts any flags and arguments. This is not a doc comment, because clap would use that as the command's help.
#[derive(Args)]
#[command(allow_external_subcommands = true)]
pub(crate) struct Arguments {
    #[arg(hide = true)]
    _words: Vec<String>,
}

/// The failure of `agent resource`.
pub(super) fn resource() -> Failure {
    let reason = "resource is not supported: Consul's resource API (v2) was experimental and was \
        removed from later versions";
    Failure::Message(reason.to_owned())
}

/// The failure of `agent connect proxy`.
pub(super) fn connect_proxy() -> Failure {
    let reason = "connect proxy is not supported: there is no built-in proxy; run 'agent connect envoy' instead";
    Failure::Message(reason.to_owned())
}

/// The failure of a command that changes a peering.
pub(super) fn peering() -> Failure {
    let reason = "peering is not supported: to connect datacenters, join them over the WAN";
    Failure::Message(reason.to_owned())
}

/// The failure of a command that only Consul Enterprise has.
pub(super) fn enterprise(command: &str) -> Failure {
    Failure::Message(format!("{command} is a feature of Consul Enterprise"))
}
