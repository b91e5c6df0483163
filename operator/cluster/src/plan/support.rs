//! The supporting objects: mounted Secrets, the ServiceAccount, the shared ConfigMap, Services, the disruption budget, network
//! policies, the DaemonSet and the sizes of the volumes.

use k8s_openapi::api::core::v1::Service;

use super::{Context, Draft, Purpose, Task, claims, config_files, node_agents, secrets, services};
use crate::diff::holds;
use crate::node_agents::Progress;
use crate::objects::{self, Kind, Object};
use crate::observe::external_access::Balancers;
use crate::snapshot::{LiveObject, LiveSupport};
use crate::steady_check::Versions;
use crate::volumes::VolumeSizes;
use crate::{Error, names};
use operator_apply::Write;
use operator_plan::observe::{Agent, BootstrapState};
use operator_plan::plan::rollout::{Record, Role, Target};
use operator_plan::plan::{Mode, Step};
use operator_plan::problem::{Blocks, Problem};

/// Inputs of the supporting objects. While they do not change and no watch reports a change, the
/// objects need not be read again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SupportState {
    generation: Option<i64>,
    evictable: i32,
    /// Whether the bootstrap is complete.
    bootstrapped: bool,
    recorded: bool,
    /// Resource versions of the cluster's Secrets.
    secrets: Versions,
    /// Whether every wanted server is a caught-up voter and all others respond, so that recovery orders are no
    /// longer needed.
    whole: bool,
    /// The template that the DaemonSet should have.
    daemon_target: Target,
    daemon_rollout: Option<Record>,
    daemon_progress: Option<Progress>,
    /// Sizes of the volumes, which the spec may ask to grow.
    volumes: VolumeSizes,
    /// Whether the servers are stopped by `spec.hibernate`, or are starting again after it.
    hibernated: bool,
    balancers: Balancers,
    holds_spec: bool,
    /// Whether a changed configuration is being checked.
    has_unchecked: bool,
    /// Whether applications are kept out until the data is restored.
    owes_restore: bool,
}

impl SupportState {
    pub(super) fn of(context: &Context<'_>) -> Self {
        let Context {
            state,
            observed,
            objects,
            rollouts,
            ..
        } = context;
        let wanted = context.desired.wanted();
        let whole = wanted.iter().all(|slot| state.caught_up(slot))
            && !observed.servers.values().any(Agent::is_silent);
        let has_last_copy =
            (state.flagged().is_some() && !whole) || state.depends_on_deleted_claims();
        let daemon_set = objects.daemon_set.as_ref();
        SupportState {
            generation: context.cluster.metadata.generation,
            evictable: evictable(
                state.voters(),
                wanted.len(),
                has_last_copy || has_two_servers(context),
            ),
            bootstrapped: state.bootstrapped(),
            recorded: matches!(observed.bootstrap, BootstrapState::Done(_)),
            secrets: context.snapshot.secrets.watched.clone(),
            whole,
            daemon_target: rollouts.workload_target(Role::NodeAgents),
            daemon_rollout: rollouts.record(Role::NodeAgents).cloned(),
            daemon_progress: daemon_set.map(|set| Progress::of(set, &objects.node_agents)),
            volumes: objects.volume_sizes(context.name),
            hibernated: observed.hibernation.is_some(),
            balancers: context.facts.balancers.clone(),
            holds_spec: rollouts.holds_spec(),
            has_unchecked: observed.image_check.is_some(),
            owes_restore: observed.owes_restore,
        }
    }
}

/// Number of servers that a node drain may evict at a time.
///
/// It is 0 with one or two voters, because the quorum then needs every voter; a single-server cluster is the exception. It is
/// also 0 if `needed` is set. The caller sets `needed` while the first server has the only copy of the data, while the data
/// depends on claims that are being deleted, and during a step that leaves two servers, because a drain may follow
/// immediately.
fn evictable(voters: usize, wanted: usize, needed: bool) -> i32 {
    let each_counts = voters == 2 || (voters == 1 && wanted > 1);
    if needed || each_counts { 0 } else { 1 }
}

/// Whether the cluster has two servers, or will have after this step. With two voters, losing one loses the quorum, and the
/// disruption budget cannot know that, because it only counts pods. Three servers need no special case: three ready pods are
/// three voters, and the budget refuses an eviction as soon as one is missing.
fn has_two_servers(context: &Context<'_>) -> bool {
    let replicas = context.objects.replicas(Mode::Server);
    let left = match context.step {
        Step::RemoveServer { .. } => replicas.saturating_sub(1),
        _ => replicas,
    };
    left == 2 || (left < 2 && context.desired.servers > 1)
}

/// Creates, updates and deletes the supporting objects. If they were not read, only repeats their known problems.
pub(super) fn tasks(context: &Context<'_>, draft: &mut Draft) -> Vec<Task> {
    let Some(live) = &context.snapshot.details.support else {
        let applied = context.snapshot.recall.support.iter();
        return applied
            .flat_map(|applied| &applied.problems)
            .map(known_problem)
            .collect();
    };
    let cluster = context.cluster;
    let state = SupportState::of(context);
    let converge =
        |object: &dyn Object| Task::attempt(Purpose::Support, converge(context, live, object));

    // Pods need the Secrets and the ServiceAccount, so these come first.
    let mut tasks = mounted_secrets(context, live);
    tasks.push(Task::new(
        Purpose::Support,
        secrets::follow_retention(context),
    ));
    tasks.extend(objects::account(cluster).map(|account| converge(&account)));
    tasks.push(Task::attempt(
        Purpose::Support,
        shared_config(context, live, &state),
    ));

    for service in objects::services(cluster, state.owes_restore)
        .iter()
        .chain(&state.balancers.services(cluster))
    {
        tasks.push(Task::attempt(
            Purpose::Support,
            converge_service(context, live, service),
        ));
    }
    for policy in objects::policies(cluster, state.evictable) {
        tasks.push(converge(&*policy));
    }
    tasks.extend(
        state
            .balancers
            .config_map(cluster)
            .map(|addresses| converge(&addresses)),
    );

    let is_hibernating = state.hibernated || cluster.spec.hibernate;
    let may_serve = state.bootstrapped && !state.owes_restore && !is_hibernating;
    if cluster.spec.client_daemon_set && may_serve {
        let listed = find(
            context,
            live,
            Kind::DaemonSet,
            &names::client_agent(context.name),
        );
        let writes = listed.map(|_| Vec::from_iter(node_agents::converge(context, draft)));
        tasks.push(Task::attempt(Purpose::Support, writes).needing(Blocks::Clients));
    }

    tasks.extend(delete_unwanted(context, live, &state));
    tasks.extend(claims::expand(context));
    tasks.extend(state.balancers.problems().iter().map(known_problem));
    tasks
}

/// A task that reports a problem which no write can solve.
fn known_problem(problem: &Problem) -> Task {
    Task::new(Purpose::Support, [Write::Fail(problem.clone().into())])
}

/// A task that deletes an unused object. A refusal is ignored, so that it blocks no agent.
pub(super) fn clean_up(delete: Write) -> Task {
    Task::new(Purpose::Object, [delete]).or_if_refused(Task::new(Purpose::Object, []))
}

/// The existing object with this kind and name. Fails if the operator may not list the kind.
fn find<'a>(
    context: &Context<'_>,
    live: &'a LiveSupport,
    kind: Kind,
    name: &str,
) -> Result<Option<&'a LiveObject>, Error> {
    match live.get(&kind) {
        Some(Ok(all)) => Ok(all.get(name)),
        Some(Err(refusal)) => Err(context.owner.refused(kind, name, &refusal.message).into()),
        None => Ok(None),
    }
}

/// Applies the object unless the existing one has all of its fields.
fn converge(
    context: &Context<'_>,
    live: &LiveSupport,
    object: &dyn Object,
) -> Result<Vec<Write>, Error> {
    let found = find(context, live, object.kind(), object.name())?;
    if found.is_some_and(|found| holds(&found.value, &object.to_json())) {
        return Ok(Vec::new());
    }
    Ok(vec![
        context.apply(object, found.map(|found| &found.metadata)),
    ])
}

fn converge_service(
    context: &Context<'_>,
    live: &LiveSupport,
    service: &Service,
) -> Result<Vec<Write>, Error> {
    match find(context, live, Kind::Service, service.name())? {
        Some(found) => {
            let live: Service = serde_json::from_value(found.value.clone())?;
            services::converge(context, &live, service)
        }
        None => Ok(vec![context.apply(service, None)]),
    }
}

/// Updates the Secrets that server and client pods mount.
fn mounted_secrets(context: &Context<'_>, live: &LiveSupport) -> Vec<Task> {
    let Some(own) = &context.snapshot.secrets.own else {
        return Vec::new();
    };
    let writes = |server: bool| {
        let object = objects::agent_secrets(context.cluster, own, server);
        let found = find(context, live, Kind::Secret, object.name())?;
        if let Some(found) = found {
            // Check the owner first: an earlier resource's Secret has the same data, but is about to be deleted.
            context.owner.check(Kind::Secret, &found.metadata)?;
            if found.value["data"] == object.to_json()["data"] {
                return Ok(Vec::new());
            }
        }
        Ok(vec![
            context.apply(&object, found.map(|found| &found.metadata)),
        ])
    };

    let task =
        |server| secrets::after_storing(context, Task::attempt(Purpose::Support, writes(server)));
    vec![task(true), task(false)]
}

/// Writes the ConfigMap that all agents share. Its recovery orders are kept until all servers have caught up.
fn shared_config(
    context: &Context<'_>,
    live: &LiveSupport,
    state: &SupportState,
) -> Result<Vec<Write>, Error> {
    let (mut config, found) = config_files::shared_config(context);
    let Some(found) = found else {
        return converge(context, live, &config);
    };

    let files = config.data.get_or_insert_default();
    let mut has_leftovers = false;
    for (key, text) in found.data.iter().flatten() {
        match key.as_str() {
            names::RECOVERY | names::CLONE | names::MOVED if state.whole => has_leftovers = true,
            // Keep the clone and move orders, because no later step would write them again.
            names::CLONE | names::MOVED => {
                files.insert(key.clone(), text.clone());
            }
            _ => has_leftovers |= key.starts_with(names::UNCHECKED) && !files.contains_key(key),
        }
    }
    if has_leftovers {
        return Ok(vec![context.apply(&config, Some(&found.metadata))]);
    }
    converge(context, live, &config)
}

fn delete_unwanted(context: &Context<'_>, live: &LiveSupport, state: &SupportState) -> Vec<Task> {
    let mut unwanted = objects::unwanted(context.cluster);
    unwanted.extend(state.balancers.unwanted(context.name));
    // The permit is only withdrawn once the cluster ID has been read back from the API server. No step runs before that.
    if state.recorded {
        unwanted.push((Kind::ConfigMap, names::permit(context.name)));
    }

    let delete = |(kind, name): (Kind, String)| {
        let found = &find(context, live, kind, &name).ok()??.metadata;
        let is_own = context.owner.controls(found);
        is_own.then(|| Task::new(Purpose::Support, [Write::delete(kind, found)]))
    };
    unwanted.into_iter().filter_map(delete).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_evicts_no_server_that_the_quorum_needs() {
        let all = |voters: usize, wanted: usize| evictable(voters, wanted, false);
        // Scaling from one server to three, and back.
        assert_eq!([all(1, 1), all(1, 3), all(2, 3), all(3, 3)], [1, 0, 0, 1]);
        assert_eq!([all(3, 1), all(2, 1), all(1, 1)], [1, 0, 1]);
        // One of three servers was lost and removed.
        assert_eq!(all(2, 3), 0);
        assert_eq!([all(5, 5), all(4, 5)], [1, 1]);
        assert_eq!(evictable(1, 1, true), 0);
    }
}
