//! Sends a probe to each event loop and vital task, and tracks which of them have responded.

use std::collections::BTreeMap;

use tokio_util::task::AbortOnDropHandle;

use super::verdict::Part;
use agent_env::EventLoop;
use agent_node::{Node, VitalTask};

/// The unanswered probes: at most one for each event loop or task.
#[derive(Default)]
pub(super) struct Probes(BTreeMap<Part, AbortOnDropHandle<()>>);

impl Probes {
    /// Returns the event loops and tasks that have not answered their probe yet.
    pub(super) fn silent(&mut self) -> Vec<Part> {
        self.0.retain(|_, probe| !probe.is_finished());
        self.0.keys().copied().collect()
    }

    /// Sends a new probe to each event loop and task that has answered its previous one.
    pub(super) fn renew(&mut self, node: &Node, raft: Option<&EventLoop>) {
        let threads = &node.env().threads;
        for event_loop in threads.for_requests() {
            self.send(node, &event_loop, &[]);
        }
        if let Some(timers) = threads.for_timers() {
            self.send(node, timers, &[VitalTask::Gossip]);
        }
        if let Some(raft) = raft {
            self.send(node, raft, &[VitalTask::Raft, VitalTask::StateMachine]);
        }
    }

    /// Probes an event loop and the given tasks on it. The probes run on that event loop, so that the locks they take cannot
    /// block the watchdog.
    fn send(&mut self, node: &Node, event_loop: &EventLoop, tasks: &[VitalTask]) {
        for task in tasks.iter().copied().map(Some).chain([None]) {
            let part = Part {
                task,
                thread: event_loop.thread,
                thread_name: event_loop.name,
            };
            self.0.entry(part).or_insert_with(|| {
                AbortOnDropHandle::new(match task {
                    Some(task) => event_loop.handle.spawn(node.own_health().probe(task)),
                    None => event_loop.handle.spawn(async {}),
                })
            });
        }
    }
}
