//! Writes the audit log records that `agent-http` creates.
//!
//! Each sink has a queue and a thread, and only that thread accesses the file. If the disk is full or stalled, records are
//! dropped and counted, and requests are not delayed.

use std::fs;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::file::{LogFile, is_moved};
use agent_config::AuditSink;
use agent_env::Clock;
use agent_metrics::{Counter, Metrics};

/// Maximum number of bytes queued for one sink: about 15,000 records.
const QUEUED_BYTES_MAX: usize = 8 << 20;

/// Time between two checks whether another program has moved or deleted the file, in milliseconds.
const CHECK_INTERVAL_MS: u64 = 1000;

/// Minimum interval between two errors about one sink in the agent's log, in milliseconds.
const ERROR_INTERVAL_MS: u64 = 60_000;

/// The audit log of an agent.
pub struct AuditLog {
    sinks: Vec<(mpsc::Sender<Message>, Arc<Backlog>)>,
}

enum Message {
    Record(Arc<str>),
    /// Acknowledged when all earlier records have been written or lost.
    Flush(oneshot::Sender<()>),
}

/// State shared between a sink's thread and the request handlers.
struct Backlog {
    queued_bytes: AtomicUsize,
    /// Number of lost records that have not been reported in the file yet.
    unreported: AtomicU64,
    lost: Counter,
}

impl Backlog {
    fn lose_record(&self) {
        self.unreported.fetch_add(1, Ordering::Relaxed);
        self.lost.count();
    }
}

impl AuditLog {
    /// Starts a thread for each sink. A sink whose thread cannot be started loses all records.
    pub fn start(sinks: &[AuditSink], clock: &Arc<dyn Clock>, metrics: &Metrics) -> Self {
        let start = |sink: &AuditSink| {
            let (queue, messages) = mpsc::channel();
            let backlog = Arc::new(Backlog {
                queued_bytes: AtomicUsize::new(0),
                unreported: AtomicU64::new(0),
                lost: metrics.counter("audit.lost", &[("sink", &sink.name)]),
            });
            let writer = Writer {
                sink: sink.clone(),
                backlog: Arc::clone(&backlog),
                clock: Arc::clone(clock),
                output: None,
                checked_ms: 0,
                reported_ms: None,
            };
            let thread = std::thread::Builder::new().name("audit".to_owned());
            if let Err(error) = thread.spawn(move || writer.run(&messages)) {
                tracing::error!(target: "agent", sink = sink.name, %error, "Cannot start the audit log, records are lost: raise the limit of threads, and restart the agent");
            }
            (queue, backlog)
        };
        let sinks = sinks.iter().map(start).collect();
        Self { sinks }
    }

    /// Queues a record for every sink. Never blocks.
    pub fn record(&self, unix_ms: u64, payload: &Value) {
        let line: Arc<str> = line(unix_ms, payload).into();
        for (queue, backlog) in &self.sinks {
            let add =
                |queued: usize| Some(queued + line.len()).filter(|sum| *sum <= QUEUED_BYTES_MAX);
            let reserved =
                backlog
                    .queued_bytes
                    .try_update(Ordering::Relaxed, Ordering::Relaxed, add);
            if reserved.is_err() || queue.send(Message::Record(Arc::clone(&line))).is_err() {
                backlog.lose_record();
            }
        }
    }

    /// Waits up to `limit` until the queued records are written.
    pub async fn flush(&self, limit: Duration) {
        let flushed = self.sinks.iter().filter_map(|(queue, _)| {
            let (done, flushed) = oneshot::channel();
            queue.send(Message::Flush(done)).ok().map(|()| flushed)
        });
        if tokio::time::timeout(limit, futures::future::join_all(flushed))
            .await
            .is_err()
        {
            tracing::warn!(target: "agent", "The last records of the audit log are lost: writing them to the file timed out");
        }
    }
}

/// Checks that a sink's file can be opened, and creates it.
///
/// # Errors
/// When the path or its permissions are wrong. Transient errors, such as a full disk, are left to the sink's retries.
pub fn check(sink: &AuditSink, now_ms: u64) -> io::Result<()> {
    use io::ErrorKind::{IsADirectory, NotADirectory, PermissionDenied, ReadOnlyFilesystem};

    // Opening a pipe would wait for its reader.
    if sink
        .path
        .metadata()
        .is_ok_and(|found| !found.is_file() && !found.is_dir())
    {
        return Ok(());
    }
    match open(sink, now_ms) {
        Err(error)
            if matches!(
                error.kind(),
                IsADirectory | NotADirectory | PermissionDenied | ReadOnlyFilesystem
            ) =>
        {
            Err(error)
        }
        _ => Ok(()),
    }
}

/// A time in RFC 3339 format, in UTC.
pub fn timestamp(unix_ms: u64) -> String {
    let time = jiff::Timestamp::from_millisecond(unix_ms.cast_signed());
    format!("{:.3}", time.unwrap_or(jiff::Timestamp::MAX))
}

fn line(unix_ms: u64, payload: &Value) -> String {
    let created = timestamp(unix_ms);
    format!("{{\"created_at\":\"{created}\",\"event_type\":\"audit\",\"payload\":{payload}}}\n")
}

/// The thread of one sink.
struct Writer {
    sink: AuditSink,
    backlog: Arc<Backlog>,
    clock: Arc<dyn Clock>,
    output: Option<Output>,
    /// When the path was last compared with the open file.
    checked_ms: u64,
    /// When the last error was logged.
    reported_ms: Option<u64>,
}

enum Output {
    File(LogFile),
    /// A device, a pipe or standard output. These are not rotated.
    Stream(fs::File),
}

impl Writer {
    fn run(mut self, messages: &mpsc::Receiver<Message>) {
        // Open the file before the first request, so that a wrong path is reported at startup.
        match open(&self.sink, self.clock.unix_ms()) {
            Ok(output) => self.output = Some(output),
            Err(error) => self.report("Cannot open the audit log, will retry", &error),
        }
        for message in messages {
            match message {
                Message::Record(line) => {
                    if let Err(error) = self.write_gap().and_then(|()| self.write(&line)) {
                        self.backlog.lose_record();
                        self.report("Cannot write the audit log, records are lost", &error);
                    }
                    self.backlog
                        .queued_bytes
                        .fetch_sub(line.len(), Ordering::Relaxed);
                }
                Message::Flush(done) => {
                    // Ignore the error: the agent is stopping, and has already logged why records are lost.
                    let _ = self.write_gap();
                    let _ = done.send(());
                }
            }
        }
    }

    /// Writes the number of lost records, if there are any.
    fn write_gap(&mut self) -> io::Result<()> {
        let count = self.backlog.unreported.load(Ordering::Relaxed);
        if count == 0 {
            return Ok(());
        }
        let payload = json!({"version": "1", "type": "RecordsLost", "count": count});
        self.write(&line(self.clock.unix_ms(), &payload))?;
        self.backlog.unreported.fetch_sub(count, Ordering::Relaxed);
        let error = io::Error::other(format!("{count} records were not written"));
        self.report("The audit log has a gap", &error);
        Ok(())
    }

    fn write(&mut self, line: &str) -> io::Result<()> {
        let now_ms = self.clock.unix_ms();
        if now_ms.abs_diff(self.checked_ms) >= CHECK_INTERVAL_MS {
            self.checked_ms = now_ms;
            self.output.take_if(|output| match output {
                Output::File(file) => file.is_moved(),
                Output::Stream(stream) => is_moved(&self.sink.path, stream),
            });
        }
        let output = match &mut self.output {
            Some(output) => output,
            None => self.output.insert(open(&self.sink, now_ms)?),
        };
        let (rotated, written) = match output {
            Output::File(file) => (file.rotate_if_due(now_ms.cast_signed()), file.append(line)),
            Output::Stream(stream) => (Ok(()), stream.write_all(line.as_bytes())),
        };
        if let Err(error) = rotated {
            self.report("Cannot rotate the audit log", &error);
        }
        written
    }

    fn report(&mut self, what: &str, error: &io::Error) {
        let now_ms = self.clock.unix_ms();
        if self
            .reported_ms
            .is_none_or(|last| now_ms.abs_diff(last) >= ERROR_INTERVAL_MS)
        {
            self.reported_ms = Some(now_ms);
            let sink = &self.sink.name;
            let path = self.sink.path.display();
            tracing::error!(target: "agent", sink, %path, %error, "{what}");
        }
    }
}

fn open(sink: &AuditSink, now_ms: u64) -> io::Result<Output> {
    let path = &sink.path;
    // Under systemd, standard output is a socket, which cannot be opened by path.
    if path == Path::new("/dev/stdout") {
        return Ok(Output::Stream(
            io::stdout().as_fd().try_clone_to_owned()?.into(),
        ));
    }
    // Symbolic links are not rotated either, because /dev/stderr may point to a file.
    if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        return fs::File::options()
            .create(true)
            .mode(sink.mode)
            .append(true)
            .open(path)
            .map(Output::Stream);
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    LogFile::open_file(
        path.clone(),
        sink.rotation,
        Some(sink.mode),
        now_ms.cast_signed(),
    )
    .map(Output::File)
}

#[cfg(test)]
mod tests;
