//! Runs one Patroni instance and its PostgreSQL server as a non-root user.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, kill_process};
use tempfile::TempDir;
use tests::{Output, Process, Signal, copy_data};

use crate::secure::Secure;
use crate::{isolated, run, without_root};

/// A running member of the PostgreSQL cluster. It is shut down when dropped.
pub(crate) struct Member {
    pub(super) address: Ipv4Addr,
    patroni: Process,
    home: TempDir,
}

impl Member {
    /// Starts Patroni from the virtual environment `environment`, with `config` and the address that ends in `host`.
    pub(super) fn start(secure: &Secure, environment: &Path, config: &str, host: u8) -> Self {
        let address = secure.cluster.block.ip(host);
        let home = tempfile::tempdir().expect("a temporary directory");
        // Copy the files, because the non-root user may be unable to read the cache and the test directory.
        copy_data(environment, &home.path().join("python"));
        fs::copy(secure.ca_file(), home.path().join("ca.pem")).expect("a copy");
        let config = config.replace(&secure.ca_file(), "ca.pem");
        // The timeouts are long enough for the slowest machine. The test never waits for one to expire.
        let config = format!(
            "{config}
name: member-{host}
restapi: {{listen: '{address}:8008', connect_address: '{address}:8008'}}
bootstrap:
  dcs: {{ttl: 300, retry_timeout: 120, loop_wait: 1}}
  initdb: [no-sync]
postgresql:
  listen: '{address}:5432'
  connect_address: '{address}:5432'
  bin_dir: {binaries:?}
  data_dir: {data:?}
  authentication: {{superuser: {{username: postgres}}, replication: {{username: replicator}}}}
  basebackup: {{checkpoint: fast}}
  parameters: {{unix_socket_directories: '', fsync: 'off'}}
  pg_hba: [host all all 127.0.0.0/8 trust, host replication all 127.0.0.0/8 trust]
",
            binaries = binaries(),
            data = home.path().join("data"),
        );

        fs::write(home.path().join("patroni.yaml"), config).expect("room");
        let mut command = isolated(home.path().join("python/bin/python"), home.path());
        command.args(["-m", "patroni", "patroni.yaml"]);
        // PostgreSQL refuses to run as root.
        without_root(&mut command, home.path());
        Self {
            address,
            patroni: Process::start(&format!("patroni {address}"), command),
            home,
        }
    }

    /// Runs a statement with psql.
    pub(super) fn sql(&self, statement: &str) -> Output {
        let mut psql = isolated(binaries().join("psql"), self.home.path());
        psql.arg(format!("postgresql://postgres@{}", self.address));
        run(psql.args(["--no-align", "--tuples-only", "--command", statement]))
    }

    /// Number of lines in Patroni's log that contain `part`.
    pub(super) fn count(&self, part: &str) -> usize {
        self.patroni.count(part)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.patroni.signal(Signal::TERM);
            self.patroni.wait();
            return;
        }
        // PostgreSQL outlives a killed Patroni, so it must be stopped too. Kill Patroni first, or it would restart PostgreSQL.
        self.patroni.signal(Signal::KILL);
        let file = fs::read_to_string(self.home.path().join("data/postmaster.pid"));
        let pid = file.ok().and_then(|text| text.lines().next()?.parse().ok());
        if let Some(pid) = pid.filter(|pid| *pid > 0).and_then(Pid::from_raw) {
            let _ = kill_process(pid, Signal::QUIT);
        }
    }
}

/// The directory with the binaries of Debian's newest installed PostgreSQL.
fn binaries() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let directories = versions.flatten().map(|version| version.path().join("bin"));
    directories
        .filter(|directory| directory.join("postgres").is_file())
        .max()
        .expect("PostgreSQL is missing: install it with `apt-get install postgresql`")
}
