//! `-purge` of `agent kv history` and `agent config history`.

use hyper::StatusCode;
use serde::de::IgnoredAny;

use super::{Entries, Selection as _, Target};
use crate::omissions::Omissions;
use crate::{CommandResult, Failure, Io, escape};
use agent_client::{Client, Error, api};

/// Purges the history, and tells the user where related old values are still readable.
pub(super) async fn run(client: &Client, target: &Target, io: &mut Io<'_>) -> CommandResult {
    let failed = "Error purging the history";
    let name = &target.name;
    let was_there = may_have_history(client, target).await;
    let request = target.with_scope(api::history::purge(target.table, name));
    let purged = client.send(&request).await;
    purged.map_err(Failure::because(failed))?;

    let mut omissions = Omissions::default();
    if target.table == Entries::TABLE {
        // Config entries are replicated, but each datacenter keeps its own history of them, so look for history in the other
        // datacenters.
        let all = client.send(&api::catalog::datacenters()).await;
        let mut left = Vec::new();
        for datacenter in all.map_err(Failure::because(
            "Purged the history in this datacenter, but cannot list the other datacenters",
        ))? {
            if may_have_history(&client.in_datacenter(Some(&datacenter)), target).await {
                left.push(datacenter);
            }
        }
        // Only print a hint: the request for this datacenter has succeeded, and a script may be purging each datacenter in turn.
        if !left.is_empty() {
            writeln!(
                io.out,
                "Each datacenter has its own history. Repeat this command with -datacenter for: {}",
                escape::line(&left.join(", "))
            )?;
        }
    } else if !target.is_prefix && (name.ends_with('/') || !was_there) {
        let folder = Target {
            name: format!("{}/", name.trim_end_matches('/')),
            is_prefix: true,
            ..*target
        };
        if may_have_history(client, &folder).await {
            omissions.add(format!(
                "Keys below {:?} keep their history: add -recurse.",
                folder.name
            ));
        }
    }

    write!(io.out, "{omissions}")?;
    let done = if was_there {
        format!("Purged the history of {name:?}")
    } else {
        format!("The history has no changes for {name:?}")
    };
    omissions.finish(&done, "Old values may still be readable.", io)
}

/// Whether the target may have a history. False only if the servers confirm that it has none.
async fn may_have_history(client: &Client, target: &Target) -> bool {
    let mut hidden = Omissions::default();
    match hidden
        .read_list::<IgnoredAny>(client, &target.changes())
        .await
    {
        Ok(edits) => !(edits.is_empty() && hidden.is_empty()),
        Err(error) => !matches!(
            error,
            Error::Status {
                status: StatusCode::NOT_FOUND,
                ..
            }
        ),
    }
}
