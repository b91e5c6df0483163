//! The command line, one file per sub-command.

mod completion;
mod crd;
mod local;
mod plan;
mod rbac;
mod ready;
mod run;

use clap::{Parser, Subcommand};
use operator_kubectl::{self as kubectl, print};

pub use completion::completions;
pub use kubectl::{ReplaceArgs, SpreadArgs, message, replace_server, spread_servers};

/// The operator of consulcluster: bootstraps Consul-compatible clusters and keeps them healthy. Independent of HashiCorp.
#[derive(Debug, Parser)]
#[command(name = "operator", version, max_term_width = 100)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

impl Cli {
    /// Returns the log filter, given the value of OPERATOR_LOG. Only `run` logs its progress; the other sub-commands print their
    /// results. kube-client logs an error for every agent that does not respond yet, so its logs are off unless OPERATOR_LOG
    /// enables that module by name.
    pub fn log_filter(&self, configured: Option<&str>) -> String {
        match self.command {
            Command::Run(_) => format!(
                "kube_client::client::builder=off,kube_runtime::watcher=off,{}",
                configured.unwrap_or("info")
            ),
            _ => configured
                .unwrap_or(kubectl::program::LOG_FILTER)
                .to_owned(),
        }
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the controller
    Run(run::Args),
    /// Print the CustomResourceDefinitions
    Crd(crd::Args),
    /// Print the RBAC roles that `run` needs
    Rbac(rbac::Args),
    /// Check whether a running operator is ready
    Ready(ready::Args),
    /// Print the next step for a ConsulCluster and an observed state, without changing anything
    Plan(plan::Args),
    /// Inspect and manage clusters on Kubernetes; also installed as `kubectl consulcluster`
    Kubectl(kubectl::Args),
    /// Run a ConsulCluster as local processes
    #[command(subcommand)]
    Local(local::Command),
    /// Print the completion script of a shell
    Completion(completion::Args),
}

/// Runs one sub-command.
///
/// # Errors
/// The sub-command failed. The error is a one-sentence message for the user.
pub async fn run(cli: Cli) -> anyhow::Result<()> {
    match cli.command {
        Command::Run(args) => run::run(args).await,
        Command::Crd(args) => crd::run(&args),
        Command::Rbac(args) => rbac::run(&args),
        Command::Ready(args) => ready::run(&args).await,
        Command::Plan(args) => plan::run(&args),
        Command::Kubectl(args) => kubectl::run(args).await,
        Command::Local(command) => local::run(command).await,
        Command::Completion(args) => completion::run(&args),
    }
}

/// Returned by a status command after it has printed that the cluster is stalled.
#[derive(Debug, thiserror::Error)]
#[error("the cluster is stalled")]
pub struct Stalled;

/// Reads and validates a ConsulCluster file.
fn read_cluster(path: &std::path::Path) -> anyhow::Result<operator_api::crd::ConsulCluster> {
    let text = crate::yaml::read_file(path)?;
    operator_api::crd::read(&text).map_err(|e| anyhow::anyhow!("{}: {e}", path.display()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn cluster_file_may_use_crlf_a_bom_or_utf16() {
        let text = "apiVersion: consulcluster.dev/v1alpha1\r\nkind: ConsulCluster\r\nmetadata: {name: demo}\r\nspec:\r\n  servers: 1\r\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.yaml");
        for saved in [text.into(), marked.into_bytes(), utf16] {
            std::fs::write(&path, &saved).unwrap();
            let cluster = super::read_cluster(&path).unwrap();
            assert_eq!(cluster.spec.servers, 1);
        }
    }

    #[test]
    fn error_message_lists_each_cause_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.yaml");
        let error = super::read_cluster(&path).unwrap_err().context("outside");
        let text = super::message(&error);
        assert_eq!(text.matches("No such file").count(), 1, "{text}");
        assert!(text.starts_with("outside: failed to read "), "{text}");
    }

    #[test]
    fn setting_a_log_level_does_not_enable_kube_client_logs() {
        let filter =
            <super::Cli as clap::Parser>::parse_from(["operator", "run"]).log_filter(Some("debug"));
        assert!(
            filter.ends_with("kube_runtime::watcher=off,debug"),
            "{filter}"
        );
    }
}
