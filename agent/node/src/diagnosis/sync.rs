//! Services and checks of the queried agent that could not be synced to the catalog, stored, or loaded.

use super::list;
use crate::ClusterObservations;
use agent_local::{Cause, Refusal, Unsynced};
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

/// The anti-entropy sync problems, one for each cause.
pub(super) fn not_synced(observed: &ClusterObservations) -> impl Iterator<Item = Problem> {
    Cause::ALL
        .into_iter()
        .filter_map(|cause| problem(observed, cause))
}

pub(super) fn not_stored(observed: &ClusterObservations) -> Option<Problem> {
    let node = &observed.node;
    let error = observed.store_error.as_ref()?;
    let what = format!(
        "The agent on {node} cannot store changes of its services and checks: {error}. It refuses registrations, and a restart may undo recent changes."
    );
    let remedy = format!(
        "On {node}, free space in the data directory, or make it writable. The agent then stores the changes by itself. Do not restart it before it has done so."
    );
    Some(Problem::new(
        Kind::NotStored,
        Severity::Warning,
        what,
        vec![Step::manual(remedy)],
    ))
}

pub(super) fn not_loaded(observed: &ClusterObservations) -> Option<Problem> {
    let files: Vec<_> = observed
        .damaged_files
        .iter()
        .map(|path| path.to_string_lossy())
        .collect();
    let node = &observed.node;
    let names = list(&files);
    let what = format!(
        "The agent on {node} could not load {names}, so the services in these files are missing, and the checks in them do not run."
    );
    let remedy = format!(
        "On {node}, repair these files, or delete them and register their services and checks again. The agent's log says what is wrong with each. Then restart the agent."
    );
    (!files.is_empty()).then(|| {
        Problem::new(
            Kind::NotStored,
            Severity::Warning,
            what,
            vec![Step::manual(remedy)],
        )
    })
}

fn problem(observed: &ClusterObservations, cause: Cause) -> Option<Problem> {
    let node = &observed.node;
    let report = &observed.sync;
    let mut rows: Vec<&Unsynced> = report
        .rows
        .iter()
        .filter(|row| row.refusal.cause == cause)
        .collect();
    rows.sort_by_key(|row| !row.is_bad_news);
    let unread = report
        .unread
        .as_ref()
        .filter(|refusal| refusal.cause == cause);

    let reason = |refusal: &Refusal| refusal.text.trim_end_matches('.').to_owned();
    let mut what = Vec::new();
    let mut severity = Severity::Warning;
    if let Some(first) = rows.first() {
        let names: Vec<String> = rows
            .iter()
            .map(|unsynced| unsynced.row.to_string())
            .collect();
        let names = list(&names);
        let reason = reason(&first.refusal);
        what.push(format!(
            "The agent on {node} cannot sync {names} to the catalog: {reason}."
        ));
        if first.is_bad_news {
            what.push("Instances that have failed or are gone may still get traffic.".to_owned());
            severity = Severity::Critical;
        }
    }
    what.extend(unread.map(|refusal| format!(
        "The agent on {node} cannot read its services and checks from the catalog, so it cannot remove stale ones: {}.",
        reason(refusal)
    )));

    let steps = match cause {
        _ if what.is_empty() => return None,
        Cause::Acl => token_steps(observed, &rows, unread),
        Cause::Quota => vec![Step::agent(
            "Delete unneeded data, or raise the state quota. The agent retries by itself. See what fills the state:",
            "operator usage state",
            &[],
        )],
        Cause::Limit => vec![
            Step::agent(
                "Find the client that exhausts the rate limit, and stop it. The agent retries by itself:",
                "top",
                &["-sort=writes", "-once"],
            ),
            Step::agent(
                "Or raise the limit: `limits.rpc_rate` of this agent, `limits.request_limits` of the servers, or a limit that this command lists:",
                "operator limit",
                &[],
            ),
        ],
        Cause::Unavailable => vec![Step::manual(
            "The agent retries by itself. If this lasts, run `agent status` on the leader, and check the network to its server port.",
        )],
        Cause::Rejected => vec![Step::manual(
            "Fix the cause given in the message, in the registration or in the agent's configuration. The agent retries by itself.",
        )],
    };

    Some(Problem::new(
        Kind::NotSynced,
        severity,
        what.join(" "),
        steps,
    ))
}

fn token_steps(
    observed: &ClusterObservations,
    rows: &[&Unsynced],
    unread: Option<&Refusal>,
) -> Vec<Step> {
    let node = &observed.node;
    let datacenter = &observed.datacenter;
    let mut steps = Vec::new();
    if unread.is_some() || rows.iter().any(|row| row.needs_agent_token) {
        steps.push(Step::agent(
            format!("Create a token for the agent, with node:write on {node}:"),
            "acl token create",
            &[&format!("-node-identity={node}:{datacenter}")],
        ));
        steps.push(Step::manual(format!(
            "On {node}, run `agent acl set-agent-token agent SECRET` with its secret. Also put it into `acl.tokens.agent`, unless `acl.enable_token_persistence` is on."
        )));
    }
    if rows.iter().any(|row| !row.needs_agent_token) {
        steps.push(Step::manual(
            "Register each of these services and checks again with a valid token that has service:write on the service, or node:write for a check of the node. For a check that is part of a service definition, register that service again. For a definition in a file, set its `token` or `acl.tokens.config_file_service_registration`, and run `agent reload`.",
        ));
    }
    steps
}
