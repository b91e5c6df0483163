//! The Job that copies the data of another cluster into this one, for `spec.bootstrap.from`.

use std::collections::BTreeMap;

use super::image_check::quantities;
use super::{job_hash, names, own_name};
use operator_api::crd::{BootstrapSource, ConsulCluster, CopiedCatalog, Stage, TOKEN_KEY};
use operator_api::k8s::types::{Job, Volume};
use operator_api::k8s::{self, read_only_mount, secret_volume, set_label, variable};
use operator_api::typed;
use operator_backup::job::{REPORT, container};
use operator_plan::common_metadata;
use operator_plan::pods::{self, Manifest, Pod, PodKind, Template};
use operator_plan::security;
use operator_plan::security::agent_files::{self, HTTPS_PORT};

/// The Job's `backoffLimit`. With Kubernetes' backoff, the retries take ten minutes in total. A failure after that needs user
/// action.
const RETRIES: i32 = 6;

/// Mount path of the credentials for the source cluster.
const FROM_MOUNT: &str = "/from";

/// Builds the copy Job. Its label [`names::REVISION`] is a hash of the pod template, so a corrected spec results in a new Job.
pub(crate) fn data_copy(
    cluster: &ConsulCluster,
    from: &BootstrapSource,
    image: &str,
) -> Manifest<Job> {
    let mut template = template(cluster, from, image);
    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    let mut metadata = cluster.child_metadata(&names::data_copy(own_name(cluster), uid));
    metadata.labels = Some(labels(cluster));
    set_label(&mut metadata, names::REVISION, job_hash::of_copy(&template));
    // Add the common metadata after hashing, so that changing it does not interrupt a copy.
    common_metadata::add(template.metadata(), &cluster.spec.common_metadata);
    pods::select_linux(&mut template);

    template.map(|template| {
        let spec = typed! { JobSpec {
            backoff_limit: RETRIES,
            // Never runs two pods at a time, even if the node of the first one does not respond.
            pod_replacement_policy: "Failed",
            template,
        }};
        typed! { Job { metadata, spec } }
    })
}

fn labels(cluster: &ConsulCluster) -> BTreeMap<String, String> {
    let mut labels = names::labels(own_name(cluster));
    labels.insert(names::ROLE.to_owned(), names::DATA_COPY.to_owned());
    labels
}

fn template(cluster: &ConsulCluster, from: &BootstrapSource, image: &str) -> Template {
    let mut args = vec![
        "migrate".to_owned(),
        format!("-from={}", from.address),
        format!("-report-file={REPORT}"),
        // Use JSON in the log, because the text format lists only the first skipped objects.
        "-format=json".to_owned(),
        format!(
            "-catalog={}",
            match from.catalog {
                CopiedCatalog::External => "external",
                CopiedCatalog::All => "all",
            }
        ),
    ];
    let target = add_target(cluster, &mut args).zip(Some(agent_files::MOUNT));
    let source = add_source(from, &mut args).zip(Some(FROM_MOUNT));
    let mounted = |(volume, path): (Volume, _)| (read_only_mount(&volume.name, path), volume);
    let (mounts, volumes) = target.into_iter().chain(source).map(mounted).unzip();

    // Connect to both clusters directly, even if the platform injects proxy settings into pods.
    let env = vec![variable("NO_PROXY", "*")];
    let resources = typed! { ResourceRequirements { requests: quantities("10m", "64Mi") } };
    let pod = Pod {
        kind: PodKind::Job(Some(resources)),
        labels: labels(cluster),
        container: container(image, &args, env, mounts),
        volumes,
    };
    pods::template(cluster, pod)
}

/// Adds the flags for reaching this cluster through the Service that selects ready servers. Returns the volume with the
/// credentials, if any.
fn add_target(cluster: &ConsulCluster, args: &mut Vec<String>) -> Option<Volume> {
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let host = format!("{}.{namespace}.svc", own_name(cluster));
    let folder = agent_files::MOUNT;
    let mut files = Vec::new();
    if security::has_https(cluster) {
        files.push(agent_files::AUTHORITIES);
        // Verify the server by this name, because a user-provided certificate always has it but may lack the Service's name.
        let name = security::certificate_name(cluster, true);
        args.extend([
            format!("-to=https://{host}:{HTTPS_PORT}"),
            format!("-to-ca-file={folder}/{}", agent_files::AUTHORITIES),
            format!("-to-tls-server-name={name}"),
        ]);
    } else {
        args.push(format!("-to=http://{host}:{}", names::HTTP_PORT));
    }
    if security::stages(cluster).acl > Stage::Disabled {
        files.push(agent_files::TOKEN);
        args.push(format!("-to-token-file={folder}/{}", agent_files::TOKEN));
    }
    let secret = names::agent_secrets(own_name(cluster), true);
    (!files.is_empty()).then(|| secret_volume("to", secret, k8s::files(&files)))
}

/// Adds the flags for reaching the source cluster. Returns the volume with the credentials, if any.
fn add_source(from: &BootstrapSource, args: &mut Vec<String>) -> Option<Volume> {
    let mut secrets = Vec::new();
    for (_, name, key) in from.secrets() {
        let flag = match key {
            TOKEN_KEY => "-from-token-file",
            _ => "-from-ca-file",
        };
        args.push(format!("{flag}={FROM_MOUNT}/{key}"));
        let secret = typed! { SecretProjection { name, items: k8s::files(&[key]) } };
        secrets.push(typed! { VolumeProjection { secret } });
    }
    if let Some(name) = &from.tls_server_name {
        args.push(format!("-from-tls-server-name={name}"));
    }
    if let Some(datacenter) = &from.datacenter {
        args.push(format!("-from-datacenter={datacenter}"));
    }
    let sources = k8s::non_empty(&secrets)?;
    Some(typed! { Volume { name: "from", projected: ProjectedVolumeSource { sources } } })
}
