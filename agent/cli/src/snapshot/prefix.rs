//! `agent snapshot restore -prefix`: restores only the keys with a prefix from a snapshot.

use crate::history::difference;
use crate::omissions::Omissions;
use crate::{CommandResult, Failure, Io};
use agent_client::{Client, api};
use agent_env::bounded_file::snapshot_bytes_max;
use agent_recipes::difference::Difference;
use agent_recipes::kv::exact;
use agent_recipes::prefix_restore;
use agent_state::{KvEntry, Store};

/// Shows the difference, and writes it if `is_confirmed` or the user agrees.
pub(super) async fn restore(
    client: &Client,
    saved: &Store,
    prefix: &str,
    is_confirmed: bool,
    io: &mut Io<'_>,
) -> CommandResult {
    let client = &client.with_answer_bytes_max(snapshot_bytes_max());
    let (differences, omissions) = compare(client, saved, prefix).await?;
    let count = differences.len();
    write!(io.out, "{}", difference::print(&differences, count))?;
    write!(io.out, "{omissions}")?;
    let partial =
        format!("Restored {count} keys from the snapshot, but the restore may be incomplete.");

    if count == 0 {
        let same = if saved
            .kv_entries()
            .any(|entry| entry.key().starts_with(prefix))
        {
            format!("No key with the prefix {prefix:?} differs from the snapshot.")
        } else {
            format!(
                "The snapshot has no key with the prefix {prefix:?}. 'agent snapshot inspect -kvdetails FILE' lists its prefixes."
            )
        };
        return omissions.finish(&same, &partial, io);
    }

    if !is_confirmed {
        if !difference::confirm("-yes", io)? {
            return Ok(difference::UNCONFIRMED);
        }
        if compare(client, saved, prefix).await?.0 != differences {
            return Err(difference::written_meanwhile());
        }
    }

    let (first, deletes) = prefix_restore::in_order(differences);
    difference::write(client, first, io).await?;
    difference::write(client, deletes, io).await?;
    omissions.finish(
        &format!("Restored {count} keys from the snapshot"),
        &partial,
        io,
    )
}

/// Computes the differences between the current keys and the saved ones, and the keys that a restore leaves out.
async fn compare(
    client: &Client,
    saved: &Store,
    prefix: &str,
) -> Result<(Vec<Difference>, Omissions), Failure> {
    let failed = "Error reading the current keys";
    let request = exact(api::kv::list(prefix), prefix)
        .consistent()
        .returning::<Vec<KvEntry>>();
    let mut omissions = Omissions::default();
    let current = omissions
        .read_list(client, &request)
        .await
        .map_err(Failure::because(failed))?;

    let (differences, locked) = prefix_restore::compare(current, saved, prefix);
    omissions.add_locks(&locked);
    Ok((differences, omissions))
}
