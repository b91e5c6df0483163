//! `agent tls cert create`: creates a certificate for a server, a client or the command line.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};

use clap::Args;
use x509_parser::time::ASN1Time;

use super::{CommandResult, Failure, Io, days, non_empty, print_validity, save};
use agent_client::tls::issue::{self, Names, Pair};
use agent_client::tls::pem;

/// Consul's text, which scripts may look for.
const WARNING: &str = "==> WARNING: Server Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.
";

/// Creates a certificate and its private key in the current directory. One of -server, -client and
/// -cli is required.
#[derive(Args)]
pub(crate) struct Flags {
    /// Additional DNS name (SAN) of the certificate; may be repeated
    #[arg(long)]
    additional_dnsname: Vec<String>,
    /// Additional IP address (SAN) of the certificate; may be repeated
    #[arg(long)]
    additional_ipaddress: Vec<String>,
    /// PEM file with the CA certificate [default: DOMAIN-agent-ca.pem]
    #[arg(long)]
    ca: Option<String>,
    /// Create a certificate for the CLI
    #[arg(long)]
    cli: Option<bool>,
    /// Create a certificate for a client agent
    #[arg(long)]
    client: Option<bool>,
    /// Validity of the certificate in days
    #[arg(long, default_value_t = 365)]
    days: u32,
    /// Datacenter of the agent
    #[arg(long, default_value = "dc1")]
    dc: String,
    /// DNS domain of the cluster
    #[arg(long, default_value = "consul")]
    domain: String,
    /// PEM file with the private key of the CA [default: DOMAIN-agent-ca-key.pem]
    #[arg(long)]
    key: Option<String>,
    /// With -server: node name, for the additional DNS name NODE.server.DC.DOMAIN
    #[arg(long)]
    node: Option<String>,
    /// Create a certificate for a server
    #[arg(long)]
    server: Option<bool>,
}

/// Runs the command.
pub(super) fn run(given: Flags, io: &mut Io<'_>) -> CommandResult {
    let role = role(&given)?;
    let domain = given.domain.trim_matches('.');
    let ca = given.ca.clone();
    let ca = ca.unwrap_or_else(|| format!("{domain}-agent-ca.pem"));
    let key = given.key.clone();
    let key = key.unwrap_or_else(|| format!("{domain}-agent-ca-key.pem"));

    let read = |what: &str, path: &str| {
        let failed = format!("Error reading {what}");
        agent_env::text_file::read(path).map_err(Failure::because(&failed))
    };
    let authority = Pair {
        cert: read("CA", &ca)?,
        key: read("CA key", &key)?,
    };

    let names = names(&given, role, domain)?;
    let failed = "cannot create the certificate";
    if !issue::has_own_key(&authority).map_err(Failure::because(failed))? {
        let text = format!("{failed}: {key} is not the private key of the CA in {ca}");
        return Err(Failure::Message(text));
    }

    let made = issue::certificate(&authority, &names, days("days", given.days)?);
    let made = made.map_err(Failure::because(failed))?;
    if pem::check(&authority.cert, &made, &[], ASN1Time::now().timestamp()).is_err() {
        return Err(Failure::Message(format!(
            "{failed}: agents could not verify it with {ca}. Use a CA that has CA:TRUE, has not expired, and permits the names {}",
            names.dns.join(", ")
        )));
    }

    if role == "server" {
        io.out.write_all(WARNING.as_bytes())?;
    }
    writeln!(io.out, "==> Using {ca} and {key}")?;
    let prefix = free_prefix(&format!("{}-{role}-{domain}", given.dc))?;
    save(&format!("{prefix}.pem"), &made.cert, false, io)?;
    save(&format!("{prefix}-key.pem"), &made.key, true, io)?;
    print_validity(&made.cert, io)?;
    Ok(0)
}

/// The kind of certificate, as it appears in the certificate's names.
fn role(given: &Flags) -> Result<&'static str, Failure> {
    let asked = [
        (given.server, "server"),
        (given.client, "client"),
        (given.cli, "cli"),
    ];
    let mut asked = asked.into_iter().filter(|(on, _)| *on == Some(true));
    match (asked.next(), asked.next()) {
        (Some((_, role)), None)
            if role == "server" || non_empty(given.node.as_slice()).is_empty() =>
        {
            Ok(role)
        }
        (Some(_), None) => Err(Failure::Usage("-node requires -server".into())),
        (None, _) => Err(Failure::Usage(
            "Please provide either -server, -client, or -cli".into(),
        )),
        (Some(_), Some(_)) => Err(Failure::Usage(
            "-server, -client, and -cli are mutually exclusive".into(),
        )),
    }
}

fn names(given: &Flags, role: &str, domain: &str) -> Result<Names, Failure> {
    let name = format!("{role}.{}.{domain}", given.dc);
    let mut dns = non_empty(&given.additional_dnsname);
    dns.extend(
        non_empty(given.node.as_slice())
            .iter()
            .map(|node| format!("{node}.{name}")),
    );
    dns.extend([name.clone(), "localhost".to_owned()]);
    let mut ips = Vec::new();
    for text in non_empty(&given.additional_ipaddress) {
        let ip: IpAddr = text.parse().map_err(|_| {
            Failure::Usage(format!(
                "invalid value {text:?} for flag -additional-ipaddress: not an address"
            ))
        })?;
        ips.push(ip);
    }
    if role != "cli" {
        ips.push(Ipv4Addr::LOCALHOST.into());
    }
    Ok(Names {
        common_name: name,
        dns,
        ips,
        server: role != "cli",
    })
}

/// The first unused file name `PREFIX-NUMBER`, without its extension.
fn free_prefix(prefix: &str) -> Result<String, Failure> {
    let is_free = |name: &String| {
        [format!("{name}.pem"), format!("{name}-key.pem")]
            .iter()
            .all(|file| fs::symlink_metadata(file).is_err())
    };
    (0..100_000)
        .map(|number| format!("{prefix}-{number}"))
        .find(is_free)
        .ok_or_else(|| {
            Failure::Message("could not find a filename that doesn't already exist".into())
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_flag_values_add_no_names_to_the_certificate() {
        let given = crate::flags::parse(
            &[
                "--node=",
                "--additional-dnsname=",
                "--additional-dnsname= a",
                "--additional-ipaddress=",
            ]
            .map(str::to_owned),
        )
        .expect("valid flags");
        let Ok(found) = names(&given, "server", "consul") else {
            panic!("the flags are refused");
        };
        assert_eq!(found.dns, ["a", "server.dc1.consul", "localhost"]);
    }
}
