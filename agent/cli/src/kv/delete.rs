//! `agent kv delete`.

use clap::Args;

use super::{one_argument, require_key, slashes, strip_slash};
use crate::api::{ApiFlags, ServerFlags};
use crate::ignored::{self, Rule};
use crate::{CommandResult, Failure, Io, Line};
use agent_client::api;

/// Deletes a key, or with -recurse all keys with a prefix.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Check-and-set: delete only if the key's ModifyIndex is -modify-index
    #[arg(long)]
    cas: Option<bool>,
    /// ModifyIndex that -cas requires
    #[arg(long, default_value = "0")]
    modify_index: u64,
    /// Delete all keys with the prefix
    #[arg(long)]
    recurse: Option<bool>,
    /// Key or prefix; the prefix / selects all keys
    #[arg(value_name = "KEY")]
    key: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let typed = one_argument(&flags.key)?;
    let recurse = flags.recurse == Some(true);
    let cas = flags.cas == Some(true);
    let usage = |text: &str| Err(Failure::Usage(text.into()));
    if recurse {
        require_key(&flags.key)?;
    } else if strip_slash(typed).is_empty() {
        return usage("Error! Missing KEY argument");
    }
    if cas && recurse {
        return usage("Cannot specify both -cas and -recurse!");
    }
    if cas && flags.modify_index == 0 {
        return usage("Must specify a -modify-index greater than 0 with -cas!");
    }
    if !cas && flags.modify_index != 0 {
        return usage("Cannot specify -modify-index without -cas!");
    }

    let client = flags.api.client(io)?;
    let key = slashes::key_or_prefix(&client, typed, recurse, &flags.server.params()).await?;
    let mut request = api::kv::delete(key).params(flags.server.params());
    if cas {
        request = request.cas(flags.modify_index);
    }
    if recurse {
        request = request.flag("recurse");
        // `slashes::prefix` has left a leading slash only where the user has asked for the keys that are stored with one.
        if key.starts_with('/') {
            request = request.flag("exact");
        }
    }
    let deleted = client.send(&request).await;
    let prefix = if recurse {
        format!("Error! Did not delete prefix {key}")
    } else {
        format!("Error! Did not delete key {key}")
    };
    if !deleted.map_err(Failure::because(&prefix))? {
        return Err(Failure::Message(format!("{prefix}: CAS failed")));
    }
    if recurse {
        writeln!(io.out, "Success! Deleted keys with prefix: {key}")?
    } else {
        writeln!(io.out, "Success! Deleted key: {key}")?
    }
    Ok(0)
}
