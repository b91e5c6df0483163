//! Publishes the CA certificates in ConfigMaps: in the cluster's namespace, and in namespaces that request them.
//!
//! A namespace opts in with the label [`names::CA_OF`]. The spec cannot select namespaces, because its author could then plant a
//! CA in any namespace that the operator can write to.

use std::collections::BTreeSet;

use super::{Context, Purpose, Task};
use crate::names;
use crate::objects::{self, Kind};
use crate::snapshot::LiveBundles;
use operator_apply::Write;
use operator_plan::problem::Problem;
use operator_plan::security::ca_bundle;

/// Maximum number of copies written in one reconcile, so that thousands of namespaces do not delay a repair.
const WRITES_MAX: usize = 100;

const LIST_REMEDY: &str = "let the operator list Namespaces and ConfigMaps";

/// Whether the spec asks for the ConfigMaps, or some may be left to delete.
pub(super) fn is_in_use(context: &Context<'_>) -> bool {
    let own = context.objects.config_map(&names::ca_bundle(context.name));
    own.is_some()
        || (context.cluster.spec.ca_bundle().is_some() && context.snapshot.secrets.own.is_some())
}

/// Creates, updates and deletes the CA ConfigMaps, together with the other supporting objects.
pub(super) fn tasks(context: &Context<'_>) -> Vec<Task> {
    let details = &context.snapshot.details;
    let live = match (&details.support, &details.ca_bundles) {
        (Some(_), Some(Ok(live))) => live,
        (Some(_), Some(Err(refusal))) => {
            return vec![unpublished(context, &refusal.message, LIST_REMEDY)];
        }
        _ => return Vec::new(),
    };
    let secrets = context
        .cluster
        .spec
        .ca_bundle()
        .and(context.snapshot.secrets.own.as_ref());
    let text = secrets.map(ca_bundle::text);
    let due = |namespace: &String| {
        let write = write(context, live, namespace, text.as_deref())?;
        Some((namespace.clone(), write))
    };

    let home = &context.snapshot.namespace;
    let mut others: BTreeSet<_> = live.maps.keys().chain(&live.namespaces).collect();
    others.remove(home);
    let mut writes: Vec<_> = others.into_iter().filter_map(due).collect();

    let mut tasks = Vec::new();
    if writes.len() > WRITES_MAX {
        let why = format!(
            "{} more copies are not up to date",
            writes.len() - WRITES_MAX
        );
        let remedy =
            format!("wait, because the operator updates only {WRITES_MAX} copies per reconcile");
        tasks.push(unpublished(context, &why, &remedy));

        // Shuffle on every reconcile, so that namespaces that reject their copies cannot starve the others.
        let now = context.snapshot.now;
        writes.sort_by_cached_key(|(namespace, _)| {
            operator_plan::plan::hash(&format!("{now} {namespace}"))
        });
        writes.truncate(WRITES_MAX);
    }
    // Keep the cluster's own ConfigMap until all copies are gone: it signals that cleanup is still pending.
    if text.is_some() || writes.is_empty() {
        writes.extend(due(home));
    }

    tasks.extend(
        writes
            .into_iter()
            .map(|(namespace, write)| Task::new(Purpose::CaBundle(namespace), [write])),
    );
    if let Some(refusal) = &live.list_refusal {
        tasks.push(unpublished(context, &refusal.message, LIST_REMEDY));
    }
    tasks
}

/// The write that gives a namespace its ConfigMap, or deletes one that it should not have. `None` if it is up to date.
fn write(
    context: &Context<'_>,
    live: &LiveBundles,
    namespace: &str,
    text: Option<&str>,
) -> Option<Write> {
    let text = if live.namespaces.contains(namespace) {
        text
    } else {
        None
    };
    Some(match (live.maps.get(namespace), text) {
        (None, text) => Write::CreateNew(context.manifest(&objects::ca_bundle(
            context.cluster,
            namespace,
            text?,
        ))),
        (Some(map), None) => Write::delete(Kind::ConfigMap, &map.metadata),
        (Some(map), Some(text)) => {
            let patch = objects::bundle_patch(context.cluster, map, text, context.snapshot.now)?;
            Write::patch(Kind::ConfigMap, &map.metadata, patch)
        }
    })
}

fn unpublished(context: &Context<'_>, why: &str, remedy: &str) -> Task {
    let object = format!("ConfigMap {}", names::ca_bundle(context.name));
    Task::attempt(
        Purpose::Support,
        Err(Problem::ca_not_published(object, why, remedy).into()),
    )
}
