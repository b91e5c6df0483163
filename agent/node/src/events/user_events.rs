//! User events: fires them, and receives those that are addressed to this agent.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::remote_exec;
use crate::limits::Operation;
use crate::recent_events::{Events, Filters};
use crate::{Error, Node};
use agent_acl::{Access, Resource};
use agent_gossip::UserEvent;
use agent_rpc::Request;

/// Timeout for a server of another datacenter to accept an event.
const FIRE_TIMEOUT: Duration = Duration::from_secs(7);

impl Node {
    /// Fires a user event in this handle's datacenter.
    ///
    /// # Errors
    /// If the token may not fire it, this client has not joined, or the other datacenter is not reachable.
    pub async fn fire(&self, event: UserEvent) -> Result<(), Error> {
        self.check_rate_limit(|| Operation::FIRE)?;
        match &self.remote_datacenter {
            None => {
                let holder = self.holder().await?;
                if holder.is_some_and(|h| !h.may(Resource::Event, &event.name, Access::Write)) {
                    return Err(Error::Denied("Permission denied".into()));
                }
                // Its Lamport clock is behind, so the pool would discard the event after the join.
                if !self.is_server() && self.inner.gossip.member_list().len() == 1 {
                    return Err(Error::NoServers);
                }
                self.inner.gossip.fire(event).await;
            }
            Some(datacenter) => {
                let deadline = Instant::now() + FIRE_TIMEOUT;
                let request = || Request::Fire(event.clone());
                self.ask_datacenter(datacenter, request, deadline).await?;
            }
        }
        Ok(())
    }

    /// The newest events that are addressed to this agent.
    pub fn events(&self) -> &Events {
        &self.inner.events
    }
}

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
                    jobs.spawn(super::remote_exec::run_remote_exec(
                        node.with_agent_token(),
                        event,
                    ));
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
