//! Decides which parts of an agent (event loops and vital tasks) are stuck. Does no I/O.
//!
//! A late response does not prove that a part is stuck: it may be waiting for the disk, for a CPU core, or for long-running work.
//! Unresponsive time therefore counts only while the kernel's thread states rule out these causes.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use agent_env::{DiskActivity, RunState, ThreadId, ThreadState};
use agent_node::VitalTask;

/// Time between two observations.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// How long an event loop or task may sleep without answering its probe before it counts as stuck. The value is far above any
/// timeout that they wait for.
const SLEEP_TIME_MAX: Duration = Duration::from_secs(30);

/// CPU time after which an unresponsive thread counts as being in an endless loop. The longest tasks take about a second.
const CPU_TIME_MAX: Duration = Duration::from_secs(120);

/// How long a resource shortage is assumed to last after its latest error. Tasks that are blocked by a shortage retry every
/// second.
const SHORTAGE_TIME: Duration = Duration::from_secs(5);

/// The threads of the process.
pub(super) type ThreadStates = BTreeMap<ThreadId, ThreadState>;

/// An event loop or task that the watchdog probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Part {
    /// The task; `None` for the event loop of the thread itself.
    pub(super) task: Option<VitalTask>,
    pub(super) thread: ThreadId,
    /// Name of the thread, and the name prefix of its worker threads.
    pub(super) thread_name: &'static str,
}

/// The state of the process at one moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    /// Time since the previous observation.
    pub(super) elapsed: Duration,
    /// The event loops and tasks that have not answered their probe since the previous observation.
    pub(super) silent: Vec<Part>,
    pub(super) disk: DiskActivity,
    /// The kernel's state of each thread. Empty if all probes were answered, or if the kernel does not report thread states.
    pub(super) threads: ThreadStates,
}

/// State accumulated from earlier observations.
#[derive(Debug, Default)]
pub(super) struct History {
    silences: BTreeMap<Part, Silence>,
    threads: ThreadStates,
}

/// Time that an event loop or task has spent asleep and on the CPU since it last answered a probe.
#[derive(Debug, Clone, Copy, Default)]
struct Silence {
    asleep: Duration,
    on_cpu: Duration,
}

impl History {
    /// Adds an observation, and returns the event loops and tasks that are stuck.
    pub(super) fn observe(&mut self, now: Observation) -> Vec<Part> {
        self.silences.retain(|part, _| now.silent.contains(part));
        // Do not count this interval if the observation is late, because then the whole process was frozen or starved of CPU.
        if now.elapsed <= 2 * INTERVAL && !self.waits_for_disk(&now) {
            for part in &now.silent {
                let added = self.silence(part, &now);
                let silence = self.silences.entry(*part).or_default();
                silence.asleep += added.asleep;
                silence.on_cpu += added.on_cpu;
            }
        }
        self.threads = now.threads;
        let stuck = self.silences.iter().filter(|(_, silence)| {
            silence.asleep >= SLEEP_TIME_MAX || silence.on_cpu >= CPU_TIME_MAX
        });
        stuck.map(|(part, _)| *part).collect()
    }

    /// Whether any thread is blocked on I/O. An unresponsive event loop or task could be waiting for that thread.
    fn waits_for_disk(&self, now: &Observation) -> bool {
        let mut threads = now.threads.iter();
        let oldest_call = now.disk.oldest_call.as_ref();
        oldest_call.is_some_and(|call| call.age >= INTERVAL)
            || threads.any(|(id, thread)| {
                thread.state == RunState::Blocked && self.cpu_used(*id, thread).is_zero()
            })
    }

    /// Returns the sleep time and CPU time since the previous observation that count towards declaring `part` stuck.
    fn silence(&self, part: &Part, now: &Observation) -> Silence {
        let Some(own) = now.threads.get(&part.thread) else {
            return Silence::default();
        };
        let is_asleep = |(id, thread): (&ThreadId, &ThreadState)| {
            thread.state == RunState::Sleeping && self.cpu_used(*id, thread) < now.elapsed / 2
        };
        let asleep = Silence {
            asleep: now.elapsed,
            ..Silence::default()
        };
        let has_shortage = now.disk.since_shortage.is_some_and(|t| t < SHORTAGE_TIME);
        let threads = now.threads.iter();
        let mut workers = threads.filter(|(_, thread)| thread.name.starts_with(part.thread_name));
        match part.task {
            None if is_asleep((&part.thread, own)) => asleep,
            None => Silence {
                on_cpu: self.cpu_used(part.thread, own),
                ..Silence::default()
            },
            Some(VitalTask::Raft | VitalTask::StateMachine) if has_shortage => Silence::default(),
            Some(_) if workers.all(is_asleep) => asleep,
            Some(_) => Silence::default(),
        }
    }

    /// CPU time that a thread has used since the previous observation, or zero if that observation did not include the thread.
    fn cpu_used(&self, id: ThreadId, thread: &ThreadState) -> Duration {
        let before = self.threads.get(&id).unwrap_or(thread);
        thread.cpu_time.saturating_sub(before.cpu_time)
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.task {
            Some(VitalTask::Raft) => f.write_str("Raft"),
            Some(VitalTask::StateMachine) => f.write_str("the state machine"),
            Some(VitalTask::Gossip) => f.write_str("gossip"),
            None => write!(f, "the {} thread {}", self.thread_name, self.thread.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use RunState::{Blocked, Runnable, Sleeping};
    use agent_env::PendingCall;

    const THREAD: Part = Part {
        task: None,
        thread: ThreadId(1),
        thread_name: "raft",
    };
    const RAFT: Part = Part {
        task: Some(VitalTask::Raft),
        ..THREAD
    };

    /// Modifies the observation for a given second. By default, all threads are asleep.
    type Change = fn(&mut Observation, u32);

    /// Returns the second in which an unresponsive part is first reported as stuck, searching up to one hour.
    fn stuck_after(part: Part, change: Change) -> Option<u32> {
        let mut history = History::default();
        (1..=3600).find(|second| {
            !history
                .observe(observation(part, change, *second))
                .is_empty()
        })
    }

    fn observation(part: Part, change: Change, second: u32) -> Observation {
        let mut now = Observation {
            elapsed: INTERVAL,
            silent: vec![part],
            ..Observation::default()
        };
        for id in 1..=3 {
            set(&mut now, id, Sleeping, Duration::ZERO);
        }
        change(&mut now, second);
        now
    }

    fn set(now: &mut Observation, id: u8, state: RunState, cpu_time: Duration) {
        let name = ["raft", "raft-blocking", "requests"][usize::from(id) - 1].to_owned();
        let thread = ThreadState {
            name,
            state,
            cpu_time,
        };
        now.threads.insert(ThreadId(id.into()), thread);
    }

    fn stall(now: &mut Observation, second: u32) {
        now.disk.oldest_call = Some(PendingCall {
            operation: "sync",
            directory: Path::new("/data").into(),
            age: INTERVAL * second,
        });
    }

    #[test]
    fn unresponsive_task_is_not_reported_as_stuck_if_io_or_cpu_load_explains_the_delay() {
        #[rustfmt::skip]
        let reasons: [(&str, &[Part], Change); 10] = [
            ("stalled disk", &[RAFT, THREAD], stall),
            ("stall of another file", &[RAFT, THREAD], |now, _| set(now, 3, Blocked, Duration::ZERO)),
            ("slow disk", &[RAFT], |now, s| set(now, 2, Blocked, INTERVAL * s / 50)),
            ("frozen process", &[RAFT, THREAD], |now, _| now.elapsed = INTERVAL * 600),
            ("no core", &[RAFT, THREAD], |now, _| set(now, 1, Runnable, Duration::ZERO)),
            ("no /proc", &[RAFT, THREAD], |now, _| now.threads.clear()),
            ("rare responses", &[RAFT, THREAD], |now, s| now.silent.retain(|_| s % 30 != 0)),
            ("full disk", &[RAFT], |now, _| now.disk.since_shortage = Some(INTERVAL)),
            ("large restore", &[RAFT], |now, s| set(now, 2, Runnable, INTERVAL * s)),
            ("many entries to apply", &[RAFT], |now, s| set(now, 1, Sleeping, INTERVAL * s)),
        ];
        for (reason, parts, change) in reasons {
            for part in parts {
                assert_eq!(stuck_after(*part, change), None, "{reason}: {part}");
            }
        }
    }

    #[test]
    fn unresponsive_task_is_stuck_if_nothing_explains_the_delay() {
        #[rustfmt::skip]
        let faults: [(&str, Part, Change, u32); 6] = [
            ("deadlock of tasks", RAFT, |_, _| {}, 30),
            ("deadlock of threads", THREAD, |_, _| {}, 30),
            ("while requests keep a thread busy", RAFT, |now, s| set(now, 3, Runnable, INTERVAL * s), 30),
            ("after a stall", RAFT, |now, s| if s <= 100 { stall(now, s) }, 130),
            ("after a shortage", RAFT, |now, s| now.disk.since_shortage = Some(INTERVAL * s), 34),
            ("endless loop", THREAD, |now, s| set(now, 1, Runnable, INTERVAL * s), 121),
        ];
        for (fault, part, change, second) in faults {
            assert_eq!(stuck_after(part, change), Some(second), "{fault}");
        }
    }

    #[test]
    fn task_is_no_longer_stuck_once_it_responds() {
        let mut history = History::default();
        let verdicts = (1..=40).map(|second| history.observe(observation(RAFT, |_, _| {}, second)));
        assert_eq!(verdicts.last(), Some(vec![RAFT]));
        assert_eq!(history.observe(Observation::default()), []);
    }
}
