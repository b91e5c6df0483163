//! `agent connect`: the proxies and the certificate authority (CA) of the service mesh.

mod ca;
mod envoy;
mod expose;
mod proxy_status;
mod redirect_traffic;
mod registration;

use clap::Subcommand;

use super::help::Example as _;
use super::{CommandResult, Io, Line, unsupported};

#[derive(Subcommand)]
#[command(defer = true)]
#[expect(clippy::large_enum_variant, reason = "a process has one command")]
pub(crate) enum Command {
    /// Manages the certificate authority (CA)
    #[command(subcommand, example = "connect ca get-config")]
    Ca(ca::Command),
    /// Runs Envoy as a sidecar or gateway, or prints its bootstrap configuration
    #[command(example = "connect envoy -sidecar-for=web")]
    #[command(example = "connect envoy -sidecar-for=web -- --log-level debug")]
    #[command(example = "connect envoy -gateway=ingress -register -address=10.0.0.1:8443")]
    Envoy(envoy::Flags),
    /// Exposes a service through an ingress gateway
    #[command(example = "connect expose -service=web -ingress-gateway=ingress-gateway -port=8080")]
    Expose(expose::Flags),
    /// Not supported: Consul's built-in proxy; use 'connect envoy' instead
    #[command(hide = true)]
    Proxy(unsupported::Arguments),
    /// Lists the proxies, and whether they have their current configuration
    #[command(example = "connect proxy-status -service=web")]
    ProxyStatus(proxy_status::Flags),
    /// Applies iptables rules for a transparent proxy
    #[command(example = "connect redirect-traffic -proxy-uid=1234 -proxy-id=web-sidecar-proxy")]
    RedirectTraffic(redirect_traffic::Flags),
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Ca(command) => ca::run(command, line, io).await,
        Command::Envoy(flags) => envoy::run(flags, line, io).await,
        Command::Expose(flags) => expose::run(flags, io).await,
        Command::Proxy(_) => Err(unsupported::connect_proxy()),
        Command::ProxyStatus(flags) => proxy_status::run(flags, io).await,
        Command::RedirectTraffic(flags) => redirect_traffic::run(flags, io).await,
    }
}
