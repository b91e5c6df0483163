//! Creates the ConsulRestore for `spec.restoreFrom` when the cluster is ready for it.

use super::{Context, Purpose, Task};
use crate::Error;
use crate::objects::Kind;
use operator_api::crd::ConsulRestore;
use operator_apply::Write;
use operator_backup::initial_restore::{self, Decision};

/// The progress of the restore, and the task that creates it if that is due. `None` if no restore is pending.
pub(super) fn plan(context: &Context<'_>) -> Option<(Decision, Task)> {
    let (decision, writes) = match decide(context, context.snapshot.details.restore.as_ref()?) {
        Ok(decision) => {
            let restore = decision.make.iter();
            let writes = restore
                .map(|restore| Write::Create(context.manifest(restore)))
                .collect();
            (decision, Ok(writes))
        }
        Err(error) => (Decision::pending(error.to_string()), Err(error)),
    };
    Some((decision, Task::attempt(Purpose::Restore, writes)))
}

fn decide(
    context: &Context<'_>,
    found: &Result<Option<ConsulRestore>, String>,
) -> Result<Decision, Error> {
    let found = found
        .as_ref()
        .map_err(|error| Error::NotYet(error.clone()))?;
    if let Some(found) = found {
        context.owner.check(Kind::ConsulRestore, &found.metadata)?;
    }
    let Context {
        cluster,
        desired,
        observed,
        step,
        ..
    } = context;
    let status =
        operator_plan::status::status(cluster, desired, observed, step, context.snapshot.now);
    Ok(initial_restore::decide(cluster, &status, found.as_ref()))
}
