//! `agent snapshot restore -prefix`: restores only the keys with a prefix from a snapshot.

use std::collections::BTreeMap;

use crate::history::difference;
use crate::omissions::Omissions;
use crate::{CommandResult, Failure, Io};
use agent_client::{Client, api};
use agent_env::bounded_file::snapshot_bytes_max;
use agent_recipes::difference::{Difference, Version};
use agent_recipes::kv::exact;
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

    // Do the writes before the deletes, so that nothing has been deleted if the state quota refuses the restore. If the restore
    // shrinks the state overall, do not reorder, because the deletes may free the space that the writes need.
    let sum = |side: fn(&Difference) -> &Option<Version>| -> usize {
        let versions = differences
            .iter()
            .filter_map(|difference| side(difference).as_ref());
        versions.map(size).sum()
    };
    let shrinks = sum(|difference| &difference.after) < sum(|difference| &difference.before);
    let (first, deletes) =
        (differences.into_iter()).partition(|difference| shrinks || difference.after.is_some());
    difference::write(client, first, io).await?;
    difference::write(client, deletes, io).await?;
    omissions.finish(
        &format!("Restored {count} keys from the snapshot"),
        &partial,
        io,
    )
}

fn size(version: &Version) -> usize {
    match version {
        Version::Key(entry) => entry.key().len() + entry.value().len(),
        Version::Entry(_) => 0,
    }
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

    let mut pairs: BTreeMap<String, [Option<KvEntry>; 2]> = BTreeMap::new();
    let sides = current
        .into_iter()
        .map(|entry| (0, entry))
        .chain(saved.kv_entries().map(|entry| (1, entry)));
    for (side, entry) in sides.filter(|(_, entry)| entry.key().starts_with(prefix)) {
        let pair = pairs.entry(entry.key().to_owned()).or_default();
        pair[side] = Some(entry);
    }

    let mut differences = Vec::new();
    let mut locked = Vec::new();
    for (name, pair) in pairs {
        match pair {
            [Some(a), Some(b)] if a.value() == b.value() && a.meta().flags == b.meta().flags => {}
            [Some(current), _] if current.meta().session.is_some() => locked.push(name),
            [_, Some(earlier)] if saved.is_ephemeral(&earlier) => locked.push(name),
            pair => {
                let [before, after] = pair.map(|entry| entry.map(Version::Key));
                differences.push(Difference {
                    name,
                    before,
                    after,
                });
            }
        }
    }
    omissions.add_locks(&locked);
    Ok((differences, omissions))
}
