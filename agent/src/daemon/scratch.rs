//! Stops the temporary server of `agent takeover` when that command exits, even if it is killed with SIGKILL.

use std::io;
use std::path::Path;

use rustix::process::{Signal, getpid, kill_process};

use agent_config::Config;

/// Environment variable that `agent takeover` sets to the data directory of its temporary server.
const DIRECTORY: &str = "AGENT_SCRATCH_DIRECTORY";

/// Whether this agent is the temporary server, which deletes its data directory when it exits.
pub(super) fn is_scratch(config: &Config) -> bool {
    std::env::var_os(DIRECTORY).is_some_and(|path| Path::new(&path) == config.data_dir)
}

/// Sends SIGTERM to this process when standard input ends. Only the parent holds the other end of that pipe.
pub(super) fn stop_with_parent() -> io::Result<()> {
    let watch = || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = kill_process(getpid(), Signal::TERM);
    };
    std::thread::Builder::new().spawn(watch).map(drop)
}
