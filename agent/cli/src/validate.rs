//! `agent validate`: validates configuration files, and the flags of an agent.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::snapshot::report::{write_failure, write_text};
use super::{Binary, CommandResult, Failure, Io, agent, flags, version};
use agent_config::service_definition::{CheckDefinition, RawDefinition};
use agent_config::{self as config, Config, HttpAddress, Machine};
use agent_local as local;
use agent_tls::expiry::{certificate_files, date};
use agent_tls::{Defect, Tls};

const FAILED: &str = "Config validation failed";

/// Validates configuration files and directories, and the files that they refer to, without
/// starting an agent. Also takes the flags of an agent, and validates them with the files.
#[derive(Args)]
pub(crate) struct Flags {
    /// Format of all files: json or hcl [default: by file extension]
    #[arg(long)]
    config_format: Option<String>,
    /// Print the page docs/reference/configuration-keys.md
    #[arg(long, hide = true)]
    keys: Option<bool>,
    /// Print nothing if the configuration is valid and its certificates are installed
    #[arg(long)]
    quiet: Option<bool>,
    /// File for the result: why the configuration is invalid, or else what `agent version -format=json` prints. With it,
    /// a missing certificate or key is an error, not a warning
    #[arg(long)]
    report: Option<PathBuf>,
    /// Configuration files and directories
    #[arg(value_name = "PATH...")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    agent: AgentFlags,
}

/// The flags of an agent, each as `-flag=value`. They are parsed later, so that the error for an invalid value is also written to
/// the `-report` file.
struct AgentFlags(Vec<String>);

impl AgentFlags {
    /// All flags of an agent except `-config-format`, which this command defines itself.
    fn definitions() -> impl Iterator<Item = Arg> {
        let flags = agent::collected_flags().into_iter();
        flags.filter(|flag| flag.get_long() != Some("config-format"))
    }
}

impl Args for AgentFlags {
    fn augment_args(command: Command) -> Command {
        command.args(Self::definitions())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for AgentFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = Vec::new();
        for flag in Self::definitions() {
            let name = flag.get_long().unwrap_or_default();
            let values = flags::given(matches, flag.get_id().as_str());
            given.extend(values.map(|value| format!("-{name}={value}")));
        }
        Ok(Self(given))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Why an agent with a valid configuration would not start on this machine.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error("data_dir: {} is not a directory", .0.display())]
    DataDirIsFile(PathBuf),
    #[error("{key}: the directory of {} does not exist", path.display())]
    MissingDirectory { key: &'static str, path: PathBuf },
    #[error("{key}: {} is a directory", path.display())]
    FileIsDirectory { key: &'static str, path: PathBuf },
    #[error(
        "ports.{key} on {address} conflicts with ports.{other_key} on {other_address}: change a port or an address"
    )]
    PortConflict {
        key: &'static str,
        address: SocketAddr,
        other_key: &'static str,
        other_address: SocketAddr,
    },
    #[error(transparent)]
    Definition(#[from] local::Error),
}

/// Runs the command.
pub(super) fn run(flags: Flags, io: &mut Io<'_>, binary: &Binary) -> CommandResult {
    if flags::on(flags.keys) {
        io.out.write_all(config::keys::page().as_bytes())?;
        return Ok(0);
    }
    let result = validate(&flags, io, binary);
    write_failure(flags.report.as_deref(), &result);
    result
}

/// Validates the files and the flags of an agent.
fn validate(flags: &Flags, io: &mut Io<'_>, binary: &Binary) -> CommandResult {
    if flags.paths.is_empty() && flags.agent.0.is_empty() {
        return Err(Failure::Usage(
            "Must specify at least one config file or directory".into(),
        ));
    }
    let format = flags
        .config_format
        .as_deref()
        .filter(|text| !text.is_empty());
    let format = format.map(str::parse).transpose().map_err(Failure::Usage)?;
    let agent = agent::parse(&flags.agent.0)?;
    let paths = [agent.paths.as_slice(), &flags.paths].concat();
    let loaded = config::files::read(&paths, format)
        .and_then(|files| config::load(&files, &agent.settings, &Machine::detect()))
        .map_err(Failure::because(FAILED))?;

    let mut warnings = loaded.warnings;
    // Without `-report`, missing TLS files are only a warning, because installation scripts validate before they install the
    // certificates. With `-report` they are an error: every release of the operator passes that flag, and restarts agents if the
    // check passes.
    let may_lack_files = flags.report.is_none();
    match Tls::load(&loaded.config) {
        Err(error) if may_lack_files && is_missing_file(&error) => io.warn(format!(
            "TLS was not checked, and the agent will not start until its files are installed: {error}"
        )),
        tls => warnings.extend(check_tls(tls)?.defect().map(|defect| defect.to_string())),
    }
    check_start(&loaded.config).map_err(Failure::because(FAILED))?;

    if let Some(file) = &flags.report {
        write_text(file, &version::document(binary).to_string())?;
    }
    if flags.quiet != Some(true) {
        for warning in warnings {
            io.warn(warning);
        }
        writeln!(io.out, "Configuration is valid!")?;
        for file in certificate_files(&loaded.config.tls) {
            let begins = date(file.validity.begins);
            let ends = date(file.validity.ends);
            let path = file.path.display();
            writeln!(
                io.out,
                "The certificate {path} is valid from {begins} until {ends}"
            )?;
        }
    }
    Ok(0)
}

/// Checks a configuration against the files of this machine, and returns its certificates.
pub(super) fn check(config: &Config) -> Result<Tls, Failure> {
    let tls = check_tls(Tls::load(config))?;
    check_start(config).map_err(Failure::because(FAILED))?;
    Ok(tls)
}

fn is_missing_file(error: &agent_tls::Error) -> bool {
    matches!(error, agent_tls::Error::Read { source, .. } if source.kind() == ErrorKind::NotFound)
}

/// Checks that the certificates could be loaded, and that their CA is usable.
fn check_tls(loaded: Result<Tls, agent_tls::Error>) -> Result<Tls, Failure> {
    let tls = loaded.map_err(Failure::because(FAILED))?;
    // Treat an issuer that lacks `CA:TRUE` or has expired as an error. Releases up to 0.4.0 accept such an issuer, so an agent
    // that works today would be disconnected from the cluster by an upgrade.
    if let Some(defect @ (Defect::NoCa(_) | Defect::ExpiredCa(_))) = tls.defect() {
        return Err(Failure::because(FAILED)(defect));
    }
    Ok(tls)
}

/// Checks the requirements for starting on this machine, other than certificates and free ports.
fn check_start(config: &Config) -> Result<(), StartError> {
    let mut folders = config.data_dir.ancestors();
    if let Some(found) = folders.find(|path| path.exists())
        && !found.is_dir()
    {
        return Err(StartError::DataDirIsFile(found.to_owned()));
    }

    let files = [
        ("log_file", &config.log.file),
        ("pid_file", &config.pid_file),
    ];
    let files = files
        .into_iter()
        .filter_map(|(key, path)| Some((key, path.as_ref()?)));
    let addresses = config.http.iter().chain(&config.https);
    let sockets = addresses.filter_map(|address| match address {
        HttpAddress::Unix(path) => Some(("addresses", path)),
        HttpAddress::Tcp(_) => None,
    });

    for (key, path) in files.chain(sockets) {
        // If `log_file` is a directory, the agent chooses the file name.
        let is_folder = key == "log_file" && path.to_string_lossy().ends_with('/');
        let folder = if is_folder {
            Some(path.as_path())
        } else {
            path.parent()
        };
        // The directory need not exist yet if it is the data directory or one of its parents, because the agent creates those at
        // startup. The empty path, which means the current directory, counts as such a parent.
        if folder.is_some_and(|folder| !folder.is_dir() && !config.data_dir.starts_with(folder)) {
            return Err(StartError::MissingDirectory {
                key,
                path: path.clone(),
            });
        }
        if path.is_dir() && !is_folder {
            return Err(StartError::FileIsDirectory {
                key,
                path: path.clone(),
            });
        }
    }

    check_listeners(config)?;
    Ok(check_definitions(config)?)
}

/// Checks that no two listeners have the same TCP address.
fn check_listeners(config: &Config) -> Result<(), StartError> {
    let mut listeners = vec![("serf_lan", config.gossip_bind())];
    listeners.extend(config.server.then_some(("server", config.rpc_bind())));
    listeners.extend(config.wan_bind().map(|address| ("serf_wan", address)));
    listeners.extend(config.dns.addresses.iter().map(|address| ("dns", *address)));
    for (key, addresses) in [
        ("http", &config.http),
        ("https", &config.https),
        ("grpc", &config.grpc.addresses),
        ("grpc_tls", &config.grpc.tls_addresses),
    ] {
        for address in addresses {
            if let HttpAddress::Tcp(address) = address {
                listeners.push((key, *address));
            }
        }
    }

    while let Some((key, a)) = listeners.pop() {
        for &(other, b) in &listeners {
            let has_wildcard = a.ip().is_unspecified() || b.ip().is_unspecified();
            let overlaps = a.ip() == b.ip() || (has_wildcard && a.is_ipv4() == b.is_ipv4());
            if overlaps && a.port() == b.port() {
                return Err(StartError::PortConflict {
                    key,
                    address: a,
                    other_key: other,
                    other_address: b,
                });
            }
        }
    }
    Ok(())
}

/// Checks the settings on which services and checks depend.
fn check_definitions(config: &Config) -> Result<(), local::Error> {
    let mut ids = Vec::new();
    let mut checks = Vec::new();
    for raw in &config.services {
        for own in raw.services()? {
            ids.push(own.service.id);
            checks.extend(own.checks);
        }
    }

    for check in config.checks.iter().map(RawDefinition::to_check) {
        let check = check?;
        if !check.service_id.is_empty() && !ids.contains(&check.service_id) {
            return Err(local::Error::NoService(check.service_id));
        }
        checks.push(check);
    }

    let settings = &config.check_settings;
    let allowed = settings.enable_script_checks || settings.enable_local_script_checks;
    if !allowed && checks.iter().any(CheckDefinition::runs_program) {
        Err(local::Error::NoScriptsInFiles)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Validates a file, and returns the warnings or the error.
    fn validate_file(text: &str) -> Result<String, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.hcl");
        let data_dir = if text.contains("data_dir") {
            ""
        } else {
            "data_dir = \"/d\""
        };
        let text = format!("bind_addr = \"127.0.0.1\"\n{data_dir}\n{text}");
        std::fs::write(&file, text).unwrap();
        let mut out = Vec::new();
        let mut err = Vec::new();
        let mut io = Io {
            out: &mut out,
            err: &mut err,
            input: &mut std::io::empty(),
            env: &|_| None,
        };
        match run(
            flags::parse(&[file.display().to_string()]).unwrap(),
            &mut io,
            &crate::tests::WITHOUT_DAEMON,
        ) {
            Ok(_) => Ok(String::from_utf8(err).unwrap()),
            Err(Failure::Message(text)) => Err(text),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn configuration_that_would_fail_at_startup_is_rejected() {
        for (text, wanted) in [
            (
                r#"tls { defaults { ca_file = "/proc/self/status" verify_outgoing = true } }"#,
                "/proc/self/status does not contain",
            ),
            (
                r#"log_file = "/none/a.log""#,
                "log_file: the directory of /none/a.log does not exist",
            ),
            ("ports { http = 8600 }", "conflicts with ports.dns"),
            (
                r#"client_addr = "0.0.0.0 127.0.0.1""#,
                "conflicts with ports.http",
            ),
            (r#"pid_file = "/""#, "pid_file: / is a directory"),
            (
                r#"data_dir = "/proc/self/status/d""#,
                "data_dir: /proc/self/status is not a directory",
            ),
            (
                r#"addresses { http = "unix:///none/a.sock" }"#,
                "addresses: the directory of /none/a.sock does not exist",
            ),
            (
                r#"check { name = "c" service_id = "web" ttl = "1m" }"#,
                "ServiceID \"web\" does not exist",
            ),
            (
                r#"service { name = "web" check { args = ["x"] interval = "1m" } }"#,
                "Scripts are disabled on this agent",
            ),
            (
                r#"service { name = "web" connect { sidecar_service { check { args = ["x"] interval = "1m" } } } }"#,
                "Scripts are disabled on this agent",
            ),
        ] {
            let found = validate_file(text).unwrap_err();
            assert!(found.contains(wanted), "{text}: {found}");
        }
        let fine = r#"
            log_file = "/proc/"
            pid_file = "/d/pid"
            client_addr = "0.0.0.0 ::1"
            service { name = "web" connect { sidecar_service {} } }
            check { name = "c" service_id = "web-sidecar-proxy" ttl = "1m" }
        "#;
        assert_eq!(validate_file(fine).err(), None);
    }

    /// Validates the files of a directory together with agent flags, as the operator does. Returns the report.
    fn report(config: &str, flags: &[&str]) -> String {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("a.json"), config).unwrap();
        let report = folder.path().join("report");
        let folder = folder.path().display();
        let mut args = vec![
            format!("-report={}", report.display()),
            "-server".to_owned(),
            "-bind=127.0.0.1".to_owned(),
            format!("-data-dir={folder}/data"),
            format!("-config-dir={folder}"),
        ];
        args.extend(flags.iter().map(|&flag| flag.to_owned()));
        let mut out = Vec::new();
        let mut err = Vec::new();
        let mut io = Io {
            out: &mut out,
            err: &mut err,
            input: &mut std::io::empty(),
            env: &|_| None,
        };
        let result = run(
            flags::parse(&args).unwrap(),
            &mut io,
            &crate::tests::WITHOUT_DAEMON,
        );
        let report = std::fs::read_to_string(report).unwrap_or_default();
        assert_eq!(result.is_ok(), report.starts_with('{'), "{report}");
        report
    }

    #[test]
    fn agent_flags_are_validated_together_with_the_files() {
        let fine = report(r#"{"log_level": "debug"}"#, &["-http-port", "81", "-ui"]);
        let fine: serde_json::Value = serde_json::from_str(&fine).unwrap();
        assert_eq!(fine["Formats"]["raft_log"], "1");
        for (config, flag, wanted) in [
            (r#"{"servr": true}"#, "-server", "invalid config key servr"),
            (
                "{}",
                "-http-port=x",
                "invalid value \"x\" for flag -http-port",
            ),
            ("{}", "-node= ", "node_name cannot be empty"),
        ] {
            let why = report(config, &[flag]);
            assert!(why.contains(wanted), "{flag}: {why}");
        }
    }

    #[test]
    fn missing_certificate_files_are_an_error_only_with_the_report_flag() {
        for files in [
            serde_json::json!({"ca_file": "/none/ca.pem", "verify_outgoing": true}),
            serde_json::json!({"ca_path": "/none/cas", "verify_outgoing": true}),
            serde_json::json!({"cert_file": "/none/a.pem", "key_file": "/none/a.key"}),
        ] {
            let hcl = format!("tls {{ defaults = {files} }}").replace(':', "=");
            let warnings = validate_file(&hcl).unwrap();
            assert!(warnings.contains("/none/"), "{warnings}");

            let other_mistake = validate_file(&format!("{hcl}\npid_file = \"/\"")).unwrap_err();
            assert!(other_mistake.contains("pid_file"), "{other_mistake}");

            let why = report(&format!(r#"{{"tls": {{"defaults": {files}}}}}"#), &[]);
            assert!(why.contains("cannot read"), "{why}");
        }
    }
}
