//! `operator run`: runs the controller.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agent_env::{Backoff, OsRandom, listen_tcp};
use clap::{Args as ClapArgs, ValueEnum};
use kube::{Client, Config};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::controller::{self, Health, Metrics, Options, SHUTDOWN_TIME_MAX};
use crate::lease::Elector;
use operator_catalog_sync::access::Policy;
use operator_kube::agents::Reach;
use operator_kube::client;

/// How the operator connects to the agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Agents {
    /// Pod IP if the operator runs in a pod, otherwise the API server's pod proxy
    Auto,
    /// Pod IP
    Direct,
    /// The API server's pod proxy
    Proxy,
}

/// Runs the controller for the Kubernetes cluster of KUBECONFIG, ~/.kube/config or the pod's
/// service account
#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// Only watch this namespace; a Role for it is then sufficient [default: all namespaces]
    #[arg(long, env = "OPERATOR_NAMESPACE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// Agent image for clusters without `spec.image`
    #[arg(long, env = "OPERATOR_AGENT_IMAGE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    agent_image: Option<String>,
    /// How the operator connects to the agents
    #[arg(long, env = "OPERATOR_AGENTS", value_enum, default_value = "auto")]
    agents: Agents,
    /// Run catalog syncs; needs the roles of `operator rbac --catalog-sync`
    #[arg(long, env = "OPERATOR_CATALOG_SYNC")]
    catalog_sync: bool,
    /// Namespaces, separated by commas, whose catalog syncs may read and write Services of other
    /// namespaces, write EndpointSlices and connect to clusters that run elsewhere
    #[arg(long, env = "OPERATOR_CATALOG_SYNC_TRUSTED_NAMESPACES", value_name = "NAMESPACES", value_delimiter = ',', value_parser = namespace_name)]
    catalog_sync_trusted_namespaces: Vec<String>,
    /// Elect a leader with a Lease; needed for more than one replica
    #[arg(long, env = "OPERATOR_LEADER_ELECT")]
    leader_elect: bool,
    /// Namespace of the Lease
    #[arg(long, env = "OPERATOR_POD_NAMESPACE", default_value = "default")]
    lease_namespace: String,
    /// Name of the Lease
    #[arg(long, default_value = "consul-operator")]
    lease_name: String,
    /// Name of this replica in the Lease and in Events [default: host name and process ID]
    #[arg(long, env = "OPERATOR_POD_NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    identity: Option<String>,
    /// Listen address for /healthz, /readyz and /metrics; 0.0.0.0 includes IPv6
    #[arg(long, env = "OPERATOR_LISTEN", default_value = "0.0.0.0:8080")]
    listen: SocketAddr,
}

pub(super) async fn run(args: Args) -> anyhow::Result<()> {
    // Install the handlers first: PID 1 in a container ignores signals for which it has no handler.
    let stop = stop_signal()?;

    let listener = listen_tcp(args.listen)
        .await
        .map_err(|e| anyhow::anyhow!("cannot listen on {}: {e}", args.listen))?;
    let config = Config::infer().await.map_err(|e| {
        anyhow::anyhow!(
            "no Kubernetes cluster found: set KUBECONFIG or run the operator in a pod ({e})"
        )
    })?;
    let client = client::for_controller(config)?;

    let identity = args.identity.clone().unwrap_or_else(host_name);
    let metrics = Arc::new(Metrics::default());
    let health = Arc::new(Health {
        metrics: Arc::clone(&metrics),
        ..Health::default()
    });
    tokio::spawn(controller::serve(listener, Arc::clone(&health)));
    tokio::select! {
        version = api_server(&client) => tracing::info!(%version, "connected to the API server"),
        () = stopped(stop.clone()) => return Ok(()),
    }
    health.ready.store(true, Ordering::Relaxed);

    let elector = args.leader_elect.then(|| {
        let namespace = &args.lease_namespace;
        let name = &args.lease_name;
        Elector::new(client.clone(), namespace, name, &identity).watching(args.namespace.as_deref())
    });
    let held = elector.as_ref().map(Elector::held);
    let sync_policy = Policy {
        is_enabled: args.catalog_sync,
        trusted_namespaces: args.catalog_sync_trusted_namespaces,
        watched_namespace: args.namespace.clone(),
    };
    let options = Options {
        namespace: args.namespace,
        image: args.agent_image,
        reach: reach(args.agents),
        identity,
        leads: Arc::new(move || held.as_ref().is_none_or(|held| held.holds())),
    };

    let shutdown = stopped(stop.clone());
    let work = async {
        health.leads.store(true, Ordering::Relaxed);
        controller::run(client, options, sync_policy, metrics, shutdown).await;
    };
    lead(work, elector, stop).await
}

/// Waits to become the leader, if leader election is enabled. Then runs the controller until SIGTERM or SIGINT, or until the
/// Lease is lost.
async fn lead(
    work: impl Future<Output = ()>,
    mut elector: Option<Elector>,
    stop: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    if let Some(elector) = &mut elector
        && !elector.win(stopped(stop.clone())).await
    {
        return Ok(());
    }

    let overdue = async {
        stopped(stop).await;
        tokio::time::sleep(SHUTDOWN_TIME_MAX).await;
    };
    let lost = async {
        match &mut elector {
            Some(elector) => elector.keep().await,
            None => std::future::pending().await,
        }
    };

    tokio::select! {
        () = work => {}
        // Let the Lease expire instead of releasing it, so that in-flight requests arrive before another replica becomes the
        // leader.
        () = overdue => {
            tracing::warn!(limit = ?SHUTDOWN_TIME_MAX, "reconciles did not finish in time, exiting");
            return Ok(());
        }
        // Exits immediately, because another replica may already be the leader.
        () = lost => anyhow::bail!("lost the Lease; another replica may be the leader"),
    }

    if let Some(elector) = &mut elector {
        elector.release().await;
    }
    Ok(())
}

/// Waits until the API server responds and returns its version.
async fn api_server(client: &Client) -> String {
    let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(3));
    loop {
        match client.apiserver_version().await {
            Ok(version) => return version.git_version,
            Err(error) => tracing::warn!(%error, "the API server does not respond, retrying"),
        }
        tokio::time::sleep(backoff.next_pause(&OsRandom)).await;
    }
}

/// A channel that becomes true on SIGTERM or SIGINT.
fn stop_signal() -> anyhow::Result<watch::Receiver<bool>> {
    let (sender, receiver) = watch::channel(false);
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
        tracing::info!("received a signal to stop");
        sender.send_replace(true);
    });
    Ok(receiver)
}

/// Completes when the channel of [`stop_signal`] is true.
async fn stopped(mut stop: watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

fn reach(agents: Agents) -> Reach {
    let in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
        && std::env::var_os("KUBECONFIG").is_none();
    match agents {
        Agents::Direct => Reach::Direct,
        Agents::Proxy => Reach::Proxy,
        Agents::Auto if in_pod => Reach::Direct,
        Agents::Auto => Reach::Proxy,
    }
}

fn namespace_name(text: &str) -> Result<String, &'static str> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if (1..=63).contains(&text.len()) && text.chars().all(is_plain) {
        Ok(text.to_owned())
    } else {
        Err("give exact names of namespaces; patterns are not supported")
    }
}

fn host_name() -> String {
    let system = rustix::system::uname();
    let name = system.nodename().to_string_lossy();
    format!("{name}-{}", std::process::id())
}

#[cfg(test)]
mod tests;
