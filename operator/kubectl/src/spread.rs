//! The sub-command `spread`: moves servers, one at a time, until no node or zone holds a majority.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Args as ClapArgs;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::read::KubeContext;
use super::servers::{ReplaceArgs, replace_server};
use operator_api::crd::{ConsulCluster, MemberRole, MemberStatus, condition};
use operator_api::names;
use operator_plan::common_metadata;
use operator_plan::observe::SpareNode;
use operator_plan::placement::keep_apart::{self, Move, node_of};
use operator_plan::placement::node_check::{self, NodeCheck, scheduling_failure};
use operator_plan::placement::{Domain, Location, Majority, Placement};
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
    let mut last_moved = String::new();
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
        // Only a template without the terms of `keep_apart` allows this.
        ensure!(
            !majority.servers.contains(&last_moved.as_str()),
            "the scheduler has put {last_moved} in {} {} although there is room elsewhere: cordon the nodes that have servers, and try again",
            domain.name(),
            majority.place
        );
        let pod = follower(&cluster, &pods, &majority).context("no follower can move")?;
        last_moved = pod.name_any();

        let crowded = placement.crowded(&last_moved, domain);
        spread.await_spare_node(&cluster, pod, &crowded).await?;
        let moved = spread.move_server(pod, &crowded, domain).await;
        let released = spread.patch(&crowded, |_| keep_apart::release_patch());
        let released = released.await;
        cluster = spread.await_ready(&moved?).await?;
        released?;
    }
}

impl Spread<'_> {
    /// Waits until a Job has run on a node that can take the server.
    async fn await_spare_node(
        &self,
        cluster: &ConsulCluster,
        pod: &Pod,
        crowded: &BTreeMap<String, Domain>,
    ) -> anyhow::Result<()> {
        let server = pod.name_any();
        crate::print(&format!("looking for a node that can take {server}\n"))?;

        let sets = self.context.api::<StatefulSet>();
        let set = sets.get(&names::server(&self.name)).await?;
        let check = NodeCheck {
            cluster,
            template: &set.spec.unwrap_or_default().template,
            pod: &server,
            crowded,
        };
        let name = names::node_check(&self.name, &hash(&Timestamp::now().to_string()));
        let mut job = check.job(&name, ROLE);
        common_metadata::add(&mut job.metadata, &cluster.spec.common_metadata);
        // Blocking the owner's deletion can need a permission that users lack.
        for owner in job.owner_references_mut() {
            owner.block_owner_deletion = None;
        }
        // Ends the Job if this command is interrupted.
        let deadline = i64::try_from(self.timeout.as_secs().max(1))?;
        job.spec.get_or_insert_default().active_deadline_seconds = Some(deadline);

        let jobs = self.context.api::<Job>();
        let created = jobs.create(&PostParams::default(), &job).await;
        created.with_context(|| format!("cannot create Job {name}"))?;

        let own = ListParams::default().labels(&names::pod_selector(&self.name, ROLE));
        let is_of_job = |pod: &&Pod| pod.owner_references().iter().any(|job| job.name == name);
        let mut why = format!("Job {name} has created no pod");
        let deadline = Instant::now() + self.timeout;
        let is_found = loop {
            let pods = self.context.api::<Pod>().list(&own).await?;
            match pods.iter().find(is_of_job).map(node_check::result) {
                Some(SpareNode::Found) => break true,
                Some(SpareNode::Missing(text)) => why = text,
                Some(SpareNode::Unchecked) | None => {}
            }
            if !pause_before(deadline).await {
                break false;
            }
        };

        if let Err(error) = jobs.delete(&name, &DeleteParams::background()).await {
            tracing::debug!(%error, "cannot delete the Job; it will expire");
        }
        ensure!(
            is_found,
            "{server} stays where it is, because no node can take it without forming a majority: add a node, and try again ({why})"
        );
        Ok(())
    }

    /// Gives the server a pod on another node, and returns that pod.
    async fn move_server(
        &self,
        pod: &Pod,
        crowded: &BTreeMap<String, Domain>,
        domain: Domain,
    ) -> anyhow::Result<Pod> {
        let mut current = pod.clone();
        // A network volume can follow the server to another node, but not to another zone.
        if domain == Domain::Node {
            current = self.restart(pod, crowded, false).await?;
            if node_of(&current).is_some_and(|node| Some(node) != node_of(pod)) {
                return Ok(current);
            }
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
) -> Option<&'a Pod> {
    pods.iter().rfind(|pod| {
        let role = member(cluster, pod).and_then(|member| member.role);
        majority.servers.contains(&pod.name_any().as_str()) && role != Some(MemberRole::Leader)
    })
}
