//! Sub-commands for one server: `transfer-leader` and `replace`. They query the servers directly instead of reading the status,
//! so they are safe while no operator runs.

use std::collections::BTreeMap;

use agent_client::api::raft;
use anyhow::{Context as _, anyhow, bail};
use clap::Args as ClapArgs;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use tokio::time::{Instant, timeout_at};

use super::access;
use super::read::KubeContext;
use operator_api::crd::ConsulCluster;
use operator_api::names;
use operator_kube::agents::{Agents, Reach, Target};
use operator_kube::stop_lock::{self, Holder};
use operator_kube::{Error, delete_params, running};
use operator_plan::observe::{Agent, DeletedClaim, Observed, Process, RaftData};
use operator_plan::plan::deleted_claims::{Disruption, may_disrupt};
use operator_plan::plan::safety::{StopMode, may_stop};
use operator_plan::plan::{ClusterState, Desired, Slot};

/// Arguments of `transfer-leader`.
#[derive(Debug, ClapArgs)]
pub(super) struct TransferArgs {
    /// Name of the ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
    /// The next leader, by pod name or ordinal [default: the first caught-up voter]
    #[arg(long)]
    to: Option<String>,
}

/// Arguments of `replace`.
#[derive(Debug, ClapArgs)]
pub struct ReplaceArgs {
    /// Name of the ConsulCluster; optional if the namespace has only one
    pub cluster: Option<String>,
    /// The server, by pod name or ordinal
    #[arg(long)]
    pub server: String,
    /// Also delete its volume, so that it starts empty, on any node, and gets all data from the leader
    #[arg(long)]
    pub delete_volume: bool,
}

/// The servers of a cluster and their current answers.
struct Servers {
    cluster: ConsulCluster,
    pods: Vec<Pod>,
    targets: Vec<Target>,
    agents: Agents,
    desired: Desired,
    observed: Observed,
}

/// Runs `transfer-leader`.
pub(super) async fn transfer_leader(
    context: &KubeContext,
    args: &TransferArgs,
) -> anyhow::Result<()> {
    let servers = Servers::ask(context, context.cluster(args.cluster.as_deref()).await?).await?;
    let to = args.to.as_deref().map(|to| servers.find(to)).transpose()?;
    crate::print(&servers.transfer(to.map(|(_, slot)| slot)).await?)
}

/// Runs `replace`.
pub(super) async fn replace(context: &KubeContext, args: &ReplaceArgs) -> anyhow::Result<()> {
    crate::print(&replace_server(context.client.clone(), &context.namespace, args).await?)
}

/// Replaces one server, and returns the text for the user.
///
/// # Errors
/// The cluster cannot spare the server now, or a request failed.
pub async fn replace_server(
    client: kube::Client,
    namespace: &str,
    args: &ReplaceArgs,
) -> anyhow::Result<String> {
    let context = &KubeContext {
        client,
        namespace: namespace.to_owned(),
        name: None,
    };
    let cluster = context.cluster(args.cluster.as_deref()).await?;
    let sets = context.api::<StatefulSet>();
    let set = names::server(&cluster.name_any());
    let set = sets
        .get(&set)
        .await
        .with_context(|| format!("cannot read StatefulSet {set}"))?;

    let mut servers = Servers::ask(context, cluster).await?;
    let mut claims = servers.read_claims(context).await?;
    let own = servers.cluster.name_any();
    let state = servers.state();
    let (number, slot) = servers.find(&args.server)?;
    let name = names::server_pod(&own, number);
    let pod = servers.pods.iter().find(|pod| pod.name_any() == name);
    let pod = pod.with_context(|| {
        format!("there is no pod {name}: see kubectl consulcluster status {own}")
    })?;

    if servers.cluster.spec.ephemeral {
        bail!(
            "{name} has the only copy of the data, which is ephemeral: to start anew, delete the ConsulCluster and create it again"
        );
    }
    check_replaceable(&state, slot, args.delete_volume)?;
    let claim = if args.delete_volume {
        let claim = claims.remove(&number);
        Some(claim.with_context(|| {
            format!(
                "there is no PersistentVolumeClaim {}",
                names::claim(&own, number)
            )
        })?)
    } else {
        None
    };

    let locked = match stop_lock::acquire(&sets, &set, &servers.pods, pod, Holder::Plugin).await {
        Err(Error::Changed(why)) => {
            bail!("{name} is not replaced, because {why}: try again when the cluster is Ready")
        }
        other => other.context("cannot record the replacement on the StatefulSet")?,
    };

    let deadline = Instant::now() + stop_lock::HOLD_TIME_MAX;
    let mut text = String::new();
    if state.leader.is_some_and(|leader| leader.slot == slot) && state.voters() > 1 {
        let transferred = servers.transfer(None).await;
        if transferred.is_err()
            && let Err(error) = stop_lock::release(&sets, &locked).await
        {
            tracing::debug!(%error, "cannot release the lock for stopping servers; it will expire");
        }
        text = transferred?;
    }

    let deleted = timeout_at(deadline, delete(context, pod, claim.as_ref())).await;
    deleted.with_context(|| {
        format!("{name} may not have been deleted: see kubectl consulcluster status {own}")
    })??;
    let volume = if args.delete_volume {
        "an empty"
    } else {
        "its"
    };
    Ok(format!(
        "{text}{name} restarts with {volume} volume; follow with `kubectl consulcluster status {own} --watch`\n"
    ))
}

/// Deletes the pod and, if given, its claim. The claim is deleted first; Kubernetes keeps it until the pod is gone.
async fn delete(
    context: &KubeContext,
    pod: &Pod,
    claim: Option<&PersistentVolumeClaim>,
) -> anyhow::Result<()> {
    let only = |uid| delete_params(uid, None);
    if let Some(claim) = claim {
        let claims = context.api::<PersistentVolumeClaim>();
        let name = claim.name_any();
        let deleted = claims.delete(&name, &only(claim.uid())).await;
        deleted.with_context(|| format!("cannot delete PersistentVolumeClaim {name}"))?;
    }
    let name = pod.name_any();
    let deleted = context.api::<Pod>().delete(&name, &only(pod.uid())).await;
    deleted
        .map(drop)
        .with_context(|| format!("cannot delete pod {name}"))
}

/// Checks that the server may be stopped, by the same rule that the operator uses. If its volume is to be deleted, also checks
/// that other servers have the data.
fn check_replaceable(
    state: &ClusterState<'_>,
    slot: &Slot,
    loses_data: bool,
) -> anyhow::Result<()> {
    if let Some(why) = state.unknown_voters() {
        bail!("{why}");
    }
    if let Some(flagged) = state.flagged() {
        bail!(
            "{} still runs with -bootstrap: wait until the cluster is Ready",
            flagged.name
        );
    }
    may_stop(state, slot, StopMode::Stop).map_err(|why| anyhow!("{why}"))?;
    if loses_data && state.votes(slot) && state.voters() == 1 {
        bail!(
            "{} has the only copy of the data: scale the cluster to 3 servers first",
            slot.name
        );
    }

    let how = if loses_data {
        Disruption::Discard
    } else {
        Disruption::Restart
    };
    may_disrupt(state, slot, how)
        .map_err(|why| anyhow!("{} is not replaced, because {why}", slot.name))
}

impl Servers {
    async fn ask(context: &KubeContext, cluster: ConsulCluster) -> anyhow::Result<Self> {
        let own = cluster.name_any();
        let pods = context.servers(&own).await?;
        let secrets = access::secrets(context, &cluster).await?;
        let targets = context.targets(&cluster, &pods, secrets.as_ref());
        let agents = Agents::new(context.client.clone(), Reach::Proxy);
        let leader = cluster.status.as_ref().and_then(|s| s.leader.as_deref());
        let mut answers = agents.ask_all(&targets, leader).await;
        if answers.is_empty() {
            bail!(
                "no server of \"{own}\" responds: see kubectl consulcluster status {own}, and check that you may use pods/proxy"
            );
        }
        if let Some((server, answer)) = answers.iter().find(|(_, answer)| !answer.denied.is_empty())
        {
            bail!(
                "{server} does not accept the token of Secret {}: {}",
                names::cluster_secrets(&own),
                answer.denied
            );
        }

        let desired = Desired::new(&cluster, |_, _| String::new());
        let mut observed = Observed::default();
        for (number, slot) in desired.server_slots.iter().enumerate() {
            let name = names::server_pod(&own, number);
            if let Some(pod) = pods.iter().find(|pod| pod.name_any() == name) {
                let agent = Agent {
                    process: Process::Running(running(pod, Timestamp::now())),
                    raft_data: RaftData::Present,
                    answers: answers.remove(&slot.name),
                    ..Agent::default()
                };
                observed.servers.insert(slot.name.clone(), agent);
            }
        }
        Ok(Servers {
            cluster,
            pods,
            targets,
            agents,
            desired,
            observed,
        })
    }

    fn state(&self) -> ClusterState<'_> {
        ClusterState::new(&self.desired, &self.observed)
    }

    /// Reads the claims of the servers that have a pod, by ordinal, and observes those that are being deleted. Must precede any
    /// decision to stop a server.
    async fn read_claims(
        &mut self,
        context: &KubeContext,
    ) -> anyhow::Result<BTreeMap<usize, PersistentVolumeClaim>> {
        let api = context.api::<PersistentVolumeClaim>();
        let own = self.cluster.name_any();
        let mut claims = BTreeMap::new();
        for (number, slot) in self.desired.server_slots.iter().enumerate() {
            if !self.observed.servers.contains_key(&slot.name) {
                continue;
            }
            let name = names::claim(&own, number);
            let found = api.get_opt(&name).await.with_context(|| {
                format!("cannot check that PersistentVolumeClaim {name} is not being deleted")
            })?;
            let Some(claim) = found else { continue };

            if let Some(deleted) = DeletedClaim::of(&claim) {
                self.observed
                    .deleted_claims
                    .insert(slot.name.clone(), deleted);
            }
            claims.insert(number, claim);
        }
        Ok(claims)
    }

    /// The servers of the spec, and those that a scale-down has not removed yet. A deleted claim may hold up that scale-down.
    fn slots(&self) -> &[Slot] {
        let all = &self.desired.server_slots;
        let has_pod = |slot: &Slot| self.observed.servers.contains_key(&slot.name);
        let with_pods = all.iter().rposition(has_pod).map_or(0, |last| last + 1);
        &all[..with_pods.max(self.desired.servers)]
    }

    /// A server by ordinal, pod name or node name.
    fn find(&self, text: &str) -> anyhow::Result<(usize, &Slot)> {
        let own = self.cluster.name_any();
        let mut all = self.slots().iter().enumerate();
        let is_named = |(number, slot): &(usize, &Slot)| {
            text == number.to_string()
                || text == names::server_pod(&own, *number)
                || text == slot.name
        };
        let last = self.slots().len().saturating_sub(1);
        all.find(is_named).with_context(|| {
            format!("there is no server \"{text}\": use a pod name, or an ordinal from 0 to {last}")
        })
    }

    async fn transfer(&self, to: Option<&Slot>) -> anyhow::Result<String> {
        let state = self.state();
        let leader = state
            .leader
            .context("there is no leader: see kubectl consulcluster status")?
            .slot;
        let unchanged = format!("so {} stays the leader", leader.name);
        let mut others = self.slots().iter().filter(|slot| *slot != leader);
        let to = to.or_else(|| others.find(|slot| state.caught_up(slot)));
        let to =
            to.with_context(|| format!("no other server is a caught-up voter, {unchanged}"))?;
        if to != leader {
            let answers = state.server(to).answers.as_ref();
            let (Some(answers), true) = (answers, state.caught_up(to)) else {
                bail!("{} is not a caught-up voter, {unchanged}", to.name);
            };
            let request = raft::transfer_leader(Some(&answers.node_id));
            let target = self
                .targets
                .iter()
                .find(|target| target.node == leader.name);
            let target = target.context("the leader has no pod")?;
            self.agents.tell(target, request).await?;
        }
        Ok(format!("{} is the leader\n", to.name))
    }
}
