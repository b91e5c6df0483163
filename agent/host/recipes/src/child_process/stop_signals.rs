//! Signals that ask a command line program to stop.

use std::io;

use futures::future::select_all;
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

/// Handlers for stop signals, which replace the default action of terminating the process.
pub struct StopSignals(Vec<(Signal, unix::Signal)>);

impl StopSignals {
    /// Starts listening for SIGINT and SIGTERM, the two signals that Consul's commands forward.
    ///
    /// # Errors
    /// When a signal handler cannot be installed.
    pub fn listen() -> io::Result<Self> {
        Ok(Self(vec![catch(Signal::INT)?, catch(Signal::TERM)?]))
    }

    /// Like [`StopSignals::listen`], for a process that must not exit before its child. Also listens for SIGHUP and SIGQUIT, and
    /// discards SIGUSR1 and SIGUSR2. A signal that is already ignored, as under `nohup`, stays ignored.
    ///
    /// # Errors
    /// When a signal handler cannot be installed.
    pub fn listen_as_parent() -> io::Result<Self> {
        let mut signals = Self::listen()?;
        let ignored = ignored_signals().unwrap_or(u64::MAX);
        let is_fatal = |signal: &Signal| ignored & (1 << (signal.as_raw() - 1)) == 0;
        for signal in [Signal::HUP, Signal::QUIT].into_iter().filter(is_fatal) {
            signals.0.push(catch(signal)?);
        }
        for signal in [Signal::USR1, Signal::USR2].into_iter().filter(is_fatal) {
            // The handler stays installed after its stream is dropped.
            drop(catch(signal)?);
        }
        Ok(signals)
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        let streams = self.0.iter_mut().map(|(_, stream)| Box::pin(stream.recv()));
        let (_, position, _) = select_all(streams.collect::<Vec<_>>()).await;
        self.0[position].0
    }
}

fn catch(signal: Signal) -> io::Result<(Signal, unix::Signal)> {
    Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?))
}

/// The mask of the signals that this process ignores; the lowest bit is signal 1.
fn ignored_signals() -> Option<u64> {
    let status = agent_env::bounded_file::read_to_string("/proc/self/status").ok()?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}
