//! `agent connect proxy-status`: each proxy of the datacenter, and whether it has its current configuration.

use std::fmt::Write as _;

use clap::Args;
use jiff::Timestamp;

use crate::api::ApiFlags;
use crate::help::CONNECTION;
use crate::status::Format;
use crate::table::{self, row};
use crate::{CommandResult, Failure, Io, escape};
use agent_client::api;
use agent_rpc::{ProxyState, ProxyStatus};

/// Lists the proxies and gateways of a datacenter, those with problems first. For each it shows the agent that serves it, its
/// Envoy version, whether its configuration is current, and if not, why. Shows only those for which the token has service:read
/// and node:read.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    /// Show only the sidecars of this service, or the gateways with this name
    #[arg(long)]
    service: Option<String>,
    /// Show only the proxies on this node
    #[arg(long)]
    node: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let params = flags.datacenter.as_deref().map(|name| ("dc", Some(name)));
    let request = api::connect::proxy_status().params(params);
    let proxies = client.send(&request).await;
    let mut proxies: Vec<ProxyStatus> =
        proxies.map_err(Failure::because("Error querying the status of proxies"))?;
    let matches = |wanted: &Option<String>, name: &str| {
        (wanted.as_ref()).is_none_or(|wanted| wanted.eq_ignore_ascii_case(name))
    };
    proxies.retain(|proxy| {
        matches(&flags.service, &proxy.service) && matches(&flags.node, &proxy.node)
    });
    proxies.sort_by_key(|proxy| (proxy.state, !proxy.lacks_permission()));
    match flags.format {
        Format::Json => writeln!(io.out, "{:#}", serde_json::json!(proxies))?,
        Format::Pretty if proxies.is_empty() => writeln!(
            io.out,
            "No proxies found. With ACLs, the token needs service:read on them, and node:read on their nodes."
        )?,
        Format::Pretty => io
            .out
            .write_all(print(&proxies, Timestamp::now()).as_bytes())?,
    }
    Ok(0)
}

/// Formats the status table. `proxies` must be sorted by state.
fn print(proxies: &[ProxyStatus], now: Timestamp) -> String {
    let mut rows = vec![row([
        "Proxy",
        "Node",
        "Service",
        "State",
        "Since",
        "Agent",
        "Envoy",
        "Cert expires",
    ])];
    let time = |time: Option<Timestamp>| time.map(|time| relative(time, now)).unwrap_or_default();
    let mut counts: Vec<(String, usize)> = Vec::new();
    let mut notes = String::new();
    for proxy in proxies {
        let state = match proxy.state {
            ProxyState::InSync if proxy.lacks_permission() => "lacks a permission".to_owned(),
            state => state.to_string(),
        };
        match counts.last_mut() {
            Some((last, count)) if *last == state => *count += 1,
            _ => counts.push((state.clone(), 1)),
        }

        let cells = [
            &proxy.id,
            &proxy.node,
            &proxy.service,
            &state,
            &time(proxy.since),
            &proxy.agent,
            &proxy.envoy_version,
            &time(proxy.certificate_expires_at),
        ];
        rows.push(row(
            cells.map(|cell| if cell.is_empty() { "-" } else { cell })
        ));

        let rejection = proxy.last_rejection.as_ref().map(|rejection| {
            format!(
                "rejected {} {}: {}",
                rejection.resource,
                relative(rejection.at, now),
                rejection.message
            )
        });
        let reason = Some(&proxy.reason).filter(|text| !text.is_empty());
        let lines = reason
            .into_iter()
            .chain(&proxy.missing_permissions)
            .chain(&rejection);
        // Writing to a string cannot fail.
        for (at, line) in lines.enumerate() {
            if at == 0 {
                let _ = writeln!(
                    notes,
                    "\n{} on {}:",
                    escape::line(&proxy.id),
                    escape::line(&proxy.node)
                );
            }
            let _ = writeln!(notes, "  {}", escape::line(line));
        }
    }

    let counts = counts
        .iter()
        .map(|(state, count)| format!("{count} {state}"));
    let counts = counts.collect::<Vec<_>>().join(", ");
    format!("{}{notes}\nTotal: {counts}\n", table::print(&rows))
}

/// Formats a time relative to `now`, such as `5m ago` or `in 2d`.
fn relative(time: Timestamp, now: Timestamp) -> String {
    let seconds = time.as_second() - now.as_second();
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let unit = units
        .into_iter()
        .find(|(length, _)| seconds.abs() >= 2 * length);
    let (length, unit) = unit.unwrap_or((1, 's'));
    let amount = seconds.abs() / length;
    if seconds > 0 {
        format!("in {amount}{unit}")
    } else {
        format!("{amount}{unit} ago")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_rpc::ProxyRejection;

    #[test]
    fn reasons_for_a_proxy_status_are_escaped_and_printed_below_the_table() {
        let at = |seconds: i64| Timestamp::from_second(1_000_000 + seconds).unwrap();
        let waiting = ProxyStatus {
            id: "edge".into(),
            node: "n1".into(),
            service: "edge".into(),
            state: ProxyState::NeverConnected,
            ..ProxyStatus::default()
        };
        let rejecting = ProxyStatus {
            state: ProxyState::Rejecting,
            since: Some(at(-600)),
            agent: "s1".into(),
            envoy_version: "1.40.2".into(),
            certificate_expires_at: Some(at(200_000)),
            last_rejection: Some(ProxyRejection {
                at: at(-5),
                resource: "the Listener".into(),
                message: "in\u{1b}[2J use".into(),
            }),
            ..waiting.clone()
        };
        let wanted = r"Proxy  Node  Service  State            Since    Agent  Envoy   Cert expires
edge   n1    edge     rejecting        10m ago  s1     1.40.2  in 2d
edge   n1    edge     never connected  -        -      -       -

edge on n1:
  rejected the Listener 5s ago: in\u{1b}[2J use

Total: 1 rejecting, 1 never connected
";
        assert_eq!(print(&[rejecting, waiting], at(0)), wanted);
    }
}
