//! `agent version`.

use clap::Args;
use serde_json::{Value, json};

use super::{Binary, CommandResult, Failure, Io};
use agent_rpc::formats;
use agent_types::version::{AGENT_VERSION, PRODUCT, UNKNOWN_BUILD_DATE, VERSION};

/// Lowest, default and highest version of Consul's gossip protocol that is supported.
const PROTOCOLS: (u8, u8, u8) = (2, 2, 3);

/// Prints the version.
#[derive(Args)]
pub(crate) struct Flags {
    /// Output format: `pretty` or `json`
    #[arg(long, default_value = "pretty")]
    format: String,
}

/// Runs the command.
pub(super) fn run(flags: Flags, io: &mut Io<'_>, binary: &Binary) -> CommandResult {
    let (min, default, max) = PROTOCOLS;
    match flags.format.as_str() {
        "pretty" => {
            writeln!(io.out, "Consul v{VERSION}")?;
            writeln!(
                io.out,
                "{PRODUCT} {AGENT_VERSION} (compatible with Consul's API 1.19; independent of HashiCorp)"
            )?;
            if !binary.revision.is_empty() {
                writeln!(io.out, "Revision {}", binary.revision)?;
            }
            if binary.build_date != UNKNOWN_BUILD_DATE {
                writeln!(io.out, "Build Date {}", binary.build_date)?;
            }
            writeln!(
                io.out,
                "Protocol {default} spoken by default, understands {min} to {max} (agent will automatically use protocol >{default} when speaking to compatible agents)"
            )?;
        }
        "json" => {
            let version = document(binary);
            let mut text = Vec::new();
            let indent = serde_json::ser::PrettyFormatter::with_indent(b"   ");
            let mut serializer = serde_json::Serializer::with_formatter(&mut text, indent);
            serde::Serialize::serialize(&version, &mut serializer)
                .map_err(|e| Failure::Message(e.to_string()))?;
            text.push(b'\n');
            io.out.write_all(&text)?;
        }
        other => {
            let text = format!("Unknown format: {other}. The formats are pretty and json.");
            return Err(Failure::Usage(text));
        }
    }
    Ok(0)
}

/// The version as JSON. Two fields are not in Consul: `Release`, the version of this binary, and `Formats`, the format versions
/// that it understands.
pub(super) fn document(binary: &Binary) -> Value {
    let (min, default, max) = PROTOCOLS;
    json!({
        "Version": VERSION,
        "Revision": binary.revision,
        "Prerelease": "",
        "BuildDate": binary.build_date,
        "RPC": {"Default": default, "Min": min, "Max": max},
        "Release": AGENT_VERSION,
        "Formats": formats::understood(),
    })
}
