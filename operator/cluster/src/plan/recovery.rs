//! The steps that set a server's data aside or recover the quorum.
//!
//! Only the agent can access its volume, so the operator passes an order in a configuration file that all pods mount. The order
//! names one server. That agent executes it once, at its next start, so the file can stay until the cluster has recovered.

use serde_json::json;
use uuid::Uuid;

use super::config_files::write_order;
use super::{Context, Draft, stop};
use crate::objects::Kind;
use crate::{Error, names};
use operator_apply::Write;
use operator_plan::plan::QuorumRecovery;

/// Orders the surviving server to become the only voter at its next start. The order identifies the server's log by its last
/// entry.
pub(super) fn recover(
    context: &Context<'_>,
    draft: &Draft,
    alone: &QuorumRecovery,
) -> Result<Vec<Write>, Error> {
    let order = json!({"quorum_recovery": {
        "cluster_id": alone.cluster,
        "raft_id": alone.raft_id,
        "last_log_term": alone.last_log_term,
        "last_log_index": alone.last_log_index,
    }});
    let mut writes = vec![write_order(context, names::RECOVERY, order)];
    writes.extend(stop::recreate_pod(
        context,
        draft,
        context.ordinal(&alone.server)?,
    )?);
    Ok(writes)
}

/// Orders the server to move its data aside at its next start.
pub(super) fn move_aside(
    context: &Context<'_>,
    draft: &Draft,
    server: &str,
    token: &str,
) -> Result<Vec<Write>, Error> {
    let ordinal = context.ordinal(server)?;
    let Some(claim) = context.objects.claim(context.name, ordinal) else {
        return Err(Error::Incomplete(format!(
            "{server} has no volume with data to move aside"
        )));
    };

    let order = json!({"raft_set_aside": {"node_name": server, "token": token}});
    // Annotate the claim before deleting the pod. If the operator crashes in between, the kubelet restarts the container, with the
    // same result.
    let note = json!({"metadata": {"annotations": {names::MOVED_ASIDE: token}}});
    let mut writes = vec![
        write_order(context, names::RECOVERY, order),
        Write::patch(Kind::PersistentVolumeClaim, &claim.metadata, note),
    ];
    writes.extend(stop::recreate_pod(context, draft, ordinal)?);
    Ok(writes)
}

/// Orders a server that has formed a second cluster to move that cluster's data aside at its next start.
pub(super) fn set_aside(
    context: &Context<'_>,
    draft: &Draft,
    server: &str,
    cluster: Uuid,
) -> Result<Vec<Write>, Error> {
    let mut writes = vec![write_order(context, names::SET_ASIDE, cluster)];
    writes.extend(stop::recreate_pod(
        context,
        draft,
        context.ordinal(server)?,
    )?);
    Ok(writes)
}
