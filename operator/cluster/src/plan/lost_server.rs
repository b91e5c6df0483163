//! Gives a server on a lost node a new pod, and a new volume if the old one cannot move.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::{Context, Draft, placement, stop};
use crate::Error;
use crate::objects::Kind;
use operator_api::crd::ReplacedServer;
use operator_apply::{Stop, Write};

/// Number of replacements that the status keeps.
const RECORDS_MAX: usize = 10;

pub(super) fn replace(
    context: &Context<'_>,
    draft: &Draft,
    server: &str,
    node: &str,
    discarded_volume: Option<&str>,
) -> Result<Vec<Write>, Error> {
    let ordinal = context.ordinal(server)?;
    let Some(pod) = context.snapshot.server_pod(ordinal) else {
        return Ok(Vec::new());
    };
    let claim = context.objects.claim(context.name, ordinal);

    let record = ReplacedServer {
        server: server.to_owned(),
        node: node.to_owned(),
        pod_uid: pod.uid().unwrap_or_default(),
        discarded_volume: discarded_volume.map(str::to_owned),
        time: Time(context.snapshot.now),
    };
    let mut writes = Vec::from_iter(stop::lock(context, draft, ordinal));
    writes.extend(record_replacement(context, record));
    // Delete the claim first, or the next pod would use it. Kubernetes keeps the claim until the pod is gone.
    if discarded_volume.is_some()
        && let Some(claim) = claim
    {
        writes.extend(placement::keep_apart(context, server, pod));
        writes.push(Write::delete(Kind::PersistentVolumeClaim, &claim.metadata));
    }
    writes.push(stop::stop(pod, Stop::Force));
    Ok(writes)
}

/// Adds the record to the status, unless an interrupted attempt has done so.
fn record_replacement(context: &Context<'_>, record: ReplacedServer) -> Option<Write> {
    let mut known = context
        .cluster
        .status
        .iter()
        .flat_map(|status| &status.replaced_servers);
    if known.any(|known| known.pod_uid == record.pod_uid) {
        return None;
    }
    Some(context.change_status(|status| {
        let records = &mut status.replaced_servers;
        records.push(record);
        records.drain(..records.len().saturating_sub(RECORDS_MAX));
    }))
}
