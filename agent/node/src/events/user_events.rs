//! Receives the user events that are addressed to this agent.

use std::sync::Arc;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::JoinSet;

use super::remote_exec;
use crate::Node;
use crate::recent_events::Filters;
use agent_gossip::UserEvent;

/// Stores the events that are addressed to this agent, and runs remote exec jobs, until gossip ends.
pub(crate) async fn follow_user_events(node: Node, mut received: Receiver<Arc<UserEvent>>) {
    // Remote exec jobs are aborted with this task.
    let mut jobs = JoinSet::new();
    loop {
        while jobs.try_join_next().is_some() {}
        match received.recv().await {
            Ok(event)
                if event.name == agent_types::remote_exec::EVENT && is_recipient(&node, &event) =>
            {
                if node.inner.config.disable_remote_exec {
                    tracing::info!(target: "agent", "ignoring remote exec event, disabled.: event_name={} event_id={}", event.name, event.id);
                } else if jobs.len() >= remote_exec::JOBS_MAX {
                    tracing::warn!(target: "agent", "ignoring remote exec event, too many are running already: event_id={}", event.id);
                } else {
                    let scope = node.scope.with_caller(node.tokens().agent());
                    let router = node.inner.router.clone();
                    jobs.spawn(remote_exec::run_remote_exec(router, scope, event));
                }
            }
            Ok(event) if is_recipient(&node, &event) => node.inner.events.push(event),
            Ok(_) => {}
            Err(RecvError::Lagged(lost)) => {
                tracing::warn!(target: "agent", "user events were lost because they were not read fast enough: lost={lost}");
            }
            Err(RecvError::Closed) => return,
        }
    }
}

fn is_recipient(node: &Node, event: &UserEvent) -> bool {
    let services = node.local().services();
    let own = services
        .iter()
        .map(|(id, own)| (id.as_str(), &*own.row.tags));
    Filters::of(event).matches(&node.inner.config.node_name, own)
}
