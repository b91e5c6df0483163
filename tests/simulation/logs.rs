//! The log of a run. `SIM_LOG` prints it, and scenarios can read the agents' warnings as an administrator would.

use std::cell::RefCell;
use std::fmt;

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{EnvFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::cluster::{elapsed, running_process};

thread_local! {
    static WARNINGS: RefCell<Vec<Warning>> = const { RefCell::new(Vec::new()) };
}

/// A warning or an error that an agent has logged.
pub(crate) struct Warning {
    /// The node name of the agent.
    pub(crate) node: String,
    pub(crate) message: String,
}

/// Collects warnings in [`WARNINGS`].
struct Recorder;

/// Prints the simulated time in log lines.
struct SimTime;

/// Sets the logger of the process.
pub(crate) fn init() {
    let printer = std::env::var("SIM_LOG").ok().map(|filter| {
        let layer = tracing_subscriber::fmt::layer().with_timer(SimTime);
        layer.with_ansi(false).with_filter(EnvFilter::new(filter))
    });
    let recorder = Recorder.with_filter(Targets::new().with_target("consul", Level::WARN));
    tracing_subscriber::registry()
        .with(printer)
        .with(recorder)
        .init();
}

/// The warnings of the target `consul` since the last call.
pub(crate) fn take_warnings() -> Vec<Warning> {
    WARNINGS.take()
}

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if field.name() == "message" {
                let warning = Warning {
                    node: running_process(),
                    message: format!("{value:?}"),
                };
                WARNINGS.with_borrow_mut(|warnings| warnings.push(warning));
            }
        });
    }
}

impl FormatTime for SimTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{:>9.3}", elapsed().as_secs_f64())
    }
}
