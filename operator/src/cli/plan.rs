//! `operator plan`: the next step for a ConsulCluster file and an observed state.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use serde_yaml::with::singleton_map_recursive;

use operator_local::address::{BASE, check};
use operator_local::desired_state;
use operator_plan::observe::Observed;
use operator_plan::plan::{Plan, Skipped, Step, explain};

/// Arguments of `operator plan`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// File with the ConsulCluster
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    file: PathBuf,
    /// File with the observed state, as `operator local status -o observed` prints it [default:
    /// nothing exists yet]
    #[arg(long, value_name = "FILE")]
    observed: Option<PathBuf>,
    /// IP address of the first server
    #[arg(long, value_name = "IP", default_value_t = BASE)]
    bind_base: Ipv4Addr,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Output {
    /// The step, its reason, and why each earlier stage did not act
    Text,
    /// The step with all its parameters
    Yaml,
}

/// Prints the next step and its reason.
pub(super) fn run(args: &Args) -> anyhow::Result<()> {
    check(args.bind_base)?;
    let cluster = super::read_cluster(&args.file)?;
    let desired = desired_state(&cluster, args.bind_base);
    let observed = match &args.observed {
        Some(path) => read(path)?,
        None => Observed::default(),
    };
    for warning in operator_api::crd::warnings(&cluster.spec) {
        eprintln!("warning: {warning}");
    }

    let mut skipped = Vec::new();
    let step = Plan::traced(&desired, &observed, &mut |stage| skipped.push(stage)).step;
    match args.output {
        Output::Text => super::print(&text(&step, &skipped)),
        Output::Yaml => super::print(&crate::yaml::without_tags(&step)?),
    }
}

fn text(step: &Step, skipped: &[Skipped]) -> String {
    let mut lines = vec![format!("next: {step}"), format!("why:  {}", explain(step))];
    if !skipped.is_empty() {
        lines.push("\nearlier stages, and why they did not act:".to_owned());
    }

    let widths = skipped.iter().map(|skipped| skipped.stage.len());
    let width = widths.max().unwrap_or_default();
    for Skipped { stage, reason } in skipped {
        lines.push(format!("  {stage:width$}  {reason}"));
    }
    lines.join("\n") + "\n"
}

fn read(path: &Path) -> anyhow::Result<Observed> {
    let text = crate::yaml::read_file(path)?;
    let mut documents = serde_yaml::Deserializer::from_str(&text);
    let Some(first) = documents.next() else {
        return Ok(Observed::default());
    };
    let observed = singleton_map_recursive::deserialize(first)
        .map_err(|e| anyhow!("{}: {e}", path.display()))?;
    if documents.next().is_some() {
        return Err(anyhow!(
            "{}: the file has several YAML documents; one observed state is expected",
            path.display()
        ));
    }
    Ok(observed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_lists_the_earlier_stages_after_the_step() {
        let skipped = [("scale up", "first reason"), ("hibernate", "second reason")];
        let skipped = skipped.map(|(stage, reason)| Skipped { stage, reason });
        let text = text(&Step::Steady, &skipped);
        assert!(text.starts_with("next: steady"), "{text}");
        assert!(
            text.ends_with("did not act:\n  scale up   first reason\n  hibernate  second reason\n"),
            "{text}"
        );
    }
}
