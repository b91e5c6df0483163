//! The agent's log: Consul's line format, levels that change at run time, and the output of `monitor`.
//!
//! Every event names its module as the tracing target: `tracing::info!(target: "raft", ...)`. `line.rs` lists the modules, and
//! treats events with any other target as library events.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use agent_config::LogSettings;

pub mod audit;
mod file;
pub mod line;
mod queue;
mod syslog;
#[cfg(test)]
mod tests;

use file::LogFile;
use line::Line;
use queue::Queue;

/// Maximum number of lines queued for one slow `monitor`, as in Consul. Further lines are dropped and counted.
const MONITOR_QUEUE_LINES: usize = 512;

/// Maximum time to wait for an output to write its queued lines.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);

/// Writes a line to standard output, or queues it.
type Console = Arc<dyn Fn(Arc<str>) + Send + Sync>;

/// Handle of the process's log. Cloning is cheap.
#[derive(Clone)]
pub struct Log {
    inner: Arc<Inner>,
}

struct Inner {
    /// Rank of the least severe level that the console and the file show.
    level: AtomicU8,
    /// Rank of the least severe level that any output shows, monitors included.
    wanted: AtomicU8,
    json: bool,
    console: Console,
    console_queue: Option<Queue>,
    file: Option<(Arc<Mutex<LogFile>>, Queue)>,
    /// The syslog facility number and the queue.
    syslog: Option<(u8, Queue)>,
    monitors: Mutex<Vec<Sink>>,
}

/// The sending side of a [`Monitor`].
struct Sink {
    level: Level,
    json: bool,
    lines: mpsc::Sender<Arc<str>>,
    dropped: Arc<AtomicU64>,
}

/// Why the log cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log file cannot be opened.
    #[error("cannot write to the log file {}: {source}", path.display())]
    OpenFile {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The thread that writes the lines cannot be started.
    #[error("cannot start a thread for the log: {0}")]
    StartThread(#[source] io::Error),
    /// Tracing is already set up in this process.
    #[error("logging is already set up in this process")]
    SetUpTwice,
}

impl Log {
    /// Sets up tracing for this process: events go to standard output and to the configured log file.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn install(settings: &LogSettings) -> Result<Log, Error> {
        let queue = start_queue(print_line, settings.json)?;
        let console = queue.clone();
        let console = Arc::new(move |line| console.push(line));
        let log = Log::new(settings, console, Some(queue))?;
        let subscriber = tracing_subscriber::registry().with(log.layer());
        tracing::subscriber::set_global_default(subscriber).map_err(|_| Error::SetUpTwice)?;
        // A panic aborts the process, so flush the preceding lines, which may explain the panic.
        let flushed = log.clone();
        let print_panic = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            flushed.flush();
            print_panic(panic);
        }));
        Ok(log)
    }

    /// Creates a log that receives no events, for simulations with many nodes in one process.
    pub fn detached() -> Log {
        Log {
            inner: Arc::new(Inner {
                level: AtomicU8::new(rank(Level::INFO)),
                wanted: AtomicU8::new(rank(Level::INFO)),
                json: false,
                console: Arc::new(|_| {}),
                console_queue: None,
                file: None,
                syslog: None,
                monitors: Mutex::default(),
            }),
        }
    }

    fn new(
        settings: &LogSettings,
        console: Console,
        console_queue: Option<Queue>,
    ) -> Result<Log, Error> {
        let file = settings.file.as_deref();
        let file = file.map(|path| LogFile::open(path, settings.rotation, now_ms()));
        let file = file.map(|file| start_file(file?, Arc::clone(&console), settings.json));
        let syslog = settings
            .syslog
            .map(|facility| start_syslog(facility, Arc::clone(&console), settings.json));
        Ok(Log {
            inner: Arc::new(Inner {
                level: AtomicU8::new(rank(settings.level)),
                wanted: AtomicU8::new(rank(settings.level)),
                json: settings.json,
                console,
                console_queue,
                file: file.transpose()?,
                syslog: syslog.transpose()?,
                monitors: Mutex::default(),
            }),
        })
    }

    fn layer(&self) -> LineLayer {
        LineLayer(Arc::clone(&self.inner))
    }

    /// Sends the events of this thread to the log, until the guard is dropped. For tests.
    pub fn follow_thread(&self) -> tracing::subscriber::DefaultGuard {
        use tracing::Dispatch;
        use tracing::subscriber::NoSubscriber;

        // While only one subscriber exists, tracing assumes that it applies to all threads. A thread without a subscriber would
        // then disable logging for the other threads.
        static OTHERS: std::sync::LazyLock<[Dispatch; 2]> =
            std::sync::LazyLock::new(|| [(); 2].map(|()| Dispatch::new(NoSubscriber::new())));
        std::sync::LazyLock::force(&OTHERS);
        let subscriber = tracing_subscriber::registry().with(self.layer());
        tracing::subscriber::set_default(subscriber)
    }

    /// Sets the least severe level that the console and the file show.
    pub fn set_level(&self, level: Level) {
        self.inner.level.store(rank(level), Ordering::Relaxed);
        self.inner.refresh();
    }

    /// Waits until the queued lines are written. Gives up on a stalled output after a timeout.
    pub fn flush(&self) {
        let file = self.inner.file.iter().map(|(_, queue)| queue);
        let syslog = self.inner.syslog.iter().map(|(_, queue)| queue);
        for queue in self.inner.console_queue.iter().chain(file).chain(syslog) {
            queue.flush(FLUSH_TIME_MAX);
        }
    }

    /// Reopens the log file after logrotate has moved it. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`Error::OpenFile`]; the old file stays in use.
    pub fn reopen(&self) -> Result<(), Error> {
        let Some((file, queue)) = &self.inner.file else {
            return Ok(());
        };
        queue.flush(FLUSH_TIME_MAX);
        file.lock().reopen(now_ms())
    }

    /// Subscribes to future log lines, with a level that is independent of the other outputs.
    pub fn monitor(&self, level: Level, json: bool) -> Monitor {
        let (sender, lines) = mpsc::channel(MONITOR_QUEUE_LINES);
        let dropped = Arc::new(AtomicU64::new(0));
        self.inner.monitors.lock().push(Sink {
            level,
            json,
            lines: sender,
            dropped: Arc::clone(&dropped),
        });
        self.inner.refresh();
        Monitor {
            lines,
            dropped,
            json,
            log: Arc::clone(&self.inner),
        }
    }
}

/// Receives log lines until it is dropped.
pub struct Monitor {
    lines: mpsc::Receiver<Arc<str>>,
    dropped: Arc<AtomicU64>,
    json: bool,
    log: Arc<Inner>,
}

impl Monitor {
    /// Returns the next line, including its line end. Cancel safe.
    ///
    /// If lines were dropped because the caller read too slowly, returns a warning with the number of dropped lines.
    pub async fn next(&mut self) -> Option<Arc<str>> {
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            let message = "log lines were dropped, because this monitor reads too slowly";
            return Some(warning(message, "count", dropped.into(), self.json).into());
        }
        self.lines.recv().await
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.lines.close();
        self.log
            .monitors
            .lock()
            .retain(|sink| !sink.lines.is_closed());
        self.log.refresh();
    }
}

impl Inner {
    /// Updates the most verbose level of all outputs, and the interest that tracing caches for each callsite.
    fn refresh(&self) {
        // Serialize refreshes. Otherwise the call that started first could finish last and store a stale level.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _turn = ONE_AT_A_TIME.lock();
        let monitors = self
            .monitors
            .lock()
            .iter()
            .map(|sink| rank(sink.level))
            .max();
        let level = self.level.load(Ordering::Relaxed);
        self.wanted
            .store(level.max(monitors.unwrap_or(0)), Ordering::Relaxed);
        tracing_core::callsite::rebuild_interest_cache();
    }

    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        let (_, level) = line::shown_as(metadata.target(), *metadata.level());
        rank(level) <= self.wanted.load(Ordering::Relaxed)
    }

    fn write(&self, line: &Line<'_>) {
        // Each format is rendered at most once.
        let mut text = None;
        let mut json = None;
        let mut render = |as_json: bool| -> Arc<str> {
            let slot = if as_json { &mut json } else { &mut text };
            Arc::clone(slot.get_or_insert_with(|| line.print(as_json).into()))
        };
        if rank(line.level) <= self.level.load(Ordering::Relaxed) {
            let printed = render(self.json);
            if let Some((_, queue)) = &self.file {
                queue.push(Arc::clone(&printed));
            }
            if let Some((facility, queue)) = &self.syslog {
                queue.push(syslog::message(*facility, line.level, &printed).into());
            }
            (self.console)(printed);
        }
        for sink in self.monitors.lock().iter() {
            if line.level <= sink.level && sink.lines.try_send(render(sink.json)).is_err() {
                sink.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// The tracing layer that writes events to the log.
struct LineLayer(Arc<Inner>);

impl<S: Subscriber> Layer<S> for LineLayer {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        // Spans are never printed. Disabling them avoids the cost of openraft's many spans. The remaining callsites are events
        // and calls of `enabled!`.
        if !metadata.is_span() && self.0.wants(metadata) {
            Interest::always()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        !metadata.is_span() && self.0.wants(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        // This hint filters out nothing that would be shown. An event's level may be lowered, as for a library's warning, but is
        // never raised.
        Some(match self.0.wanted.load(Ordering::Relaxed) {
            0 => LevelFilter::ERROR,
            1 => LevelFilter::WARN,
            2 => LevelFilter::INFO,
            3 => LevelFilter::DEBUG,
            _ => LevelFilter::TRACE,
        })
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        self.0.write(&Line::of(event, now_ms()));
    }
}

fn start_queue(write: impl FnMut(&str) + Send + 'static, json: bool) -> Result<Queue, Error> {
    let message = "log lines were dropped, because this output was stalled or too slow";
    let report = move |count: u64| warning(message, "count", count.into(), json);
    Queue::start(write, report).map_err(Error::StartThread)
}

/// Starts the thread that writes to the log file. Its errors go to `console`.
fn start_file(
    file: LogFile,
    console: Console,
    json: bool,
) -> Result<(Arc<Mutex<LogFile>>, Queue), Error> {
    let file = Arc::new(Mutex::new(file));
    let written = Arc::clone(&file);
    let write = move |line: &str| {
        if let Err(error) = written.lock().write(line, now_ms()) {
            let message = "Cannot rotate the log file, still writing to the old one";
            console(warning(message, "error", error.to_string().into(), json).into());
        }
    };
    Ok((file, start_queue(write, json)?))
}

/// Starts the thread that writes to syslog. Only the first of consecutive errors is reported to `console`.
fn start_syslog(facility: u8, console: Console, json: bool) -> Result<(u8, Queue), Error> {
    let mut is_failing = false;
    let write = move |message: &str| {
        let sent = syslog::send(syslog::SOCKET.as_ref(), message);
        if !std::mem::replace(&mut is_failing, sent.is_err())
            && let Err(error) = sent
        {
            let text = format!("Cannot write to syslog at {}", syslog::SOCKET);
            console(warning(&text, "error", error.to_string().into(), json).into());
        }
    };
    Ok((facility, start_queue(write, json)?))
}

/// Formats a warning about the log itself, with one field.
fn warning(message: &str, key: &'static str, value: serde_json::Value, json: bool) -> String {
    let line = Line {
        unix_ms: now_ms(),
        level: Level::WARN,
        module: "agent",
        message: message.into(),
        fields: vec![(key, value)],
    };
    line.print(json)
}

fn print_line(line: &str) {
    // A closed pipe must not stop the node.
    let _ = io::stdout().lock().write_all(line.as_bytes());
}

/// 0 for ERROR to 4 for TRACE.
fn rank(level: Level) -> u8 {
    match level {
        Level::ERROR => 0,
        Level::WARN => 1,
        Level::INFO => 2,
        Level::DEBUG => 3,
        Level::TRACE => 4,
    }
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
