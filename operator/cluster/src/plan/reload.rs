//! Tells agents to reload changed settings. [`operator_plan::plan`] decides when servers and clients reload.

use agent_client::api::agent;
use kube::ResourceExt as _;
use serde_json::json;

use super::{Context, Purpose, Task};
use crate::agents::Target;
use crate::names;
use crate::objects::Kind;
use operator_apply::{Call, Write};

/// Maximum number of node agents that are reloaded at once.
const NODE_AGENTS_MAX: usize = 50;

/// Tells these servers and clients to reload. Fails if one of them rejects its new configuration.
pub(super) fn reload(context: &Context<'_>, agents: &[String]) -> Write {
    tell_all(targets(context, agents))
}

/// Annotates the pods of these agents. That makes the kubelet refresh their mounted files immediately instead of within a minute
/// or two.
pub(super) fn refresh_files(context: &Context<'_>, agents: &[String]) -> Vec<Task> {
    // Add a suffix during a rollback, so that the annotation changes then too.
    let direction = if context.rollouts.holds_spec() {
        "-back"
    } else {
        ""
    };
    let hash = format!("{}{direction}", context.desired.full_revision());

    let mut tasks = Vec::new();
    for pod in &context.objects.pods {
        let name = pod.name_any();
        let is_reloaded = targets(context, agents).any(|target| target.pod == name);
        if is_reloaded && pod.annotations().get(names::RELOAD) != Some(&hash) {
            let patch = json!({"metadata": {"annotations": {names::RELOAD: hash}}});
            let write = Write::PatchIfPresent {
                kind: Kind::Pod,
                name,
                patch,
            };
            tasks.push(Task::new(Purpose::BestEffort, [write]));
        }
    }
    tasks
}

/// Reloads the node agents that have outdated settings. Returns a message about them, or `None` if there are none.
pub(super) fn node_agents(context: &Context<'_>) -> Option<(Option<Write>, String)> {
    let outdated = match context.snapshot.details.outdated_node_agents.as_ref()? {
        Ok(outdated) => outdated,
        Err(error) => return Some((None, error.clone())),
    };
    let (first, others) = outdated.settings.split_first()?;

    let others = match others.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let awaited = format!(
        "client agents have not loaded the changed configuration yet (the kubelet updates the mounted files within a minute or two): {}{others}",
        first.pod
    );

    // No server has tried the clients' own settings, so one agent goes first.
    let count = if outdated.is_any_updated {
        NODE_AGENTS_MAX
    } else {
        1
    };
    let write = tell_all(outdated.settings.iter().take(count));
    Some((Some(write), awaited))
}

/// Reloads the node agents that lack their mark. During a rollout, Kubernetes replaces them anyway.
pub(super) fn unmarked_node_agents(context: &Context<'_>) -> Option<Write> {
    let outdated = context.snapshot.details.outdated_node_agents.as_ref()?;
    let unmarked = &outdated.as_ref().ok()?.unmarked;
    if unmarked.is_empty() || super::node_agents::is_rolling(context.objects) {
        return None;
    }
    Some(tell_all(unmarked.iter().take(NODE_AGENTS_MAX)))
}

pub(super) fn tell_all<'a>(targets: impl Iterator<Item = &'a Target>) -> Write {
    Write::CallAll(
        targets
            .map(|target| Call::new(target.clone(), agent::reload()))
            .collect(),
    )
}

fn targets<'a>(
    context: &Context<'a>,
    agents: &'a [String],
) -> impl Iterator<Item = &'a Target> + use<'a> {
    let running = context.snapshot.targets.iter();
    running.filter(|target| agents.contains(&target.node))
}
