//! `agent snapshot agent`: saves snapshots at an interval. If several instances run, only the lock holder saves.

mod settings;

use std::path::Path;

use jiff::Timestamp;

use crate::api::{ApiFlags, flag_or_variable};
use crate::{CommandResult, Failure, Io, Line};
use agent_client::Client;
use agent_recipes::child_process::StopSignals;
use agent_recipes::snapshot_agent::{self, Host, SnapshotAgent};
pub(super) use settings::Settings;

/// How the owner chooses, in a configuration file, whether snapshots are encrypted.
const IN_A_FILE: &str = "In the block snapshot_agent, write encryption { recipients = [\"age1...\"] } or encryption { disabled = true }";

/// Gives the snapshot agent its log and its connection flags.
struct Terminal<'a, 'io> {
    api: &'a ApiFlags,
    io: &'a mut Io<'io>,
}

/// Runs the command.
pub(super) async fn run(flags: Settings, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let mut settings = flags.with_files(line.args, io)?;
    let token_file = flag_or_variable(
        settings.api.token_file.as_deref(),
        "CONSUL_HTTP_TOKEN_FILE",
        io,
    );
    if token_file.is_some_and(|file| !Path::new(&file).is_file()) {
        // Load the token once and cache it, because the token file may be a pipe, which can be read only once.
        settings.api.load_token(io)?;
    }

    let client = settings.api.client(io)?;
    let mut storage = settings.storage(io)?;

    // Keep running without a choice. If no save is possible, the check then turns critical instead of disappearing.
    let mut warning = None;
    if settings.encryption.read()?.is_none() {
        let advice = agent_backup::Error::EncryptionNotChosen;
        let text = format!("Warning: encryption is not configured, although {advice}. {IN_A_FILE}");
        log(io, &text);
        warning = Some(text);
    }

    let config = snapshot_agent::Settings {
        interval: settings.interval.0,
        lock_key: settings.lock_key.clone(),
        max_failures: settings.max_failures,
        service: settings.service.clone(),
        deregister_after: settings.deregister_after.0,
        datacenter: settings.server.datacenter().map(str::to_owned),
        is_stale: settings.server.stale(),
        warning,
    };
    let agent = SnapshotAgent::new(config, client, &storage);

    if settings.interval.0.is_zero() {
        let said = agent
            .save(&mut storage)
            .await
            .map_err(Failure::because("Error saving snapshot"))?;
        writeln!(io.out, "{said}")?;
        return Ok(0);
    }

    let mut signals = StopSignals::listen().map_err(Failure::because("Cannot handle signals"))?;
    let api = &settings.api;
    agent
        .run(&mut storage, &mut Terminal { api, io }, signals.next())
        .await;
    Ok(0)
}

impl Host for Terminal<'_, '_> {
    fn log(&mut self, text: &str) {
        log(self.io, text);
    }

    fn new_client(&mut self) -> Option<Client> {
        match self.api.client(self.io) {
            Ok(client) => Some(client),
            Err(failure) => {
                self.io.finish("snapshot agent", Err(failure));
                None
            }
        }
    }
}

fn log(io: &mut Io<'_>, text: &str) {
    io.warn(format!("{} {text}", Timestamp::now().strftime("%FT%TZ")));
}
