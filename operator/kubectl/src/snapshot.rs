//! The sub-commands `snapshot` and `keygen`.

use std::path::Path;
use std::time::Duration;

use agent_encryption::{Recipients, generate_key_file, key_file_advice};
use anyhow::{Context as _, bail, ensure};
use clap::Args as ClapArgs;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject, ListParams, PostParams};
use serde_json::json;

use super::read::KubeContext;
use operator_api::crd::{
    ConsulSnapshot, ConsulSnapshotSchedule, Destination, Encryption, JobPhase, PvcDestination,
    read_lenient,
};

/// Interval for polling a snapshot or a Job in progress.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `snapshot`.
#[derive(Debug, ClapArgs)]
pub(super) struct SnapshotArgs {
    /// Name of the ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
    /// Use the destination and the encryption of this ConsulSnapshotSchedule [default: the only
    /// schedule of the cluster]
    #[arg(long, conflicts_with = "pvc")]
    like: Option<String>,
    /// Store the snapshot on this PersistentVolumeClaim, as CLAIM or CLAIM/DIRECTORY
    #[arg(long)]
    pvc: Option<String>,
    /// Encrypt the snapshot to this public key; can be repeated
    #[arg(long = "recipient", value_name = "KEY")]
    recipients: Vec<String>,
    /// Store the snapshot in plain form, with all tokens and private keys of the cluster
    #[arg(long, conflicts_with = "recipients")]
    no_encryption: bool,
    /// Return without waiting for the verification
    #[arg(long)]
    no_wait: bool,
}

/// Runs `keygen`.
pub(super) fn keygen(file: &Path) -> anyhow::Result<()> {
    let recipient = generate_key_file(file)?;
    eprintln!("{}", key_file_advice(file).trim_end());
    crate::print(&format!("{recipient}\n"))
}

/// Runs `snapshot`.
pub(super) async fn take(context: &KubeContext, args: &SnapshotArgs) -> anyhow::Result<()> {
    if !args.recipients.is_empty() {
        Recipients::parse(&args.recipients)?;
    }
    let cluster = context.cluster(args.cluster.as_deref()).await?;
    let own = cluster.name_any();

    // The schedule's fields are copied as JSON, because a newer release may have added some.
    let like = match &args.pvc {
        Some(text) => json!({"destination": claim(text)}),
        None => schedule(context, args.like.as_deref(), Some(&own))
            .await?
            .data["spec"]
            .take(),
    };
    let encryption = if args.no_encryption || !args.recipients.is_empty() {
        json!(Encryption::to(args.recipients.clone()))
    } else {
        like["encryption"].clone()
    };
    ensure!(
        !encryption.is_null(),
        "a snapshot holds every secret of the cluster: add --recipient with a public key from `kubectl consulcluster keygen FILE`, or add --no-encryption"
    );

    let name = format!("{own}-{}", Timestamp::now().strftime("%Y%m%d-%H%M%S"));
    let spec =
        json!({"cluster": own, "destination": like["destination"], "encryption": encryption});
    let resource = ApiResource::erase::<ConsulSnapshot>(&());
    let object = DynamicObject::new(&name, &resource).data(json!({"spec": spec}));
    let api = context.stored::<ConsulSnapshot>();
    api.create(&PostParams::default(), &object).await?;
    crate::print(&format!("created ConsulSnapshot {name}\n"))?;
    if args.no_wait {
        return Ok(());
    }

    let mut printed = String::new();
    loop {
        let found = api.get_opt(&name).await?;
        let found = found.with_context(|| format!("ConsulSnapshot {name} was deleted"))?;
        let status = read_lenient::<ConsulSnapshot>(found)?.status;
        let status = status.unwrap_or_default();
        let message = status.message.unwrap_or_default();
        if status.phase == JobPhase::Failed {
            bail!("{message}");
        }
        if message != printed {
            crate::print(&format!("{message}\n"))?;
            printed = message;
        }
        if status.phase == JobPhase::Completed {
            let location = status.location.unwrap_or_default();
            return crate::print(&format!("{location}\n"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Parses `CLAIM` or `CLAIM/DIRECTORY`.
pub(super) fn claim(text: &str) -> Destination {
    let (claim_name, path) = text.split_once('/').unwrap_or((text, ""));
    Destination {
        pvc: Some(PvcDestination {
            claim_name: claim_name.to_owned(),
            path: path.trim_matches('/').to_owned(),
        }),
        s3: None,
    }
}

/// The schedule with that name. Without a name, the only schedule of the cluster, or else of the namespace.
pub(super) async fn schedule(
    context: &KubeContext,
    name: Option<&str>,
    cluster: Option<&str>,
) -> anyhow::Result<DynamicObject> {
    let api = context.stored::<ConsulSnapshotSchedule>();
    if let Some(name) = name {
        let found = api.get_opt(name).await?;
        return found.with_context(|| format!("there is no ConsulSnapshotSchedule \"{name}\""));
    }

    let mut all = api.list(&ListParams::default()).await?.items;
    all.retain(|schedule| {
        cluster.is_none_or(|cluster| schedule.data["spec"]["cluster"] == cluster)
    });
    if all.len() > 1 {
        let names: Vec<_> = all.iter().map(kube::ResourceExt::name_any).collect();
        bail!(
            "several schedules, select one with --like: {}",
            names.join(", ")
        );
    }
    all.pop().context(match cluster {
        Some(_) => "no destination: the cluster has no ConsulSnapshotSchedule; use --pvc CLAIM, or create a ConsulSnapshot",
        None => "no destination: the namespace has no ConsulSnapshotSchedule; use --s3 BUCKET or --pvc CLAIM",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pvc_argument_accepts_an_optional_directory() {
        let parts = |text: &str| {
            let pvc = claim(text).pvc.unwrap();
            (pvc.claim_name, pvc.path)
        };
        assert_eq!(parts("keep"), ("keep".into(), String::new()));
        assert_eq!(parts("keep/a/b/"), ("keep".into(), "a/b".into()));
    }
}
