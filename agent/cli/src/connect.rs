//! `agent connect`: the proxies and the certificate authority (CA) of the service mesh.

mod ca;
mod envoy;
mod expose;
pub(super) mod host_port;
mod proxy_config;
mod proxy_status;
mod redirect_traffic;
mod registration;

use clap::ValueEnum;

use super::{CommandResult, Io, command, unsupported};

#[derive(Clone, Copy, ValueEnum)]
enum Command {
    /// Manages the certificate authority (CA)
    Ca,
    /// Runs Envoy as a sidecar or gateway, or prints its bootstrap configuration
    Envoy,
    /// Exposes a service through an ingress gateway
    Expose,
    /// Not supported: Consul's built-in proxy
    #[value(hide = true)]
    Proxy,
    /// Lists the proxies, and whether they have their current configuration
    ProxyStatus,
    /// Applies iptables rules for a transparent proxy
    RedirectTraffic,
}

/// Runs the command.
pub(super) async fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let (command, args) = command::parse("connect", args)?;
    match command {
        Command::Ca => ca::run(args, io).await,
        Command::Envoy => envoy::run(args, io).await,
        Command::Expose => expose::run(args, io).await,
        Command::Proxy => unsupported::run("connect proxy", unsupported::CONNECT_PROXY, args),
        Command::ProxyStatus => proxy_status::run(args, io).await,
        Command::RedirectTraffic => redirect_traffic::run(args, io).await,
    }
}
