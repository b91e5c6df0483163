//! Sub-commands that only read: `status`, `bootstrap-log` and `logs`.

use std::time::Duration;

use agent_client::api;
use agent_types::diagnosis::{Step, quote};
use anyhow::{Context as _, bail, ensure};
use futures::{AsyncBufReadExt as _, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject, ListParams, LogParams};
use kube::{Api, Client, ResourceExt as _};

use super::restarts::restarting;
use super::status_text::{StatusInput, age, render};
use operator_api::crd::{ConsulCluster, ConsulRestore, ConsulSnapshotSchedule, read_lenient};
use operator_api::names;
use operator_kube::agents::{Agents, Reach, Target};
use operator_kube::{credentials_by_pod, find_secrets, target};
use operator_plan::findings::{Access, Findings};
use operator_plan::security::ClusterSecrets;

/// Refresh interval of `status --watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// API client and namespace.
pub(super) struct KubeContext {
    pub(super) client: Client,
    pub(super) namespace: String,
    /// Name of the context in the kubeconfig, if the user gave one.
    pub(super) name: Option<String>,
}

impl KubeContext {
    pub(super) fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// An API for custom resources as dynamic objects, which keeps fields from a newer release.
    pub(super) fn stored<K>(&self) -> Api<DynamicObject>
    where
        K: kube::Resource<DynamicType = ()>,
    {
        let resource = ApiResource::erase::<K>(&());
        Api::namespaced_with(self.client.clone(), &self.namespace, &resource)
    }

    /// The resources of a kind. Empty for a user without access to them, who still sees the rest of the status.
    async fn readable<K>(&self) -> Vec<K>
    where
        K: kube::Resource<DynamicType = ()> + kube::CustomResourceExt + serde::de::DeserializeOwned,
    {
        let list = self.stored::<K>().list(&ListParams::default()).await;
        let all = list.into_iter().flatten();
        all.flat_map(read_lenient).collect()
    }

    /// The cluster with that name, or the only one in the namespace.
    pub(super) async fn cluster(&self, name: Option<&str>) -> anyhow::Result<ConsulCluster> {
        let api = self.stored::<ConsulCluster>();
        let namespace = &self.namespace;
        if let Some(name) = name {
            let found = api.get_opt(name).await?;
            let found = found.with_context(|| {
                format!("there is no ConsulCluster \"{name}\" in namespace {namespace}")
            })?;
            return Ok(read_lenient(found)?);
        }
        let mut all = api.list(&ListParams::default()).await?.items;
        match all.len() {
            0 => bail!("there is no ConsulCluster in namespace {namespace}"),
            1 => Ok(read_lenient(all.remove(0))?),
            _ => {
                let names: Vec<_> = all.iter().map(DynamicObject::name_any).collect();
                bail!(
                    "namespace {namespace} has {} ConsulClusters, select one: {}",
                    names.len(),
                    names.join(", ")
                )
            }
        }
    }

    /// The agents of these pods, with their credentials. Without the cluster's Secret there is no token, and agents with ACLs
    /// reject requests.
    pub(super) fn targets<'a>(
        &self,
        cluster: &ConsulCluster,
        pods: impl IntoIterator<Item = &'a Pod>,
        secrets: Option<&ClusterSecrets>,
    ) -> Vec<Target> {
        let credentials = credentials_by_pod(cluster, secrets);
        pods.into_iter()
            .filter_map(|pod| target(cluster, &self.namespace, pod, &credentials))
            .collect()
    }

    /// Server pods, ordered by ordinal.
    pub(super) async fn servers(&self, cluster: &str) -> anyhow::Result<Vec<Pod>> {
        let with = ListParams::default().labels(&names::pod_selector(cluster, "server"));
        let mut pods = self.api::<Pod>().list(&with).await?.items;
        let set = names::server(cluster);
        pods.sort_by_key(|pod| names::number(&set, &pod.name_any()));
        Ok(pods)
    }
}

/// Runs `status`.
pub(super) async fn status(
    context: &KubeContext,
    name: Option<&str>,
    watch: bool,
) -> anyhow::Result<()> {
    let mut last = String::new();
    loop {
        let text = status_text_of(context, name).await?;
        if text != last {
            if !last.is_empty() {
                crate::print("\n")?;
            }
            crate::print(&text)?;
            last = text;
        }
        if !watch {
            return Ok(());
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// The output of `status`.
pub(super) async fn status_text_of(
    context: &KubeContext,
    name: Option<&str>,
) -> anyhow::Result<String> {
    let cluster = context.cluster(name).await?;
    let own = cluster.name_any();
    let leases = super::operator_lease::list(context).await;
    let pods = context.servers(&own).await?;
    // The user may not be allowed to read the Secret.
    let secrets = find_secrets(&context.api(), &own).await.unwrap_or_default();
    let targets = context.targets(&cluster, &pods, secrets.as_ref());
    let leader = cluster.status.as_ref().and_then(|s| s.leader.as_deref());
    // For agents that do not respond, or if the user may not use the pod proxy, the status shows the last known index.
    let agents = Agents::new(context.client.clone(), Reach::Proxy);
    let answers = agents.ask_all(&targets, leader).await;
    let answering = targets
        .iter()
        .filter(|target| answers.contains_key(&target.node));
    let server = answering.min_by_key(|target| Some(target.node.as_str()) != leader);
    let findings = findings(&agents, server).await.unwrap_or_default();

    let mut schedules = context.readable::<ConsulSnapshotSchedule>().await;
    schedules.retain(|schedule| schedule.spec.cluster == own);
    let mut restores = context.readable::<ConsulRestore>().await;
    restores.retain(|restore| restore.spec.cluster == own);

    let now = Timestamp::now();
    let text = render(&StatusInput {
        cluster: &cluster,
        pods: &pods,
        answers: &answers,
        schedules: &schedules,
        restores: &restores,
        leases: &leases,
        now,
    });
    let status = cluster.status.clone().unwrap_or_default();
    let findings = findings
        .with_planned_restarts(restarting(&status, &pods, now))
        .after_conditions();
    Ok(text + &findings.render(&status, &access(context, &cluster, server)))
}

/// The diagnosis of a server.
async fn findings(agents: &Agents, server: Option<&Target>) -> Option<Findings> {
    let request = api::agent::diagnosis();
    let text = agents.call(server?, request.clone(), None).await.ok()?;
    request.parse(text.as_bytes()).ok().map(Findings::new)
}

/// The command prefixes and flags for printed remedies: how to address the cluster with kubectl, and how to reach its HTTP API
/// through this server.
fn access(context: &KubeContext, cluster: &ConsulCluster, server: Option<&Target>) -> Access {
    let mut scope = format!("--namespace {}", quote(&context.namespace));
    if let Some(name) = &context.name {
        scope.push_str(&format!(" --context {}", quote(name)));
    }
    let resource = format!("{} {scope}", cluster.name_any());
    let pod = server.map_or("", |server| &server.pod);
    let has_token = server.is_some_and(|server| server.credentials.management.is_some());
    let token = has_token.then(|| "-token-file=/consul/secure/token".to_owned());
    let resume = Step::shell(
        "The cluster is paused, so the operator repairs nothing. Resume it:",
        format!("kubectl consulcluster resume {resource}"),
    );
    Access {
        agent: format!(
            "kubectl exec {pod} {scope} -c {} -- /bin/agent",
            names::CONTAINER
        ),
        flags: token.into_iter().collect(),
        resource: Some(resource),
        // Derived from the generation, so that the output of `--watch` only changes with the spec.
        new_token: format!(
            "generation-{}",
            cluster.metadata.generation.unwrap_or_default()
        ),
        resume: cluster.spec.paused.then_some(resume),
    }
}

/// Runs `bootstrap-log`.
pub(super) async fn bootstrap_log(context: &KubeContext, name: Option<&str>) -> anyhow::Result<()> {
    let cluster = context.cluster(name).await?;
    let uid = cluster.uid().unwrap_or_default();
    let with = ListParams::default().fields(&format!("involvedObject.uid={uid}"));
    let events = context.api::<Event>().list(&with).await?.items;
    let mut rows: Vec<_> = events.into_iter().filter_map(line).collect();
    rows.sort();

    let mut text = String::new();
    for (time, reason, note) in &rows {
        text.push_str(&format!("{time:.3}  {reason:<24}  {note}\n"));
    }
    if rows.is_empty() {
        text.push_str("No Events found: Kubernetes deletes them after about an hour.\n");
    }

    let status = cluster.status.unwrap_or_default();
    for condition in &status.conditions {
        if condition.type_ == operator_api::crd::condition::BOOTSTRAPPED {
            let since = age(condition.last_transition_time.0, Timestamp::now());
            text.push_str(&format!(
                "Bootstrapped is {} for {since}: {}\n",
                condition.status, condition.message
            ));
        }
    }
    if let Some(id) = &status.cluster_id {
        text.push_str(&format!("cluster id {id}\n"));
    }
    crate::print(&text)
}

/// Time, reason and message of an Event.
fn line(event: Event) -> Option<(Timestamp, String, String)> {
    let time = event.event_time.map(|time| time.0);
    let time = time.or_else(|| event.first_timestamp.map(|time| time.0));
    Some((time?, event.reason?, event.message.unwrap_or_default()))
}

/// Arguments of `logs`.
#[derive(Debug, clap::Args)]
pub(super) struct LogArgs {
    /// Name of the ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
    /// Only this server, by pod name or ordinal
    #[arg(long)]
    server: Option<String>,
    /// Keep running and print new log lines
    #[arg(long, short)]
    follow: bool,
    /// Number of latest lines to print from each server
    #[arg(long, default_value_t = 100)]
    tail: i64,
}

/// Runs `logs`.
pub(super) async fn logs(context: &KubeContext, options: &LogArgs) -> anyhow::Result<()> {
    let cluster = context.cluster(options.cluster.as_deref()).await?;
    let own = cluster.name_any();
    let set = names::server(&own);
    let pods = context.servers(&own).await?;
    let mut pods: Vec<_> = pods.iter().map(Pod::name_any).collect();
    if let Some(server) = &options.server {
        let all = pods.join(", ");
        let ordinal = |pod: &str| names::number(&set, pod).map(|number| number.to_string());
        pods.retain(|pod| pod == server || ordinal(pod).as_ref() == Some(server));
        ensure!(!pods.is_empty(), "there is no server \"{server}\": {all}");
    }
    ensure!(!pods.is_empty(), "the cluster \"{own}\" has no servers");

    let api = context.api::<Pod>();
    let params = LogParams {
        container: Some(names::CONTAINER.to_owned()),
        follow: options.follow,
        tail_lines: Some(options.tail),
        ..LogParams::default()
    };

    let alone = pods.len() == 1;
    let mut streams = Vec::new();
    for name in pods {
        let lines = match api.log_stream(&name, &params).await {
            Ok(log) => log.lines(),
            // A server that has not started yet has no log. Continue with the others.
            Err(error) if !alone => {
                crate::print(&format!("{name}: cannot read the log: {error}\n"))?;
                continue;
            }
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read the log of {name}"));
            }
        };
        let prefix = if alone {
            String::new()
        } else {
            format!("{name}: ")
        };
        streams.push(
            lines
                .map_ok(move |line| format!("{prefix}{line}\n"))
                .boxed(),
        );
    }

    // With `--follow`, lines are printed as they arrive; otherwise one server after the other.
    let mut lines = if options.follow {
        futures::stream::select_all(streams).boxed()
    } else {
        futures::stream::iter(streams).flatten().boxed()
    };
    while let Some(line) = lines.try_next().await? {
        crate::print(&line)?;
    }
    Ok(())
}
