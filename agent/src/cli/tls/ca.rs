//! `agent tls ca create`: creates a certificate authority (CA).

use clap::Parser;

use super::{CommandResult, Failure, Io, days, must_be_new, print_validity, save};
use crate::cli::flags;
use agent_client::tls::issue::{self, Authority};

/// Creates a CA for the certificates of agents: DOMAIN-agent-ca.pem and DOMAIN-agent-ca-key.pem in
/// the current directory.
#[derive(Parser)]
struct Flags {
    /// With -name-constraint: another domain for which the CA may sign certificates; may be repeated
    #[arg(long)]
    additional_name_constraint: Vec<String>,
    /// Cluster ID for the URI spiffe://ID.DOMAIN in the CA certificate
    #[arg(long)]
    cluster_id: Option<String>,
    /// Common name of the CA [default: Consul Agent CA]
    #[arg(long)]
    common_name: Option<String>,
    /// Validity of the CA certificate in days
    #[arg(long, default_value_t = 1825)]
    days: u32,
    /// DNS domain of the cluster, which is also the prefix of the file names
    #[arg(long, default_value = "consul")]
    domain: String,
    /// Restrict the CA to names in the domain and localhost
    #[arg(long)]
    name_constraint: Option<bool>,
}

/// Runs the command.
pub(super) fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let given: Flags = flags::parse("tls ca create", args)?;
    let domain = given.domain.trim_matches('.');
    let (cert, key) = (
        format!("{domain}-agent-ca.pem"),
        format!("{domain}-agent-ca-key.pem"),
    );
    must_be_new(&cert)?;
    must_be_new(&key)?;
    let mut only_names = Vec::new();
    if flags::on(given.name_constraint) {
        only_names = given.additional_name_constraint;
        only_names.extend([domain.to_owned(), "localhost".to_owned()]);
    } else if !given.additional_name_constraint.is_empty() {
        let text = "-additional-name-constraint requires -name-constraint";
        return Err(Failure::Usage(text.into()));
    }
    let uri = given.cluster_id.map(|id| format!("spiffe://{id}.{domain}"));
    let common_name = given
        .common_name
        .unwrap_or_else(|| "Consul Agent CA".into());
    let made = issue::authority(&Authority {
        common_name,
        lifetime: days("days", given.days)?,
        only_names,
        uri,
    })
    .map_err(Failure::because("cannot create the CA certificate"))?;
    save(&cert, &made.cert, false, io)?;
    save(&key, &made.key, true, io)?;
    print_validity(&made.cert, io)?;
    Ok(0)
}
