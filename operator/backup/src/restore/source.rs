//! Finds the snapshot that a restore means.

use super::Input;
use crate::location::{Location, is_same_place};
use crate::schedule::{completed_at, in_order, name, phase};
use crate::{Summary, blocked, pending, snapshot, stalled};
use operator_api::crd::{ConsulRestore, ConsulSnapshot, Destination, JobPhase, RestoreSource};

/// The snapshot of a restore.
pub(super) struct Source<'a> {
    pub(super) location: Location,
    /// Its resource, if the restore names that.
    pub(super) snapshot: Option<&'a ConsulSnapshot>,
}

/// Why the snapshot cannot be restored now.
pub(super) enum Error {
    /// Its ConsulSnapshot is still to come.
    Awaited(Summary),
    /// The source has to be corrected.
    Wrong(Summary),
}

pub(super) fn find<'a>(input: &Input<'a>) -> Result<Source<'a>, Error> {
    let wanted = &input.restore.spec.source;
    if let Some(name) = &wanted.snapshot {
        return by_name(input, name);
    }

    let Some(destination) = &wanted.destination else {
        return Err(wrong("the source needs a snapshot or a destination; local files are only for `operator local`".to_owned()));
    };
    let file = wanted.file.as_deref().unwrap_or_default();
    if file.ends_with('/') || file.split('/').any(|part| part == "..") {
        return Err(wrong(format!(
            "source.file \"{file}\" must not contain '..' or end in '/'"
        )));
    }
    let location = Location {
        destination: destination.clone(),
        file: file.trim_start_matches('/').to_owned(),
    };
    Ok(Source {
        location,
        snapshot: None,
    })
}

fn by_name<'a>(input: &Input<'a>, wanted: &str) -> Result<Source<'a>, Error> {
    let Some(found) = input.snapshots.iter().find(|found| name(found) == wanted) else {
        let text = format!("there is no ConsulSnapshot \"{wanted}\" in this namespace");
        return Err(Error::Awaited(blocked("SnapshotNotFound", text)));
    };
    let lacks_key =
        snapshot::is_encrypted(found) && input.restore.spec.source.private_key_secret.is_none();
    match phase(found) {
        JobPhase::Failed => Err(wrong(format!(
            "the ConsulSnapshot \"{wanted}\" failed: name another one"
        ))),
        _ if lacks_key => Err(wrong(format!(
            "the ConsulSnapshot \"{wanted}\" is encrypted: set privateKeySecret to a Secret that has the private key under private-key"
        ))),
        JobPhase::Completed => Ok(Source {
            location: snapshot::location(found),
            snapshot: Some(found),
        }),
        JobPhase::Pending | JobPhase::Running => {
            let text = format!("the ConsulSnapshot \"{wanted}\" is not complete yet");
            Err(Error::Awaited(pending("SnapshotNotComplete", text)))
        }
    }
}

fn wrong(why: String) -> Error {
    Error::Wrong(stalled("InvalidSource", why))
}

/// Whether the source is the newest snapshot of this destination.
fn is_newest_of(source: &RestoreSource, destination: &Destination) -> bool {
    let own = source.destination.as_ref();
    source.file.is_none() && own.is_some_and(|own| is_same_place(own, destination))
}

/// Whether the snapshot had ended when the restore was created.
fn precedes(snapshot: &ConsulSnapshot, restore: &ConsulRestore) -> bool {
    let created = restore.metadata.creation_timestamp.as_ref();
    completed_at(snapshot)
        .zip(created)
        .is_some_and(|(ended, created)| ended <= created.0)
}

/// Fails if the restore takes the newest snapshot of a destination that has got another one since the restore was created. That
/// snapshot is not the one that the user saw, and probably has the damage that the restore should undo.
pub(super) fn check_still_newest(input: &Input<'_>) -> Result<(), Summary> {
    let is_later = |snapshot: &&ConsulSnapshot| {
        let has_started = snapshot
            .status
            .as_ref()
            .is_some_and(|status| status.file.is_some());
        has_started
            && !precedes(snapshot, input.restore)
            && is_newest_of(&input.restore.spec.source, &snapshot.spec.destination)
    };
    let Some(later) = input.snapshots.iter().find(is_later) else {
        return Ok(());
    };
    let text = format!(
        "the ConsulSnapshot \"{}\" was taken after this restore was created, so the newest snapshot may not be the one that you meant: set source.file to a name from `kubectl consulcluster list-snapshots`",
        name(later)
    );
    Err(stalled("NewerSnapshot", text))
}

/// Name of the snapshot of a schedule that was the newest one when this restore of a whole destination was created.
pub(crate) fn newest_at_creation<'a>(
    restore: &ConsulRestore,
    made: &'a [ConsulSnapshot],
) -> Option<&'a str> {
    let is_candidate = |snapshot: &&ConsulSnapshot| {
        phase(snapshot) == JobPhase::Completed
            && precedes(snapshot, restore)
            && is_newest_of(&restore.spec.source, &snapshot.spec.destination)
    };
    in_order(made).into_iter().find(is_candidate).map(name)
}

/// Name of a running restore that takes the newest snapshot of this destination.
pub(crate) fn reading_newest<'a>(
    restores: &'a [ConsulRestore],
    destination: &Destination,
) -> Option<&'a str> {
    let is_reading = |restore: &&ConsulRestore| {
        let phase = restore.status.as_ref().map(|status| status.phase);
        phase == Some(JobPhase::Running) && is_newest_of(&restore.spec.source, destination)
    };
    restores.iter().find(is_reading)?.metadata.name.as_deref()
}
