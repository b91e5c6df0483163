//! Sends a probe to each event loop and vital task, and sees which of them have responded.

use std::collections::BTreeMap;

use tokio_util::task::AbortOnDropHandle;

use super::verdict::Part;
use crate::node::{Node, VitalTask};
use agent_env::EventLoop;

/// The probes that are under way: one for each part.
#[derive(Default)]
pub(super) struct Probes(BTreeMap<Part, AbortOnDropHandle<()>>);

impl Probes {
    /// The parts whose probe is still under way.
    pub(super) fn silent(&mut self) -> Vec<Part> {
        self.0.retain(|_, probe| !probe.is_finished());
        self.0.keys().copied().collect()
    }

    /// Sends a probe to each part that is not silent.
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

    /// Probes an event loop and tasks on it. The probes run there too, so that their locks cannot hold up the watchdog.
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
