//! The agent's log: Consul's line format, levels that change at run time, and the output of `monitor`.
//!
//! Every event names its module as the tracing target: `tracing::info!(target: "raft", ...)`. The modules are agent,
//! connect, consul, raft, serf, http, dns and rpc. Events of libraries are filtered, see `log/line.rs`.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::mpsc;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::config::LogSettings;

pub mod audit;
mod file;
pub mod line;
#[cfg(test)]
mod tests;

use file::LogFile;
use line::Line;

/// Most lines that wait for one slow `monitor`. More are dropped and counted. Consul keeps as many.
const MONITOR_QUEUE_LINES: usize = 512;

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
    console: Box<dyn Fn(&str) + Send + Sync>,
    file: Mutex<Option<LogFile>>,
    monitors: Mutex<Vec<Sink>>,
}

/// The log's side of a [`Monitor`].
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
        let log = Log::new(settings, Box::new(print_line))?;
        let subscriber = tracing_subscriber::registry().with(log.layer());
        tracing::subscriber::set_global_default(subscriber).map_err(|_| Error::SetUpTwice)?;
        Ok(log)
    }

    /// A log that receives no events, for simulations with many nodes in one process.
    pub fn detached() -> Log {
        Log {
            inner: Arc::new(Inner {
                level: AtomicU8::new(rank(Level::INFO)),
                wanted: AtomicU8::new(rank(Level::INFO)),
                json: false,
                console: Box::new(|_| {}),
                file: Mutex::default(),
                monitors: Mutex::default(),
            }),
        }
    }

    fn new(settings: &LogSettings, console: Box<dyn Fn(&str) + Send + Sync>) -> Result<Log, Error> {
        let file = settings.file.as_deref();
        let file = file.map(|path| LogFile::open(path, settings.rotation, now_ms()));
        let file = file.transpose()?;
        Ok(Log {
            inner: Arc::new(Inner {
                level: AtomicU8::new(rank(settings.level)),
                wanted: AtomicU8::new(rank(settings.level)),
                json: settings.json,
                console,
                file: Mutex::new(file),
                monitors: Mutex::default(),
            }),
        })
    }

    fn layer(&self) -> LineLayer {
        LineLayer(Arc::clone(&self.inner))
    }

    /// Sends the events of this thread to the log, until the guard is dropped.
    #[cfg(test)]
    pub(crate) fn follow_thread(&self) -> tracing::subscriber::DefaultGuard {
        use tracing::Dispatch;
        use tracing::subscriber::NoSubscriber;

        // While only one subscriber exists, tracing takes it for the one of all threads, and any thread without one would
        // silence the others.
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

    /// Opens the log file again, after logrotate has moved it.
    ///
    /// # Errors
    /// [`Error::OpenFile`]; the old file stays in use.
    pub fn reopen(&self) -> Result<(), Error> {
        match &mut *lock(&self.inner.file) {
            Some(file) => file.reopen(now_ms()),
            None => Ok(()),
        }
    }

    /// Follows the log from now on, with its own level.
    pub fn monitor(&self, level: Level, json: bool) -> Monitor {
        let (sender, lines) = mpsc::channel(MONITOR_QUEUE_LINES);
        let dropped = Arc::new(AtomicU64::new(0));
        lock(&self.inner.monitors).push(Sink {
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
    /// If lines were dropped because this was called too rarely, a line with their number takes their place.
    pub async fn next(&mut self) -> Option<Arc<str>> {
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            let line = Line {
                unix_ms: now_ms(),
                level: Level::WARN,
                module: "agent",
                message: "log lines were dropped, because this monitor reads too slowly".into(),
                fields: vec![("count", dropped.into())],
            };
            return Some(line.print(self.json).into());
        }
        self.lines.recv().await
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.lines.close();
        lock(&self.log.monitors).retain(|sink| !sink.lines.is_closed());
        self.log.refresh();
    }
}

impl Inner {
    /// Updates the level that any output shows, and the interest that tracing caches for each callsite.
    fn refresh(&self) {
        // Of two at a time, the one that began first could end last, with what is no longer true.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _turn = lock(&ONE_AT_A_TIME);
        let monitors = lock(&self.monitors)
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
        let (mut text, mut json) = (None, None);
        let mut render = |as_json: bool| -> Arc<str> {
            let slot = if as_json { &mut json } else { &mut text };
            Arc::clone(slot.get_or_insert_with(|| line.print(as_json).into()))
        };
        if rank(line.level) <= self.level.load(Ordering::Relaxed) {
            let printed = render(self.json);
            (self.console)(&printed);
            if let Some(file) = &mut *lock(&self.file)
                && let Err(error) = file.write(&printed, line.unix_ms)
            {
                let message = "Cannot rotate the log file, still writing to the old one";
                let warning = Line {
                    unix_ms: line.unix_ms,
                    level: Level::WARN,
                    module: "agent",
                    message: message.into(),
                    fields: vec![("error", error.to_string().into())],
                };
                (self.console)(&warning.print(self.json));
            }
        }
        for sink in lock(&self.monitors).iter() {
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
        // Spans are never printed. Refusing them avoids the cost of openraft's many spans. What remains are events, and
        // calls of `enabled!`.
        match !metadata.is_span() && self.0.wants(metadata) {
            true => Interest::always(),
            false => Interest::never(),
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        !metadata.is_span() && self.0.wants(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        // A library's warning may be shown as DEBUG, but no event is shown as more severe than it is.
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
