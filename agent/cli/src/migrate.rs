//! `agent migrate`.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use tokio::sync::Notify;

use super::api::ApiFlags;
use super::help::CONNECTION;
use super::{CommandResult, Failure, Io, flags};
use agent_client::Client;
use agent_env::{OsRandom, Random};
use agent_migrate::{
    CatalogScope, Kind, Migration, Options, Phase, ReadOnly, Side, Tallies, Target, failed_count,
};
use agent_recipes::child_process::StopSignals;
use screen::Screen;

mod screen;
pub(super) mod summary;

/// Help text that is printed after the flags.
const HELP: &str = "Kinds: policies, roles, auth-methods, binding-rules, tokens, config-entries, \
intentions, queries, nodes, keys.\n\n\
The command first prints what it will write. It can be run again, and writes only what still \
differs; in a conflict, the old cluster wins. Without -prune, nothing that only the new cluster has \
is deleted. Sessions, locks, keys that end with their session, peerings and the CA are not copied. Tokens, prepared queries and intentions keep \
their IDs. Policies, roles and binding rules get new IDs and keep their names. Built-in policies \
exist in every cluster. The anonymous token gets the permissions that it has in the old one. The \
replication token is copied like any other. Tokens created by a login are skipped. Names of \
datacenters in policies and queries stay as they are.\n\n\
With -follow, a change in the old cluster replaces what the new one has. Deletions are copied \
too, unless the object was changed in the new cluster. Ctrl-C or SIGTERM stops it after a final \
comparison; a second signal stops it immediately.\n\n\
With -catalog=all, the nodes of old agents are registered too, and kept current by -follow. Once \
an agent of the new cluster has the name web1, the services that it lacks are on web1-migrated. A \
service that it registers with the same ID, or any agent with the same address and port, replaces \
the copy. With -follow -catalog=all -only=nodes, external services that were copied before keep \
what the new cluster has, until they change in the old one.\n\n\
The variables CONSUL_HTTP_ADDR, CONSUL_HTTP_TOKEN and so on apply to the new cluster. The exit \
code is 0 if everything was copied or skipped intentionally, with -dry-run if nothing is known to \
fail, and with -verify if nothing differs.";

/// Copies keys, configuration, ACLs and external services from a Consul cluster to another cluster. Nothing is written to the
/// old one.
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct Flags {
    /// HTTP address of an agent of the old cluster: HOST:PORT, http://HOST:PORT, https://HOST:PORT or unix://PATH
    #[arg(long)]
    from: Option<String>,
    /// HTTP address of an agent of the new cluster [environment: CONSUL_HTTP_ADDR] [default: 127.0.0.1:8500]
    #[arg(long)]
    to: Option<String>,
    /// Token for the old cluster; to copy tokens it needs the permission acl = "write"
    #[arg(long, help_heading = CONNECTION)]
    from_token: Option<String>,
    /// File that holds the token for the old cluster
    #[arg(long, help_heading = CONNECTION)]
    from_token_file: Option<String>,
    /// Token for the new cluster [environment: CONSUL_HTTP_TOKEN]
    #[arg(long, help_heading = CONNECTION)]
    to_token: Option<String>,
    /// File that holds the token for the new cluster [environment: CONSUL_HTTP_TOKEN_FILE]
    #[arg(long, help_heading = CONNECTION)]
    to_token_file: Option<String>,
    /// PEM file with the CA certificates of the old cluster
    #[arg(long, help_heading = CONNECTION)]
    from_ca_file: Option<String>,
    /// PEM file with the CA certificates of the new cluster [environment: CONSUL_CACERT]
    #[arg(long, help_heading = CONNECTION)]
    to_ca_file: Option<String>,
    /// PEM file with the client certificate for the old cluster
    #[arg(long, help_heading = CONNECTION)]
    from_client_cert: Option<String>,
    /// PEM file with the private key of -from-client-cert
    #[arg(long, help_heading = CONNECTION)]
    from_client_key: Option<String>,
    /// PEM file with the client certificate for the new cluster [environment: CONSUL_CLIENT_CERT]
    #[arg(long, help_heading = CONNECTION)]
    to_client_cert: Option<String>,
    /// PEM file with the private key of -to-client-cert [environment: CONSUL_CLIENT_KEY]
    #[arg(long, help_heading = CONNECTION)]
    to_client_key: Option<String>,
    /// Server name that the certificate of the old cluster's agent must contain
    #[arg(long, help_heading = CONNECTION)]
    from_tls_server_name: Option<String>,
    /// Server name that the certificate of the new cluster's agent must contain [environment: CONSUL_TLS_SERVER_NAME]
    #[arg(long, help_heading = CONNECTION)]
    to_tls_server_name: Option<String>,
    /// Datacenter to copy [default: that of the agent at -from]
    #[arg(long)]
    from_datacenter: Option<String>,
    /// Print what would be written, and stop
    #[arg(long)]
    dry_run: Option<bool>,
    /// Keep copying changes until Ctrl-C or SIGTERM
    #[arg(long)]
    follow: Option<bool>,
    /// Compare both clusters, print what differs, and write nothing; the exit code is 1 if anything differs
    #[arg(long)]
    verify: Option<bool>,
    /// Also delete objects that exist only in the cluster at -to; if all keys are copied, also end the sessions in that cluster.
    /// Use it to migrate back
    #[arg(long)]
    prune: Option<bool>,
    /// Nodes to copy: external for those that no agent manages, or all
    #[arg(long, default_value = "external")]
    catalog: String,
    /// Kinds to copy, separated by commas [default: all]
    #[arg(long)]
    only: Option<String>,
    /// Copy only keys that begin with this prefix
    #[arg(long, default_value = "")]
    prefix: String,
    /// Output format: text or json
    #[arg(long, default_value = "text")]
    format: String,
    /// For jobs: write phase, counts and what was left out as JSON to this file, in at most 4096 bytes
    #[arg(long)]
    report_file: Option<PathBuf>,
}

/// What to do after the comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    DryRun,
    Verify,
    Copy,
    Follow,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let result = migrate(&flags, io).await;
    if let Err(Failure::Message(text) | Failure::Usage(text)) = &result
        && let Err(Failure::Message(text)) = report(&flags, Phase::Failed, text, &Tallies::new())
    {
        io.warn(text);
    }
    result
}

async fn migrate(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let mode = flags.mode()?;
    let options = flags.options()?;
    let is_json = match flags.format.as_str() {
        "text" => false,
        "json" => true,
        other => {
            let text = format!("Invalid format {other:?}: expected text or json");
            return Err(Failure::Usage(text));
        }
    };

    let random: Arc<dyn Random> = Arc::new(OsRandom);
    let old = ReadOnly::new(flags.old_client(io)?, Side::Old, Arc::clone(&random));
    let new = Target::new(flags.new_client(io)?, random);
    let Io {
        out, err, input, ..
    } = io;
    let screen = Screen::new(&mut **err);
    let mut migration = Migration::new(old, new, options, &screen);
    report(
        flags,
        Phase::Copying,
        "comparing both clusters",
        &Tallies::new(),
    )?;

    let plan = migration.plan().await.map_err(message)?;
    if matches!(mode, Mode::DryRun | Mode::Verify) {
        let text = if is_json {
            summary::json(&plan)
        } else {
            summary::plan(&plan, mode == Mode::Verify || flags::on(flags.prune))
        };
        out.write_all(text.as_bytes())?;
        let differs = mode == Mode::Verify && plan.iter().any(|(_, tally)| summary::differs(tally));
        let (phase, text) = match (differs, failed_count(&plan)) {
            (true, _) => (Phase::Failed, "the clusters differ".to_owned()),
            (false, 0) => (
                Phase::Done,
                "both clusters were compared, and nothing was written".to_owned(),
            ),
            (false, n) => (Phase::Failed, format!("{n} objects cannot be copied")),
        };
        report(flags, phase, &text, &plan)?;
        return Ok(u8::from(phase == Phase::Failed));
    }

    screen.print(&summary::plan(&plan, false));
    screen.begin("Copied");
    if !screen.may_replace(&plan, &mut **input) {
        return Err(Failure::Message("Nothing was written".to_owned()));
    }
    report(flags, Phase::Copying, "copying", &plan)?;
    let result = copy(flags, mode, &mut migration, &screen).await?;
    let failed = failed_count(&result);
    let text = if is_json {
        summary::json(&result)
    } else {
        summary::result(&result)
    };
    out.write_all(text.as_bytes())?;

    let (phase, text) = match failed {
        0 => (
            Phase::Done,
            "everything was copied or left out on purpose".to_owned(),
        ),
        n => (Phase::Failed, format!("{n} objects could not be copied")),
    };
    report(flags, phase, &text, &result)?;
    Ok(u8::from(failed > 0))
}

/// Copies, and then follows changes if requested. During the copy, a signal aborts the command. While it follows changes, the
/// first signal triggers a final comparison, and a second one aborts.
async fn copy(
    flags: &Flags,
    mode: Mode,
    migration: &mut Migration<'_>,
    screen: &Screen<'_>,
) -> Result<Tallies, Failure> {
    let mut signals = StopSignals::listen().map_err(Failure::because("Cannot handle signals"))?;
    let copied = tokio::select! {
        copied = migration.copy() => copied.map_err(message)?,
        _ = signals.next() => {
            let text = "Stopped before everything was copied: run the same command again to continue";
            return Err(Failure::Message(text.to_owned()));
        }
    };
    if mode != Mode::Follow {
        return Ok(copied);
    }
    let text = match failed_count(&copied) {
        0 => "everything was copied; following changes".to_owned(),
        n => format!("{n} objects could not be copied; following changes to the remaining objects"),
    };
    report(flags, Phase::Following, &text, &copied)?;
    screen.follow(&summary::result(&copied));
    let stop = Notify::new();
    let twice = async {
        signals.next().await;
        stop.notify_one();
        signals.next().await;
    };
    tokio::select! {
        result = migration.follow(&stop) => result.map_err(message),
        () = twice => {
            let text = "Stopped before the last comparison was complete";
            Err(Failure::Message(text.to_owned()))
        }
    }
}

fn message(error: agent_migrate::Error) -> Failure {
    Failure::Message(format!("Error migrating: {error}"))
}

/// Writes the report file, if there is one.
fn report(flags: &Flags, phase: Phase, message: &str, tallies: &Tallies) -> Result<(), Failure> {
    let Some(path) = flags.report_file.as_deref() else {
        return Ok(());
    };
    // Write in place: Kubernetes mounts the termination message file individually, so it cannot be replaced by a rename.
    let written = std::fs::write(path, agent_migrate::report(phase, message, tallies));
    let failed = format!("Error writing the report {}", path.display());
    written.map_err(Failure::because(&failed))
}

impl Flags {
    fn mode(&self) -> Result<Mode, Failure> {
        let modes = [
            (self.dry_run, Mode::DryRun),
            (self.verify, Mode::Verify),
            (self.follow, Mode::Follow),
        ];
        let mut chosen = modes.into_iter().filter(|(flag, _)| flags::on(*flag));
        match (chosen.next(), chosen.next()) {
            (None, _) => Ok(Mode::Copy),
            (Some((_, mode)), None) => Ok(mode),
            _ => Err(Failure::Usage(
                "Only one of -dry-run, -verify and -follow can be given".to_owned(),
            )),
        }
    }

    fn options(&self) -> Result<Options, Failure> {
        let kinds = match self.only.as_deref() {
            None | Some("") => Kind::ALL.to_vec(),
            Some(names) => Kind::parse_list(names)
                .map_err(|error| Failure::Usage(format!("-only: {error}")))?,
        };
        let scope = match self.catalog.as_str() {
            "external" => CatalogScope::External,
            "all" => CatalogScope::All,
            other => {
                let text =
                    format!("Invalid value {other:?} for -catalog: expected external or all");
                return Err(Failure::Usage(text));
            }
        };
        if flags::on(self.prune) && flags::on(self.follow) {
            return Err(Failure::Usage(
                "-prune cannot be combined with -follow".to_owned(),
            ));
        }
        Ok(Options {
            kinds,
            prefix: self.prefix.clone(),
            scope,
            follows: flags::on(self.follow),
            prunes: flags::on(self.prune),
            only_local_tokens: false,
            is_preview: flags::on(self.dry_run) || flags::on(self.verify),
        })
    }

    /// The client for the old cluster. It ignores the `CONSUL_*` environment variables, which apply to the new cluster.
    fn old_client(&self, io: &mut Io<'_>) -> Result<Client, Failure> {
        let Some(address) = self.from.clone().filter(|address| !address.is_empty()) else {
            let text = "-from is missing: the address of the cluster to copy";
            return Err(Failure::Usage(text.to_owned()));
        };
        if self.from_client_cert.is_some() != self.from_client_key.is_some() {
            let text = "-from-client-cert and -from-client-key must be given together";
            return Err(Failure::Usage(text.to_owned()));
        }
        let variables = io.env;
        let env = |name: &str| {
            if name.starts_with("CONSUL_") {
                None
            } else {
                variables(name)
            }
        };
        let mut io = Io {
            out: &mut *io.out,
            err: &mut *io.err,
            input: &mut *io.input,
            env: &env,
        };
        let flags = ApiFlags {
            http_addr: Some(address),
            token: self.from_token.clone(),
            token_file: self.from_token_file.clone(),
            ca_file: self.from_ca_file.clone(),
            client_cert: self.from_client_cert.clone(),
            client_key: self.from_client_key.clone(),
            tls_server_name: self.from_tls_server_name.clone(),
            ..ApiFlags::default()
        };
        let client = client("from", &flags, &mut io)?;
        let datacenter = self.from_datacenter.as_deref();
        Ok(client.in_datacenter(datacenter.filter(|name| !name.is_empty())))
    }

    fn new_client(&self, io: &mut Io<'_>) -> Result<Client, Failure> {
        let flags = ApiFlags {
            http_addr: self.to.clone(),
            token: self.to_token.clone(),
            token_file: self.to_token_file.clone(),
            ca_file: self.to_ca_file.clone(),
            client_cert: self.to_client_cert.clone(),
            client_key: self.to_client_key.clone(),
            tls_server_name: self.to_tls_server_name.clone(),
            ..ApiFlags::default()
        };
        client("to", &flags, io)
    }
}

/// Builds the client for one cluster. `side` is the prefix of its flags, `from` or `to`.
fn client(side: &str, flags: &ApiFlags, io: &mut Io<'_>) -> Result<Client, Failure> {
    flags.client(io).map_err(|failure| match failure {
        Failure::Message(text) => {
            // The error message uses the flag names of other commands, so add the `from` or `to` prefix to them.
            let text = text.replace("-client-", &format!("-{side}-client-"));
            Failure::Message(format!("-{side}: {text}"))
        }
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Flags {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        flags::parse(&args).expect("valid flags")
    }

    fn complaint<T>(result: Result<T, Failure>) -> String {
        match result {
            Err(Failure::Usage(text)) => text,
            Err(other) => format!("{other:?}"),
            Ok(_) => "no complaint".to_owned(),
        }
    }

    #[test]
    fn flags_select_the_mode_and_which_kinds_and_nodes_are_copied() {
        let flags = parsed("-from a --follow -catalog=all -only keys,tokens -prefix app/");
        assert!(flags.mode().is_ok_and(|mode| mode == Mode::Follow));
        let options = flags.options().expect("valid options");
        assert_eq!(options.kinds, [Kind::Tokens, Kind::Keys]);
        assert_eq!(options.scope, CatalogScope::All);
        assert_eq!((options.prefix.as_str(), options.follows), ("app/", true));
        let options = parsed("-from a").options().expect("valid options");
        assert_eq!(options.kinds, Kind::ALL);
        assert_eq!(options.scope, CatalogScope::External);
    }

    #[test]
    fn invalid_flag_combinations_are_refused() {
        let both = parsed("-from a -verify -follow").mode();
        assert!(complaint(both).contains("Only one of"));
        let catalog = parsed("-from a -catalog=none").options();
        assert!(complaint(catalog).contains("expected external or all"));
        let only = parsed("-from a -only=locks").options();
        assert!(complaint(only).contains("-only: unknown kind \"locks\""));
    }

    #[test]
    fn environment_variables_apply_only_to_the_new_cluster() {
        let env = |name: &str| match name {
            "CONSUL_HTTP_ADDR" => Some("new:1".to_owned()),
            "CONSUL_HTTP_TOKEN_FILE" => Some("/does/not/exist".to_owned()),
            _ => None,
        };
        let mut out = Vec::new();
        let mut err = Vec::new();
        let mut io = Io {
            out: &mut out,
            err: &mut err,
            input: &mut std::io::empty(),
            env: &env,
        };
        let flags = parsed("-from old:2");
        let old = flags.old_client(&mut io).expect("a client without a token");
        assert!(old.address().to_string().ends_with("old:2"));
        let failure = flags.new_client(&mut io).err();
        let Some(Failure::Message(text)) = failure else {
            panic!("the token file is read");
        };
        assert!(text.starts_with("-to: Error loading token file"), "{text}");
        assert!(complaint(parsed("-to new:1").old_client(&mut io)).contains("-from is missing"));
    }
}
