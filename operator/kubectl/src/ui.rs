//! `kubectl consulcluster ui`: opens the web interface of a cluster, through a port of this machine.

mod browser;
mod forward;

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{anyhow, bail};
use clap::Args as ClapArgs;
use kube::ResourceExt as _;
use tokio::net::TcpListener;

use super::read::KubeContext;
use forward::Servers;
use operator_api::crd::{ConsulCluster, Stage};
use operator_api::names;
use operator_plan::agent_config::web_interface;
use operator_plan::security::{self, AgentAcl};

/// The default path of the web interface.
const PATH: &str = "/ui/";

/// Merge patch that enables the web interface.
const TURN_ON: &str = r#"{"spec":{"config":{"ui_config":{"enabled":true}}}}"#;

/// Arguments of `ui`.
#[derive(Debug, ClapArgs)]
pub(super) struct UiArgs {
    /// Name of the ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
    /// Local port to listen on, on 127.0.0.1 [default: any free port]
    #[arg(long)]
    port: Option<u16>,
    /// Only print the address
    #[arg(long)]
    no_open: bool,
}

/// Runs `ui` until it is interrupted.
pub(super) async fn run(context: &KubeContext, args: &UiArgs) -> anyhow::Result<()> {
    let cluster = &context.cluster(args.cluster.as_deref()).await?;
    let servers = Servers { context, cluster };
    let path = web_interface(&cluster.spec).unwrap_or_else(|| PATH.to_owned());
    if !servers.have_page(&path).await? {
        bail!("{}", why_missing(cluster, &context.namespace));
    }
    let local = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port.unwrap_or_default()));
    let listener = TcpListener::bind(local).await;
    let listener = listener
        .map_err(|error| anyhow!("cannot listen on {local}: {error}; choose another --port"))?;
    let address = format!("http://{}{path}", listener.local_addr()?);
    crate::print(&greeting(cluster, &context.namespace, &address))?;
    if !args.no_open {
        browser::open(&address);
    }
    forward::serve(&listener, async || servers.connect().await).await;
    Ok(())
}

/// Explains why the servers do not serve the web interface, and what to do.
fn why_missing(cluster: &ConsulCluster, namespace: &str) -> String {
    let name = cluster.name_any();
    match web_interface(&cluster.spec) {
        None => format!(
            "the web interface of \"{name}\" is disabled; to enable it (the agents restart one at \
             a time), run: kubectl patch consulcluster {name} -n {namespace} --type merge -p \
             '{TURN_ON}'"
        ),
        Some(_) => format!(
            "the web interface of \"{name}\" is enabled, but its servers do not serve it yet; \
             they may need a restart (kubectl consulcluster status {name} -n {namespace}), or a \
             newer image"
        ),
    }
}

/// The address, and how to log in.
fn greeting(cluster: &ConsulCluster, namespace: &str, address: &str) -> String {
    let name = cluster.name_any();
    let token = if security::stages(cluster).acl > Stage::Disabled {
        let secret = names::cluster_secrets(&name);
        format!(
            "The page asks for an ACL token. To print the management token:\n\
             kubectl get secret {secret} -n {namespace} -o go-template='{{{{.data.token | \
             base64decode}}}}'\n"
        )
    } else if AgentAcl::of(&cluster.spec).enabled {
        "The page asks for an ACL token of the cluster.\n".to_owned()
    } else {
        String::new()
    };
    format!("{address}\n{token}Press Ctrl-C to stop forwarding.\n")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cluster(spec: &Value) -> ConsulCluster {
        ConsulCluster::new("demo", serde_json::from_value(spec.clone()).unwrap())
    }

    #[test]
    fn missing_web_interface_is_explained_with_a_remedy() {
        let off = why_missing(&cluster(&json!({})), "prod");
        let remedy = format!("consulcluster demo -n prod --type merge -p '{TURN_ON}'");
        assert!(
            off.contains("is disabled") && off.ends_with(&remedy),
            "{off}"
        );
        let patch: Value = serde_json::from_str(TURN_ON).unwrap();
        let on = why_missing(&cluster(&patch["spec"]), "prod");
        assert!(
            on.contains("is enabled") && on.contains("status demo"),
            "{on}"
        );
    }

    #[test]
    fn ui_command_prints_the_url_first_and_then_how_to_log_in() {
        let address = "http://127.0.0.1:40000/ui/";
        let open = cluster(&json!({}));
        let mut closed = open.clone();
        let status = closed.status.get_or_insert_default();
        status.security.get_or_insert_default().acl = Stage::Full;
        let own = cluster(&json!({"config": {"acl": {"enabled": true}}}));
        for (cluster, expected) in [
            (open, "Ctrl-C"),
            (closed, "secret demo-security -n prod"),
            (own, "an ACL token of the cluster"),
        ] {
            let text = greeting(&cluster, "prod", address);
            assert_eq!(text.lines().next(), Some(address), "{text}");
            assert!(text.contains(expected), "{text}");
        }
    }
}
