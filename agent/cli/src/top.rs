//! `agent top`: shows which callers send the most requests.

use std::fmt::Write as _;
use std::io::IsTerminal as _;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::api::ApiFlags;
use super::help::CONNECTION;
use super::ignored::{self, Rule};
use super::status::Format;
use super::table::{self, row};
use super::{CommandResult, Failure, Io, Line, escape, flags};
use agent_client::api;
use agent_rpc::{TrafficCounts, TrafficReport, TrafficRow};
use agent_types::size;

const INTERVAL: Duration = Duration::from_secs(2);

/// Moves the cursor home, and clears the screen.
const CLEAR: &str = "\u{1b}[H\u{1b}[2J";

/// Shows the requests of the last minute by token, address, route, key prefix and service. In a terminal it refreshes
/// until Ctrl-C. Needs operator:read.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    /// Show the requests to this agent instead of those to the servers of the datacenter
    #[arg(long)]
    local: Option<bool>,
    /// Column by which rows are ordered [default: all of them together]
    #[arg(long, value_enum)]
    sort: Option<Column>,
    /// Number of rows of each table
    #[arg(long, default_value_t = 5)]
    n: usize,
    /// Print once, also in a terminal
    #[arg(long)]
    once: Option<bool>,
    /// Output format; json prints all rows once
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
}

#[derive(Clone, Copy, ValueEnum)]
enum Column {
    Requests,
    Writes,
    Bytes,
    Time,
    Waiting,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::with("-n -sort", "-format=json")], io)?;
    let client = flags.api.client(io)?;
    let datacenter = flags.datacenter.as_deref().map(|name| ("dc", Some(name)));
    let local = flags::on(flags.local).then_some(("local", None));
    let request = api::operator::top().params(datacenter).params(local);

    let failed = "Error querying the requests";
    let report = client.send(&request).await;
    let report: TrafficReport = report.map_err(Failure::because(failed))?;
    if matches!(flags.format, Format::Json) {
        writeln!(io.out, "{:#}", serde_json::json!(report))?;
        return Ok(0);
    }

    let mut text = print(report, &flags);
    while !flags::on(flags.once) && std::io::stdout().is_terminal() {
        write!(io.out, "{CLEAR}{text}")?;
        io.out.flush()?;
        tokio::time::sleep(INTERVAL).await;
        text = match client.send(&request).await {
            Ok(report) => print(report, &flags),
            Err(error) => format!("{failed}: {}\n", escape::line(&error.to_string())),
        };
    }
    write!(io.out, "{text}")?;
    Ok(0)
}

fn print(mut report: TrafficReport, flags: &Flags) -> String {
    let key = |counts: &TrafficCounts| match flags.sort {
        None => counts.weight(),
        Some(Column::Requests) => counts.requests,
        Some(Column::Writes) => counts.writes,
        Some(Column::Bytes) => counts.bytes,
        Some(Column::Time) => counts.microseconds,
        Some(Column::Waiting) => counts.waiting,
    };

    let titles = ["Token", "Address", "Route", "Key prefix", "Service"];
    let mut rows = Vec::new();
    for (title, list) in titles.into_iter().zip(report.lists_mut()) {
        if !list.is_empty() {
            list.sort_by_key(|entry| std::cmp::Reverse(key(&entry.counts)));
            rows.push(Vec::new());
            rows.push(row([
                title, "Requests", "Writes", "Refused", "Bytes", "Time", "Waiting",
            ]));
            rows.extend(list.iter().take(flags.n).map(cells));
        }
    }

    let place = if flags::on(flags.local) {
        "this agent"
    } else {
        "the servers"
    };
    let mut text = format!("Requests to {place} in the last {} s\n", report.seconds);
    // Writing to a string cannot fail.
    if !report.silent_servers.is_empty() {
        let names = report.silent_servers.join(", ");
        let _ = writeln!(text, "No response from: {}", escape::line(&names));
    }
    let _ = write!(
        text,
        "{}\nTo limit a caller: agent operator limit -rate=PER_SECOND -accessor-id=TOKEN, or -address=ADDRESS\n",
        table::print(&rows)
    );
    if flags::on(flags.local) {
        text.push_str("Servers enforce the limits. For a request through a client agent, a server sees the caller's token and the client agent's address.\n");
    }
    text
}

fn cells(entry: &TrafficRow) -> Vec<String> {
    let description: String = entry.description.chars().take(30).collect();
    let name = if entry.name.is_empty() {
        "(all keys)"
    } else {
        &entry.name
    };
    vec![
        format!("{name} {description}").trim_end().to_owned(),
        entry.counts.requests.to_string(),
        entry.counts.writes.to_string(),
        entry.counts.refused.to_string(),
        size::print(entry.counts.bytes),
        format!("{:.2} s", entry.counts.microseconds as f64 / 1e6),
        entry.counts.waiting.to_string(),
    ]
}
