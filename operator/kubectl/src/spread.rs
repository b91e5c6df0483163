//! The sub-command `spread`: moves servers, one at a time, until no node or zone holds a majority.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Args as ClapArgs;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::read::KubeContext;
use super::servers::{ReplaceArgs, replace_server};
use operator_api::crd::{ConsulCluster, MemberRole, MemberStatus, condition};
use operator_api::names;
use operator_kube::requests::pod_refusal;
use operator_plan::common_metadata;
use operator_plan::observe::SpareNode;
use operator_plan::placement::keep_apart::{self, Move, node_of};
use operator_plan::placement::node_check::{self, NodeCheck, scheduling_failure};
use operator_plan::placement::{Domain, Location, Majority, Placement, ZONE_LABEL};
use operator_plan::plan::hash;

/// Role of the Job that checks for a node. The operator deletes the Jobs that have the role of its own checks.
const ROLE: &str = "spread";

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `spread`.
#[derive(Debug, ClapArgs)]
pub struct SpreadArgs {
    /// Name of the ConsulCluster; optional if the namespace has only one
    pub cluster: Option<String>,
    /// Spread the servers over zones, and not only over nodes
    #[arg(long)]
    pub zones: bool,
    /// How long to wait for a node that can take a server, and for each later step
    #[arg(long, default_value_t = 300)]
    pub timeout_seconds: u32,
}

/// One run of the command.
struct Spread<'a> {
    context: &'a KubeContext,
    name: String,
    timeout: Duration,
}

/// Spreads the servers of a cluster, and prints each step.
///
/// # Errors
/// The cluster is not ready, no node can take a server, or a request failed.
pub async fn spread_servers(
    client: kube::Client,
    namespace: &str,
    args: &SpreadArgs,
) -> anyhow::Result<()> {
    let context = &KubeContext {
        client,
        namespace: namespace.to_owned(),
        name: None,
    };
    let mut cluster = context.cluster(args.cluster.as_deref()).await?;
    let name = cluster.name_any();
    ensure!(
        cluster.spec.servers > 1,
        "\"{name}\" has only one server: scale the cluster to 3 servers"
    );
    ensure!(
        is_ready(&cluster),
        "\"{name}\" is not Ready: see kubectl consulcluster status {name}"
    );

    let domain = if args.zones {
        Domain::Zone
    } else {
        Domain::Node
    };
    let spread = Spread {
        context,
        name,
        timeout: Duration::from_secs(args.timeout_seconds.into()),
    };
    loop {
        let pods = context.servers(&spread.name).await?;
        let placement = placement(&cluster, &pods);
        ensure!(
            !args.zones || placement.0.values().all(|found| found.zone.is_some()),
            "the zones of the servers are unknown: their nodes need the label topology.kubernetes.io/zone, and the operator needs the permission to read nodes (chart value readNodes)"
        );
        let Some(majority) = placement.majority(domain) else {
            let domain = domain.name();
            return crate::print(&format!("no {domain} holds a majority of the servers\n"));
        };
        let pod = follower(&cluster, &pods, &majority)?;
        let volume = spread.volume(pod).await;
        let checks_storage = matches!(&volume, Ok(volume) if !node_check::is_retained(volume));
        let obstacle = volume.err().map(|error| {
            format!(
                "{} cannot move with its volume, and keeps it, because its reclaim policy is unknown: try again with permission to read PersistentVolumes ({error:#})",
                pod.name_any()
            )
        });
        // Only a move within a zone can keep the volume.
        if let (Some(why), Domain::Zone) = (&obstacle, domain) {
            bail!("{why}");
        }
        spread
            .await_spare_nodes(&cluster, &pods, domain, checks_storage)
            .await?;

        let crowded = placement.crowded(&pod.name_any(), domain);
        spread.steer(&crowded).await?;
        let moved = spread.move_server(pod, &crowded, domain, obstacle).await;
        let released = spread.patch(&crowded, |_| keep_apart::release_patch());
        let released = released.await;
        cluster = spread.await_ready(&moved?).await?;
        released?;
    }
}

impl Spread<'_> {
    async fn volume(&self, pod: &Pod) -> anyhow::Result<PersistentVolume> {
        let ordinal = names::number(&names::server(&self.name), &pod.name_any());
        let name = names::claim(&self.name, ordinal.context("the pod has no ordinal")?);
        let claim = self
            .context
            .api::<PersistentVolumeClaim>()
            .get(&name)
            .await?;
        let volume = claim.spec.and_then(|spec| spec.volume_name);
        let volumes = Api::<PersistentVolume>::all(self.context.client.clone());
        Ok(volumes
            .get(&volume.context("the claim is not bound")?)
            .await?)
    }

    /// Finds a place for every move that is still needed, because some of the moves alone gain nothing.
    async fn await_spare_nodes(
        &self,
        cluster: &ConsulCluster,
        pods: &[Pod],
        domain: Domain,
        checks_storage: bool,
    ) -> anyhow::Result<()> {
        let set = self.stateful_set().await?.spec.unwrap_or_default();
        let claim = set.volume_claim_templates.iter().flatten().next();

        let mut planned = placement(cluster, pods);
        while let Some(majority) = planned.majority(domain) {
            let server = follower(cluster, pods, &majority)?.name_any();
            let crowded = planned.crowded(&server, domain);
            let place = |(other, domain): (&String, &Domain)| {
                Some((*domain, planned.0.get(other)?.place(*domain)?.to_owned()))
            };
            let reserved: Vec<_> = crowded.iter().filter_map(place).collect();
            let check = NodeCheck {
                cluster,
                template: &set.template,
                claim: if checks_storage { claim } else { None },
                pod: &server,
                crowded: &crowded,
                reserved: &reserved,
            };

            let node = self.await_spare_node(&check).await?;
            let zone = match domain {
                Domain::Node => None,
                Domain::Zone => Some(self.zone(&node).await?),
            };
            planned.0.insert(server, Location { node, zone });
        }
        Ok(())
    }

    async fn zone(&self, node: &str) -> anyhow::Result<String> {
        let nodes = Api::<Node>::all(self.context.client.clone());
        let found = nodes.get_metadata(node).await;
        let found = found.with_context(|| format!("cannot read the zone of node {node}"))?;
        let zone = found.labels().get(ZONE_LABEL).cloned();
        zone.with_context(|| format!("node {node} has no zone: give it the label {ZONE_LABEL}"))
    }

    async fn stateful_set(&self) -> anyhow::Result<StatefulSet> {
        let name = names::server(&self.name);
        let set = self.context.api::<StatefulSet>().get(&name).await;
        set.with_context(|| format!("cannot read StatefulSet {name}"))
    }

    /// Waits until a Job has run on a node that can take the server, and returns that node.
    async fn await_spare_node(&self, check: &NodeCheck<'_>) -> anyhow::Result<String> {
        let server = check.pod;
        crate::print(&format!("looking for a node that can take {server}\n"))?;

        let name = names::node_check(&self.name, &hash(&Timestamp::now().to_string()));
        let mut job = check.job(&name, ROLE);
        common_metadata::add(&mut job.metadata, &check.cluster.spec.common_metadata);
        // Blocking the owner's deletion can need a permission that users lack.
        for owner in job.owner_references_mut() {
            owner.block_owner_deletion = None;
        }
        // Ends the Job if this command is interrupted, but not before the last poll.
        let deadline = i64::try_from(self.timeout.as_secs() + 60)?;
        job.spec.get_or_insert_default().active_deadline_seconds = Some(deadline);

        let jobs = self.context.api::<Job>();
        let created = jobs.create(&PostParams::default(), &job).await;
        let job = created.with_context(|| format!("cannot create Job {name}"))?;

        let own = ListParams::default().labels(&names::pod_selector(&self.name, ROLE));
        let is_of_job = |pod: &&Pod| pod.owner_references().iter().any(|job| job.name == name);
        let deadline = Instant::now() + self.timeout;
        let found = loop {
            let pods = self.context.api::<Pod>().list(&own).await?;
            let pod = pods.iter().find(is_of_job);
            let result = pod.map(node_check::result);
            if result == Some(SpareNode::Found) {
                break Ok(pod.and_then(node_of).unwrap_or_default().to_owned());
            }
            if !pause_before(deadline).await {
                break Err(result);
            }
        };

        if let Err(error) = jobs.delete(&name, &DeleteParams::background()).await {
            tracing::debug!(%error, "cannot delete the Job; it will expire");
        }
        match found {
            Ok(node) => Ok(node),
            Err(Some(SpareNode::Missing(why))) if node_check::lacks_claim(&why) => bail!(
                "the command stops, because Job {name} has not got its temporary claim: allow one more claim of a server's size in the namespace's quota, or cordon all unsuitable nodes and run kubectl consulcluster replace {} --server {server} --delete-volume ({why})",
                self.name
            ),
            Err(Some(SpareNode::Missing(why))) => bail!(
                "the command stops, because no node can take {server} without forming a majority: add a node, and try again ({why})"
            ),
            Err(_) => {
                let refusal = pod_refusal(self.context.api(), &job.metadata).await;
                let why = refusal
                    .ok()
                    .flatten()
                    .unwrap_or_else(|| "see its Events".to_owned());
                bail!(
                    "the command stops, because Job {name} has created no pod: allow that pod, and try again ({why})"
                )
            }
        }
    }

    /// Waits until the StatefulSet keeps new pods away from these pods, once they have the label.
    async fn steer(&self, crowded: &BTreeMap<String, Domain>) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let set = self.stateful_set().await?;
            if keep_apart::is_enforced(&set, &self.name, crowded) {
                return Ok(());
            }

            let name = set.name_any();
            if !keep_apart::is_in_trial(&set)
                && let Some(mut patch) = keep_apart::template_patch(&set, &self.name, crowded)
            {
                patch["metadata"] = json!({"resourceVersion": set.resource_version()});
                let sets = self.context.api::<StatefulSet>();
                let patched = sets
                    .patch(&name, &PatchParams::default(), &Patch::Merge(patch))
                    .await;
                if !matches!(&patched, Err(kube::Error::Api(status)) if status.code == 409) {
                    patched.with_context(|| format!("cannot change StatefulSet {name}"))?;
                }
            }
            ensure!(
                pause_before(deadline).await,
                "the command stops, because StatefulSet {name} is being updated: try again when the cluster is Ready"
            );
        }
    }

    /// Gives the server a pod on another node, and returns that pod.
    async fn move_server(
        &self,
        pod: &Pod,
        crowded: &BTreeMap<String, Domain>,
        domain: Domain,
        discard_obstacle: Option<String>,
    ) -> anyhow::Result<Pod> {
        let mut current = pod.clone();
        // A network volume can follow the server to another node, but not to another zone.
        if domain == Domain::Node {
            current = self.restart(pod, crowded, false).await?;
            if node_of(&current).is_some_and(|node| Some(node) != node_of(pod)) {
                return Ok(current);
            }
        }
        if let Some(why) = discard_obstacle {
            bail!("{why}");
        }
        self.restart(&current, crowded, true).await
    }

    /// Replaces a pod, and returns its successor once the scheduler has decided on it.
    async fn restart(
        &self,
        pod: &Pod,
        crowded: &BTreeMap<String, Domain>,
        delete_volume: bool,
    ) -> anyhow::Result<Pod> {
        let moving = Move::new(pod, Timestamp::now());
        self.patch(crowded, |domain| moving.patch(domain)).await?;

        let server = pod.name_any();
        let args = ReplaceArgs {
            cluster: Some(self.name.clone()),
            server: server.clone(),
            delete_volume,
        };
        replace_server(self.context.client.clone(), &self.context.namespace, &args).await?;
        let volume = if delete_volume { "an empty" } else { "its" };
        crate::print(&format!("restarting {server} with {volume} volume\n"))?;

        // A pod with a new volume may be unschedulable until its claim exists.
        let is_decided = |next: &Pod| {
            let is_pinned = !delete_volume && scheduling_failure(next).is_some();
            next.uid() != pod.uid() && (node_of(next).is_some() || is_pinned)
        };
        let deadline = Instant::now() + self.timeout;
        loop {
            let next = self.context.api::<Pod>().get_opt(&server).await?;
            if let Some(next) = next.filter(is_decided) {
                return Ok(next);
            }
            ensure!(
                pause_before(deadline).await,
                "{server} has no node yet: see kubectl consulcluster status {}",
                self.name
            );
        }
    }

    /// Waits until the status is `Ready` with this pod, and returns the cluster.
    async fn await_ready(&self, pod: &Pod) -> anyhow::Result<ConsulCluster> {
        let server = pod.name_any();
        let deadline = Instant::now() + self.timeout;
        loop {
            let cluster = self.context.cluster(Some(&self.name)).await?;
            if is_ready(&cluster) && member(&cluster, pod).is_some() {
                let node = node_of(pod).unwrap_or_default();
                crate::print(&format!("{server} runs on {node}\n"))?;
                return Ok(cluster);
            }
            ensure!(
                pause_before(deadline).await,
                "{server} is not ready yet: run this command again when kubectl consulcluster status {} shows that it is",
                self.name
            );
        }
    }

    async fn patch(
        &self,
        pods: &BTreeMap<String, Domain>,
        patch: impl Fn(Domain) -> Value,
    ) -> anyhow::Result<()> {
        let api = self.context.api::<Pod>();
        for (name, domain) in pods {
            let patch = Patch::Merge(patch(*domain));
            let patched = api.patch(name, &PatchParams::default(), &patch).await;
            patched.with_context(|| format!("cannot change the labels of pod {name}"))?;
        }
        Ok(())
    }
}

/// Sleeps before the next poll. Returns false if the deadline has passed.
async fn pause_before(deadline: Instant) -> bool {
    sleep(POLL_INTERVAL).await;
    Instant::now() < deadline
}

fn is_ready(cluster: &ConsulCluster) -> bool {
    let status = cluster.status.as_ref();
    status.is_some_and(|status| condition::is_true(&status.conditions, condition::READY))
}

fn member<'a>(cluster: &'a ConsulCluster, pod: &Pod) -> Option<&'a MemberStatus> {
    let mut members = cluster.status.as_ref()?.members.iter();
    members.find(|member| member.pod_uid == pod.metadata.uid)
}

/// The locations by pod name. Zones come from the status, because users can rarely read nodes.
fn placement(cluster: &ConsulCluster, pods: &[Pod]) -> Placement {
    let location = |pod: &Pod| {
        let node = node_of(pod)?.to_owned();
        let zone = member(cluster, pod).and_then(|member| member.zone.clone());
        Some((pod.name_any(), Location { node, zone }))
    };
    Placement(pods.iter().filter_map(location).collect())
}

/// A follower in the place that holds a majority.
fn follower<'a>(
    cluster: &ConsulCluster,
    pods: &'a [Pod],
    majority: &Majority<'_>,
) -> anyhow::Result<&'a Pod> {
    let found = pods.iter().rfind(|pod| {
        let role = member(cluster, pod).and_then(|member| member.role);
        majority.servers.contains(&pod.name_any().as_str()) && role != Some(MemberRole::Leader)
    });
    found.context("no follower can move")
}
