//! `agent troubleshoot`: traces the path of a request through an Envoy, and reports where it fails.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use jiff::Timestamp;

use super::api::{ApiFlags, IgnoredServerFlags, ServerFlags, flag_or_variable};
use super::help::Example as _;
use super::ignored::{self, Rule};
use super::table::{self, row};
use super::{CommandResult, Failure, Io, Line, escape};
use agent_client::{Client, api};
use agent_envoy::admin::{Envoy, ReadError};
use agent_envoy::troubleshoot::{self, Decision, Outcome, Upstream};
use agent_types::spiffe::ServiceId;

/// Exit code if a check fails.
const BROKEN: u8 = 2;

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Checks the path from an Envoy to one of its upstreams
    #[command(example = "troubleshoot proxy -upstream-envoy-id=db")]
    Proxy(ProxyFlags),
    /// Lists the upstreams of an Envoy
    #[command(example = "troubleshoot upstreams -envoy-admin-endpoint=localhost:19001")]
    Upstreams(UpstreamsFlags),
}

#[derive(Args)]
struct AdminFlags {
    /// HOST:PORT of Envoy's admin interface [environment: ENVOY_ADMIN_ENDPOINT] [default: localhost:19000]
    #[arg(long)]
    envoy_admin_endpoint: Option<String>,
}

/// Lists the upstreams of a running Envoy, for 'agent troubleshoot proxy'. It asks only Envoy, and no agent.
#[derive(Args)]
pub(crate) struct UpstreamsFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// Unused. As in Consul, these flags are accepted so that both commands take the same flags.
    #[command(flatten)]
    _api: ApiFlags,
    #[command(flatten)]
    _server: IgnoredServerFlags,
}

/// Checks the path from a running Envoy to one upstream: listener, route, healthy endpoints, certificate and intention. The
/// intention is read from the agent, which needs service:read on the upstream. The exit code is 2 if a check fails.
#[derive(Args)]
pub(crate) struct ProxyFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// An upstream with a port or socket of its own, as 'agent troubleshoot upstreams' lists it
    /// [environment: UPSTREAM_ENVOY_ID]
    #[arg(long)]
    upstream_envoy_id: Option<String>,
    /// The address that the application dials through a transparent proxy [environment: UPSTREAM_IP]
    #[arg(long)]
    upstream_ip: Option<String>,
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Proxy(flags) => proxy(flags, io).await,
        Command::Upstreams(flags) => upstreams(flags, line, io).await,
    }
}

async fn upstreams(flags: UpstreamsFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(
        line,
        &[Rule::always(
            "-datacenter -http-addr -stale -token -token-file",
            "it queries only Envoy",
        )],
        io,
    )?;

    let envoy = Envoy::read(&flags.admin.endpoint(io)).await?;
    let mut explicit = vec![row(["Envoy ID", "Listens on", "Leads to"])];
    let mut transparent = vec![row(["IPs", "Leads to"])];
    for listener in &envoy.listeners {
        if listener.is_transparent() {
            let chains = listener
                .chains
                .iter()
                .filter(|chain| !chain.ranges.is_empty());
            transparent.extend(chains.map(|chain| {
                row([
                    &chain.ranges.join(", "),
                    &troubleshoot::destinations(&envoy, [chain]),
                ])
            }));
        } else if listener.is_outbound {
            let destinations = troubleshoot::destinations(&envoy, &listener.chains);
            explicit.push(row([&listener.id, &listener.address, &destinations]));
        }
    }

    let sections = [
        ("Explicit upstreams, for -upstream-envoy-id", explicit),
        (
            "Upstreams of the transparent proxy, for -upstream-ip",
            transparent,
        ),
    ];
    for (title, rows) in sections {
        match rows.len() {
            1 => writeln!(io.out, "{title}: none\n")?,
            _ => writeln!(io.out, "{title}:\n{}", table::print(&rows))?,
        }
    }

    let hint = if envoy.is_gateway() {
        "The listeners and services of a gateway come from its config entries."
    } else {
        "An explicit upstream needs LocalBindPort in the registration. The upstreams of a transparent proxy are the services that intentions allow it to reach."
    };
    writeln!(io.out, "{hint}")?;
    Ok(0)
}

async fn proxy(flags: ProxyFlags, io: &mut Io<'_>) -> CommandResult {
    let upstream = flags.upstream(io)?;
    let client = flags.api.client(io)?;
    let envoy = Envoy::read(&flags.admin.endpoint(io)).await?;
    let (mut checks, destinations) = troubleshoot::follow(&envoy, &upstream, Timestamp::now());
    if let Some(source) = &envoy.identity {
        for destination in &destinations {
            let decision = decide(&client, &flags.server, source, destination).await;
            checks.push(troubleshoot::intention(source, destination, decision));
        }
    }

    for check in &checks {
        let outcome = match check.outcome {
            Outcome::Passed => "ok",
            Outcome::Uncertain => "WARNING",
            Outcome::Failed => "FAILED",
        };
        writeln!(
            io.out,
            "{outcome:<7}  {:<11}  {}",
            check.stage,
            escape::line(&check.found)
        )?;
        if !check.remedy.is_empty() {
            writeln!(io.out, "{:22}-> {}", "", escape::line(&check.remedy))?;
        }
    }

    let end = checks.iter().find(|check| check.outcome == Outcome::Failed);
    match end {
        Some(check) => writeln!(io.out, "\nFirst failed check: {}.", check.stage)?,
        None => writeln!(
            io.out,
            "\nThis proxy lets requests through. If they fail, check the sidecars of the upstream with 'agent connect proxy-status', and its application."
        )?,
    }
    Ok(end.map_or(0, |_| BROKEN))
}

impl AdminFlags {
    fn endpoint(&self, io: &Io<'_>) -> String {
        let given = self.envoy_admin_endpoint.as_deref();
        flag_or_variable(given, "ENVOY_ADMIN_ENDPOINT", io)
            .unwrap_or_else(|| "localhost:19000".to_owned())
    }
}

impl ProxyFlags {
    fn upstream(&self, io: &Io<'_>) -> Result<Upstream, Failure> {
        let mut given = (self.upstream_envoy_id.clone(), self.upstream_ip.clone());
        if given == (None, None) {
            let variable = |name: &str| flag_or_variable(None, name, io);
            given = (variable("UPSTREAM_ENVOY_ID"), variable("UPSTREAM_IP"));
        }
        match given {
            (Some(id), None) => Ok(Upstream::Id(id)),
            (None, Some(ip)) => ip.parse::<IpAddr>().map(Upstream::Ip).map_err(|_| {
                Failure::Usage(format!("-upstream-ip: expected an IP address, got {ip:?}"))
            }),
            _ => Err(Failure::Usage(
                "Either -upstream-envoy-id or -upstream-ip is required: 'agent troubleshoot upstreams' lists them".to_owned(),
            )),
        }
    }
}

/// Asks the agent whether intentions allow the connection. Queries the destination's datacenter, unless the flags specify
/// another.
async fn decide(
    client: &Client,
    server: &ServerFlags,
    source: &ServiceId,
    destination: &ServiceId,
) -> Result<Decision, agent_client::Error> {
    let options = server.params();
    let datacenter = match server.datacenter() {
        Some(_) => None,
        None => Some(("dc", Some(destination.datacenter.as_str()))),
    };
    let from = source.service.as_str();
    let to = destination.service.as_str();

    let check = api::intention::check(from, to, &options).params(datacenter);
    if client.send(&check).await?.allowed {
        return Ok(Decision::Allowed);
    }

    let matching = api::intention::matching("destination", to, &options).params(datacenter);
    let matching = client.send(&matching).await?;
    let mut by_precedence = matching.into_values().flatten().flatten();
    let deciding = by_precedence
        .find(|intention| intention.source_name == from || intention.source_name == "*");
    Ok(
        match deciding.map(|intention| intention.permissions.len()) {
            None => Decision::DeniedByDefault,
            Some(0) => Decision::Denied,
            Some(_) => Decision::ByRequest,
        },
    )
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::Message(error.to_string())
    }
}
