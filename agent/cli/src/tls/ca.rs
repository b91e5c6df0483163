//! `agent tls ca create`: creates a certificate authority (CA).

use clap::Args;

use super::{CommandResult, Failure, Io, days, must_be_new, non_empty, print_validity, save};
use crate::flags;
use agent_client::tls::issue::{self, Authority};

/// Creates a CA for the certificates of agents: DOMAIN-agent-ca.pem and DOMAIN-agent-ca-key.pem in
/// the current directory.
#[derive(Args)]
pub(crate) struct Flags {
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
pub(super) fn run(given: Flags, io: &mut Io<'_>) -> CommandResult {
    let domain = given.domain.trim_matches('.');
    let cert = format!("{domain}-agent-ca.pem");
    let key = format!("{domain}-agent-ca-key.pem");
    must_be_new(&cert)?;
    must_be_new(&key)?;
    let made = issue::authority(&authority(&given, domain)?)
        .map_err(Failure::because("cannot create the CA certificate"))?;
    save(&cert, &made.cert, false, io)?;
    save(&key, &made.key, true, io)?;
    print_validity(&made.cert, io)?;
    Ok(0)
}

fn authority(given: &Flags, domain: &str) -> Result<Authority, Failure> {
    // Drop empty values, because an empty name constraint would permit every name.
    let mut only_names = non_empty(&given.additional_name_constraint);
    if flags::on(given.name_constraint) {
        only_names.extend([domain.to_owned(), "localhost".to_owned()]);
    } else if !only_names.is_empty() {
        let text = "-additional-name-constraint requires -name-constraint";
        return Err(Failure::Usage(text.into()));
    }
    let common_name = non_empty(given.common_name.as_slice()).pop();
    let cluster_id = non_empty(given.cluster_id.as_slice()).pop();
    Ok(Authority {
        common_name: common_name.unwrap_or_else(|| "Consul Agent CA".into()),
        lifetime: days("days", given.days)?,
        only_names,
        uri: cluster_id.map(|id| format!("spiffe://{id}.{domain}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_with_an_empty_value_is_treated_as_absent() {
        let of = |line: &str| {
            let args: Vec<_> = line.split(' ').map(str::to_owned).collect();
            authority(&flags::parse(&args).expect("valid flags"), "consul").ok()
        };
        let line = "--name-constraint=true";
        assert!(of(line).is_some());
        for flag in ["additional-name-constraint", "cluster-id", "common-name"] {
            assert_eq!(of(&format!("{line} --{flag}=")), of(line), "{flag}");
        }
    }
}
