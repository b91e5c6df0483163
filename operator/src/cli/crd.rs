//! `operator crd`.

mod reference;

use clap::Args as ClapArgs;

/// Arguments of `operator crd`.
#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// Print only this CRD, for example `consulsnapshots.consulcluster.dev` [default: all]
    name: Option<String>,
    /// Print the field reference of all resources as a Markdown page instead of the manifests
    #[arg(long, conflicts_with = "name")]
    reference: bool,
}

/// Prints the manifests, or the reference.
pub(super) fn run(args: &Args) -> anyhow::Result<()> {
    if args.reference {
        return super::print(&reference::page()?);
    }
    let all = operator_api::crd::manifests()?;
    let Some(wanted) = &args.name else {
        let all: Vec<_> = all.into_iter().map(|(_, text)| text).collect();
        return super::print(&all.join("---\n"));
    };
    if let Some((_, text)) = all.iter().find(|(name, _)| name == wanted) {
        return super::print(text);
    }
    let names: Vec<_> = all.iter().map(|(name, _)| name.as_str()).collect();
    anyhow::bail!("there is no resource \"{wanted}\": {}", names.join(", "))
}
