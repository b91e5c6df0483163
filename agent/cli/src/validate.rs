//! `agent validate`: validates configuration files, and the flags of an agent.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::report_file;
use super::{Binary, CommandResult, Failure, Io, agent, flags, version};
use agent_config::{self as config, Machine};
use agent_tls::expiry::{certificate_files, date};
use agent_validate::{Error, FAILED, check_host, check_tls, is_missing_file};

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

/// Runs the command.
pub(super) fn run(flags: Flags, io: &mut Io<'_>, binary: &Binary) -> CommandResult {
    if flags::on(flags.keys) {
        io.out.write_all(config::keys::page().as_bytes())?;
        return Ok(0);
    }
    let result = validate(&flags, io, binary);
    report_file::write_failure(flags.report.as_deref(), &result);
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
    // certificates. With `-report` they are an error: the operator passes that flag, and restarts agents if the check passes.
    let may_lack_files = flags.report.is_none();
    match check_tls(&loaded.config) {
        Err(Error::Tls(error)) if may_lack_files && is_missing_file(&error) => io.warn(format!(
            "TLS was not checked, and the agent will not start until its files are installed: {error}"
        )),
        tls => warnings.extend(tls?.defect().map(|defect| defect.to_string())),
    }
    check_host(&loaded.config)?;

    let report = version::document(binary).to_string();
    report_file::write(flags.report.as_deref(), &report)?;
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

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Message(error.to_string())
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
