//! `agent kv get`.

use std::io::Write;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;

use super::{one_argument, slashes, strip_slash};
use crate::api::{ApiFlags, ServerFlags};
use crate::ignored::{self, Rule};
use crate::omissions::Omissions;
use crate::{CommandResult, Failure, Io, Line, escape, flags};
use agent_client::{KvPair, api};

/// Prints the value of a key, or with -recurse or -keys all keys with a prefix.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Print values base64-encoded
    #[arg(long)]
    base64: Option<bool>,
    /// Print the metadata of each key: indexes, flags and session
    #[arg(long)]
    detailed: Option<bool>,
    /// List the names of the keys with the prefix, each up to the next -separator
    #[arg(long)]
    keys: Option<bool>,
    /// Print all keys with the prefix and their values
    #[arg(long)]
    recurse: Option<bool>,
    /// Separator at which -keys groups keys [default: /, with -recurse none]
    #[arg(long)]
    separator: Option<String>,
    /// Key or prefix
    #[arg(value_name = "KEY")]
    key: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [
        Rule::with("-base64", "-keys"),
        Rule::without("-separator", "-keys"),
    ];
    ignored::check(line, &rules, io)?;

    let typed = one_argument(&flags.key)?;
    let on = |flag: Option<bool>| flag == Some(true);
    let is_prefix = on(flags.recurse) || on(flags.keys);
    if strip_slash(typed).is_empty() && !is_prefix {
        return Err(Failure::Usage("Error! Missing KEY argument".into()));
    }

    let client = flags.api.client(io)?;
    let key = slashes::key_or_prefix(&client, typed, is_prefix, &flags.server.params()).await?;
    let params = flags.server.params();
    let failed = "Error querying Consul agent";
    let mut omissions = Omissions::default();
    let default = if on(flags.recurse) { "" } else { "/" };
    let separator = flags.separator.as_deref().unwrap_or(default);
    if on(flags.keys) && !(on(flags.recurse) && on(flags.detailed) && separator.is_empty()) {
        if on(flags.detailed) {
            io.warn("Warning: -detailed has no effect on 'kv get' with -keys: use -recurse without -separator");
        }
        let request = api::kv::keys(key)
            .param("separator", separator)
            .params(params);
        let keys = omissions.read_list(&client, &request).await;
        omissions.warn(io);
        return io.print_names(&keys.map_err(Failure::because(failed))?);
    }

    if on(flags.recurse) {
        let request = api::kv::list(key).params(params);
        let pairs = omissions.read_list(&client, &request).await;
        let pairs = pairs.map_err(Failure::because(failed))?;
        omissions.warn(io);
        return io.print_list(|out| print_all(&pairs, &flags, out));
    }

    let Some(pair) = client
        .kv_get(key, &params)
        .await
        .map_err(Failure::because(failed))?
    else {
        return Err(Failure::Message(format!("Error! No key exists at: {key}")));
    };
    if on(flags.detailed) {
        print_detailed(&pair, &flags, io.out)?
    } else {
        print_value(&pair, on(flags.base64), io.out)?
    }
    Ok(0)
}

fn print_all(pairs: &[KvPair], flags: &Flags, out: &mut dyn Write) -> std::io::Result<()> {
    for (i, pair) in pairs.iter().enumerate() {
        if flags::on(flags.detailed) {
            if i > 0 {
                writeln!(out)?;
            }
            print_detailed(pair, flags, out)?;
        } else {
            write!(out, "{}:", escape::line(&pair.key))?;
            print_value(pair, flags::on(flags.base64), out)?;
        }
    }
    Ok(())
}

/// Prints the value and a newline.
fn print_value(pair: &KvPair, base64: bool, out: &mut dyn Write) -> std::io::Result<()> {
    if base64 {
        out.write_all(STANDARD.encode(&pair.value).as_bytes())?
    } else {
        out.write_all(&pair.value)?
    }
    out.write_all(b"\n")
}

fn print_detailed(pair: &KvPair, flags: &Flags, out: &mut dyn Write) -> std::io::Result<()> {
    let session = match pair.session.as_deref() {
        None | Some("") => "-",
        Some(session) => session,
    };
    for (name, value) in [
        ("CreateIndex", pair.create_index.to_string()),
        ("Flags", pair.flags.to_string()),
        ("Key", pair.key.clone()),
        ("LockIndex", pair.lock_index.to_string()),
        ("ModifyIndex", pair.modify_index.to_string()),
        ("Session", session.to_owned()),
    ] {
        writeln!(out, "{name:<17}{}", escape::line(&value))?;
    }
    if flags::on(flags.keys) {
        return Ok(());
    }
    write!(out, "{:<17}", "Value")?;
    print_value(pair, flags::on(flags.base64), out)
}
