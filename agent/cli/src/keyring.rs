//! `agent keyring`: the gossip encryption keys of a cluster.

use clap::Args;

use super::api::ApiFlags;
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line, escape, flags};
use agent_client::api;

/// Manages the gossip encryption keys of a cluster. To rotate a key: -install the new one, -use it, -remove the old one.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// List all installed keys, each with the number of members that have it
    #[arg(long)]
    list: Option<bool>,
    /// List the primary keys, each with the number of members that use it
    #[arg(long)]
    list_primary: Option<bool>,
    /// Install a key on all members, which can then decrypt messages with it
    #[arg(long, default_value = "")]
    install: String,
    /// Make an installed key the primary one, with which all members encrypt
    #[arg(long = "use", default_value = "")]
    used: String,
    /// Remove a key, which must not be the primary one, from all members
    #[arg(long, default_value = "")]
    remove: String,
    /// Accepted for compatibility, without effect: number of members that relay responses, 0 to 5
    #[arg(long, default_value_t = 0)]
    relay_factor: u8,
    /// With -list: only this datacenter
    #[arg(long)]
    local_only: Option<bool>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [
        Rule::with("-list", "-list-primary"),
        Rule::always("-relay-factor", "members respond directly"),
    ];
    ignored::check(line, &rules, io)?;

    let list = flags::on(flags.list);
    let primary = flags::on(flags.list_primary);
    let changes = [
        (
            &flags.install,
            api::keyring::install(flags.install.trim()),
            "Installing new gossip encryption key...",
        ),
        (
            &flags.used,
            api::keyring::use_key(flags.used.trim()),
            "Changing primary gossip encryption key...",
        ),
        (
            &flags.remove,
            api::keyring::remove(flags.remove.trim()),
            "Removing gossip encryption key...",
        ),
    ];
    let mut wanted: Vec<_> = changes.iter().filter(|(key, ..)| !key.is_empty()).collect();
    if wanted.len() + usize::from(list || primary) != 1 {
        return Err(Failure::Usage(
            "Only a single action is allowed: -list, -list-primary, -install, -use or -remove"
                .into(),
        ));
    }
    if flags.relay_factor > 5 {
        return Err(Failure::Usage(
            "Error parsing relay factor: must be between 0 and 5".into(),
        ));
    }
    if flags::on(flags.local_only) && !(list || primary) {
        return Err(Failure::Usage(
            "local-only can only be used with -list".into(),
        ));
    }

    let client = flags.api.client(io)?;
    if let Some((_, request, said)) = wanted.pop() {
        writeln!(io.out, "==> {said}")?;
        let sent = client.execute(request).await;
        let response = sent.map_err(Failure::because("error"))?;
        if let Some(warning) = response.headers.get("X-Consul-Keyring-Warning") {
            io.warn(String::from_utf8_lossy(warning.as_bytes()));
        }
        return Ok(0);
    }

    writeln!(io.out, "==> Gathering installed encryption keys...")?;
    let request = if flags::on(flags.local_only) {
        api::keyring::list_local()
    } else {
        api::keyring::list()
    };
    let pools = client
        .send(&request)
        .await
        .map_err(Failure::because("error"))?;
    for pool in pools {
        let name = if pool.wan {
            "WAN".to_owned()
        } else {
            format!("{} (LAN)", pool.datacenter)
        };
        writeln!(io.out, "\n{}:", escape::line(&name))?;
        let keys = if primary {
            pool.primary_keys
        } else {
            pool.keys
        };
        for (key, count) in keys {
            writeln!(io.out, "  {key} [{count}/{}]", pool.num_nodes)?;
        }
    }
    Ok(0)
}
