//! The tasks of alias checks: they follow another node or a service on it, and resolve the tokens of local aliases.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::definitions::Source;
use super::table::{WITHOUT_DETAILS, missing, worst};
use super::{CatalogToken, Cause, Local, Refusal, Servers};
use agent_config::service_definition::CheckDefinition;
use agent_env::with_jitter;
use agent_rpc::{ReadOptions, Reply};
use agent_state::{CheckStatus, NodeInfo, Query};

/// Maximum duration of a blocking query.
const WAIT: Duration = Duration::from_secs(60);

/// Maximum duration of a blocking query while ACLs hide the target. It is shorter because a new permission does not wake the
/// query.
const HIDDEN_WAIT: Duration = Duration::from_secs(5);

/// Pause after a failed query, plus a random time of up to the same length.
const RETRY: Duration = Duration::from_millis(400);

/// Interval at which the tokens of local alias checks are resolved. Most lookups are served from the agent's token cache.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps the permissions of local alias checks up to date, until the agent stops. A check whose token cannot be resolved keeps
/// its permissions, so neither an outage nor a deleted token takes an instance out of service (safety rule 21).
pub(super) async fn resolve_tokens(local: Local, servers: Arc<dyn Servers>) {
    let resolve = async {
        loop {
            let tokens = local.table().alias_tokens();
            for token in tokens {
                let Some(permissions) = servers.permissions(&token).await else {
                    continue;
                };
                let has_changed =
                    local
                        .table()
                        .set_alias_permissions(&token, &permissions, Instant::now());
                if has_changed {
                    local.changed();
                }
            }
            tokio::time::sleep(RESOLVE_INTERVAL).await;
        }
    };
    local.inner.stop.run_until_cancelled(resolve).await;
}

/// Watches the target of an alias check, and reports its health on each change. The target is read with the check's token. The
/// agent's token is a fallback in two cases: the check comes from a configuration file, or its token was deleted. The fallback
/// lets the instance still recover (safety rule 21).
///
/// A server outage is not reported as a check failure. The catalog would receive that failure after the outage, and would
/// invalidate the sessions that depend on the check.
pub(super) async fn follow(local: &Local, check: &Arc<CheckDefinition>, node: &str, service: &str) {
    let Some(servers) = local.wait_for_servers().await else {
        return;
    };
    let query = Query::NodeInfos {
        node: Some(node.to_owned()),
    };
    // Whether the last read has reached a leader.
    let mut has_leader = false;
    loop {
        let token_of_check = || local.table().token_of_check(&check.id).cloned();
        let mut version = local.watch();
        let registered = token_of_check();
        let mut result = (CheckStatus::Critical, hidden(node, service));
        let mut watch = None;
        let had_leader = has_leader;
        let mut is_conclusive = true;
        let mut next = registered.clone();
        while let Some(token) = next.take() {
            let reply = servers
                .read(&token, query.clone(), ReadOptions::default())
                .await
                .and_then(Reply::typed);
            has_leader = !reply
                .as_ref()
                .is_err_and(|error| Refusal::from(error).cause == Cause::Unavailable);
            is_conclusive &= has_leader;

            let is_lost = reply
                .as_ref()
                .is_err_and(agent_rpc::Error::is_unknown_token);
            let is_in_file = || {
                local
                    .table()
                    .checks
                    .get(&check.id)
                    .is_some_and(|own| own.source == Source::File)
            };
            if token != CatalogToken::Agent && (is_lost || is_in_file()) {
                next = Some(CatalogToken::Agent);
            }

            match reply {
                Ok(reply) => {
                    if let Some(mut found) = health(&reply, node, service) {
                        if registered.as_ref() != Some(&token) && found.0 != CheckStatus::Passing {
                            WITHOUT_DETAILS.clone_into(&mut found.1);
                        }
                        result = found;
                        watch = Some((token, reply.index, WAIT));
                        is_conclusive = true;
                        break;
                    }
                    watch = Some((token, reply.index, HIDDEN_WAIT));
                }
                Err(error) => result.1 = format!("Failed to read the aliased checks: {error}"),
            }
        }

        // Also report a failed read if the leader was reachable both before and after it, since the cause is then not an outage.
        if is_conclusive || (had_leader && has_leader) {
            local.report(check, result.0, &result.1);
        }

        if let Some((token, min_index, wait)) = watch {
            let options = ReadOptions {
                min_index,
                wait,
                ..ReadOptions::default()
            };
            let new_token = async {
                while token_of_check() == registered && version.changed().await.is_ok() {}
            };
            tokio::select! {
                () = new_token => continue,
                reply = servers.read(&token, query.clone(), options) => if reply.is_ok() {
                    continue;
                }
            }
            has_leader = false;
        }
        tokio::time::sleep(with_jitter(RETRY, &*local.inner.env.random)).await;
    }
}

/// Status and output of the alias; `None` if ACLs may have hidden its target.
fn health(
    reply: &Reply<Vec<NodeInfo>>,
    node: &str,
    service: &str,
) -> Option<(CheckStatus, String)> {
    match reply.answer.first() {
        Some(info) if service.is_empty() || info.services.iter().any(|row| row.id == service) => {
            let checks = info.checks.iter().map(|check| &**check);
            Some(worst(checks.filter(|check| {
                check.service_id == service || check.service_id.is_empty()
            })))
        }
        _ if reply.filtered => None,
        _ if service.is_empty() => Some((
            CheckStatus::Critical,
            format!("Node {node} could not be found"),
        )),
        _ => Some(missing(service, node)),
    }
}

fn hidden(node: &str, service: &str) -> String {
    match service {
        "" => format!("Node {node} cannot be read: the token of this check needs node:read on it"),
        _ => format!(
            "Service {service} could not be found on node {node}, or the token of this check lacks node:read or service:read for it"
        ),
    }
}
