//! Passes lines to a writer thread, so that a stalled disk or a full pipe does not block the code that logs.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// Maximum number of bytes queued for one output: about 30,000 lines. Further lines are dropped and counted.
const BYTES_MAX: usize = 4 << 20;

/// The queue of lines for one output. The writer thread exits when all clones are dropped.
#[derive(Clone)]
pub(super) struct Queue {
    messages: mpsc::Sender<Message>,
    counts: Arc<Counts>,
}

enum Message {
    Line(Arc<str>),
    /// The sender is dropped when all earlier lines have been written.
    Flush(mpsc::Sender<()>),
}

#[derive(Default)]
struct Counts {
    bytes: AtomicUsize,
    dropped: AtomicU64,
}

impl Queue {
    /// Starts the thread that calls `write`. `report` formats the line that reports the number of dropped lines.
    pub(super) fn start(
        mut write: impl FnMut(&str) + Send + 'static,
        report: impl Fn(u64) -> String + Send + 'static,
    ) -> io::Result<Self> {
        let (messages, received) = mpsc::channel();
        let counts = Arc::<Counts>::default();
        let shared = Arc::clone(&counts);
        let run = move || {
            for message in received {
                match message {
                    Message::Line(line) => {
                        write(&line);
                        shared.bytes.fetch_sub(line.len(), Relaxed);
                    }
                    Message::Flush(done) => drop(done),
                }
                // Report dropped lines once the backlog is written, so that the report appears at the position of the gap.
                if shared.bytes.load(Relaxed) == 0 && shared.dropped.load(Relaxed) > 0 {
                    write(&report(shared.dropped.swap(0, Relaxed)));
                }
            }
        };
        let thread = std::thread::Builder::new().name("output".to_owned());
        thread.spawn(run)?;
        Ok(Self { messages, counts })
    }

    /// Queues a line. Never blocks.
    pub(super) fn push(&self, line: Arc<str>) {
        if self.counts.bytes.load(Relaxed) >= BYTES_MAX {
            self.counts.dropped.fetch_add(1, Relaxed);
            return;
        }
        self.counts.bytes.fetch_add(line.len(), Relaxed);
        let _ = self.messages.send(Message::Line(line));
    }

    /// Waits up to `limit` until the queued lines are written.
    pub(super) fn flush(&self, limit: Duration) {
        let (done, is_done) = mpsc::channel();
        let _ = self.messages.send(Message::Flush(done));
        let _ = is_done.recv_timeout(limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_output_does_not_block_and_dropped_lines_are_counted() {
        // Each write waits until the test receives it.
        let (output, written) = mpsc::sync_channel(0);
        let write = move |line: &str| output.send(line.chars().take(9).collect()).unwrap();
        let queue = Queue::start(write, |count| format!("{count} dropped")).unwrap();
        for letter in ["a", "b", "c", "d", "e"] {
            queue.push(letter.repeat(BYTES_MAX / 2).into());
        }
        drop(queue);
        let lines: Vec<String> = written.iter().collect();
        assert_eq!(lines, ["aaaaaaaaa", "bbbbbbbbb", "3 dropped"]);
    }
}
