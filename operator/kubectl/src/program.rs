//! The plugin's entry point, for its own binary and for `operator` invoked under one of the plugin's names.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{CommandFactory as _, Parser};
use tracing_subscriber::EnvFilter;

use crate::{Args, completion, message, print};

/// The names by which kubectl looks for the plugin, and for its completions.
const PLUGIN_NAME: &str = "kubectl-consulcluster";
const COMPLETION_NAME: &str = "kubectl_complete-consulcluster";

/// Default log filter of commands that print their results. The client library logs the errors that it also returns.
pub const LOG_FILTER: &str = "warn,kube_client=off";

/// Inspect and manage the ConsulClusters of the consulcluster operator. Independent of HashiCorp.
#[derive(Debug, Parser)]
#[command(name = PLUGIN_NAME, bin_name = "kubectl consulcluster", version, max_term_width = 100)]
struct Cli {
    #[command(flatten)]
    args: Args,
}

/// Whether the binary was invoked under one of the plugin's names.
pub fn is_plugin(given: &[OsString]) -> bool {
    matches!(program_name(given), Some(PLUGIN_NAME | COMPLETION_NAME))
}

/// Runs the plugin with these arguments, the first of which is the program's name.
pub fn main(given: Vec<OsString>) -> ExitCode {
    let result = if program_name(&given) == Some(COMPLETION_NAME) {
        print(&completions(&given[1..]))
    } else {
        run(Cli::parse_from(given))
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {}", message(&error));
            ExitCode::FAILURE
        }
    }
}

fn run(cli: Cli) -> anyhow::Result<()> {
    let filter = EnvFilter::try_from_env("OPERATOR_LOG").unwrap_or_else(|_| LOG_FILTER.into());
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .init();

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start")?;
    runtime.block_on(crate::run(cli.args))
}

fn program_name(given: &[OsString]) -> Option<&str> {
    let name = Path::new(given.first()?).file_name()?.to_str()?;
    Some(name.trim_end_matches(".exe"))
}

/// The completions for kubectl, which passes the words after `kubectl consulcluster`.
fn completions(words: &[OsString]) -> String {
    let mut words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let last = words.pop().unwrap_or_default();
    let found = completion::candidates(Cli::command(), words.iter().map(AsRef::as_ref), &last);

    // The last line is an instruction for kubectl: offer no file names.
    found + ":4\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn binary_acts_as_the_plugin_only_under_the_plugin_names() {
        assert!(is_plugin(&words("/usr/bin/kubectl-consulcluster status")));
        assert!(is_plugin(&words("kubectl_complete-consulcluster re")));
        assert!(!is_plugin(&words("/bin/operator kubectl status")));
        assert!(!is_plugin(&words("kubectl-other x")));
    }

    #[test]
    fn kubectl_completion_lists_the_plugins_commands_and_flags() {
        assert_eq!(
            completions(&words("re")),
            "remove-datacenter\nreport\nrestart\nretry\nreplace\nresume\n:4\n"
        );
        assert_eq!(
            completions(&words("-n prod status --name")),
            "--namespace\n:4\n"
        );
    }
}
