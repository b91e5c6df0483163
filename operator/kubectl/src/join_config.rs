//! `kubectl consulcluster join-config`: the files with which an agent outside of Kubernetes joins a cluster.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use agent_client::api::acl::{Link, NewToken, NodeIdentity, ServiceIdentity};
use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args as ClapArgs;
use kube::ResourceExt as _;
use serde_json::json;

use super::access::{self, AclApi};
use super::read::KubeContext;
use operator_api::crd::{ConsulCluster, Stage};
use operator_plan::security::{self, AgentAcl, ClusterSecrets, DNS_POLICY};

/// User, group and systemd unit of the Debian package.
const PACKAGE: &str = "consulcluster-agent";

/// Maximum number of `--service`.
const SERVICES_MAX: usize = 64;

/// Arguments of `join-config`.
#[derive(Debug, ClapArgs)]
pub(super) struct JoinArgs {
    /// Name of the ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
    /// Node name of the agent; its token is limited to this node
    #[arg(long, value_parser = |text: &str| identity_name(text, "node"))]
    node: String,
    /// A service that the agent may register from its configuration files; can be repeated
    #[arg(long = "service", value_name = "NAME", value_parser = |text: &str| identity_name(text, "service"))]
    services: Vec<String>,
    /// Write the files to this directory, instead of printing a script that installs them
    #[arg(long, short, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
    /// Directory of the files on the agent's machine
    #[arg(long, value_name = "DIRECTORY", default_value = "/etc/consulcluster-agent", value_parser = absolute_path)]
    config_dir: String,
    /// Data directory on the agent's machine
    #[arg(long, value_name = "DIRECTORY", default_value = "/var/lib/consulcluster-agent", value_parser = absolute_path)]
    data_dir: String,
}

/// Name and content of a file.
type File = (&'static str, String);

/// Runs `join-config`.
pub(super) async fn run(context: &KubeContext, args: &JoinArgs) -> anyhow::Result<()> {
    let cluster = context.cluster(args.cluster.as_deref()).await?;
    let name = cluster.name_any();
    let access = cluster.spec.external_access.as_ref();
    let Some(access) = access.filter(|access| access.agents) else {
        bail!(
            "the servers of \"{name}\" have no addresses for external agents: set spec.externalAccess, with agents: true"
        );
    };

    check_arguments(&cluster, args)?;
    access::check_ready(context, &cluster)?;
    let servers = access::server_addresses(context, &cluster, access, 8301).await?;
    let secrets = access::secrets(context, &cluster).await?;
    let stages = secrets.as_ref().map(|secrets| secrets.stages);
    let stages = stages.unwrap_or_default();
    if security::next(&cluster.spec, stages).is_some() {
        bail!(
            "gossip encryption, TLS or ACLs of \"{name}\" are being changed: try again when status.security has no message"
        );
    }

    if let Some(warning) = security::exposure_warning(&cluster) {
        eprintln!("warning: {warning}");
    }

    let mut token = None;
    if stages.acl > Stage::Disabled {
        let api = AclApi::new(context, &cluster).await?;
        token = Some(api.put_token(&token_request(&cluster, args)).await?);
    } else if AgentAcl::of(&cluster.spec).enabled {
        eprintln!("warning: spec.config enables ACLs: add an acl block with a token of your own");
    }

    let files = files(&cluster, args, &servers, secrets.as_ref(), token.as_deref());
    match &args.output {
        Some(directory) => write(directory, &files),
        None => crate::print(&script(&args.config_dir, &files)),
    }
}

fn check_arguments(cluster: &ConsulCluster, args: &JoinArgs) -> anyhow::Result<()> {
    if args.services.len() > SERVICES_MAX {
        bail!("--service can be given {SERVICES_MAX} times at most");
    }
    let name = cluster.name_any();
    for role in ["server", "client"] {
        let prefix = format!("{}-{role}-", cluster.spec.prefix(&name));
        if args.node.to_ascii_lowercase().starts_with(&prefix) {
            bail!("node names that start with {prefix} belong to pods: choose another --node");
        }
    }
    Ok(())
}

/// A token that may write this node and these services, and read what DNS needs.
fn token_request(cluster: &ConsulCluster, args: &JoinArgs) -> NewToken {
    let datacenter = cluster.spec.datacenter.to_ascii_lowercase();
    let node = NodeIdentity {
        node_name: args.node.clone(),
        datacenter: datacenter.clone(),
    };
    let service = |name: &String| ServiceIdentity {
        service_name: name.clone(),
        datacenters: vec![datacenter.clone()],
    };
    NewToken {
        description: format!(
            "Agent {} of datacenter {datacenter}, from join-config",
            args.node
        ),
        node_identities: Some(vec![node]),
        service_identities: Some(args.services.iter().map(service).collect()),
        policies: vec![Link::Name(DNS_POLICY.to_owned())],
        ..NewToken::default()
    }
}

/// The agent's files. The configuration comes last, because it refers to the others.
fn files(
    cluster: &ConsulCluster,
    args: &JoinArgs,
    servers: &[SocketAddr],
    secrets: Option<&ClusterSecrets>,
    token: Option<&str>,
) -> Vec<File> {
    let spec = &cluster.spec;
    let mut config = json!({
        "node_name": args.node,
        "datacenter": spec.datacenter,
        "domain": spec.domain,
        "data_dir": args.data_dir,
        "retry_join": servers,
    });
    if let Some(primary) = spec.secondary_of() {
        config["primary_datacenter"] = json!(primary);
    }

    let mut files = Vec::new();
    if let Some(secrets) = secrets.filter(|secrets| secrets.stages.gossip > Stage::Disabled) {
        config["encrypt"] = json!(secrets.gossip_key);
    }
    if let Some(secrets) = secrets.filter(|secrets| secrets.stages.tls > Stage::Disabled) {
        let mut tls = json!({"verify_outgoing": true});
        let mut add = |key: &str, name: &'static str, content: &str| {
            tls[key] = json!(format!("{}/{name}", args.config_dir));
            files.push((name, content.to_owned()));
        };
        add("ca_file", "ca.crt", &secrets.authorities);
        if security::signs_client_certificates(cluster) {
            config["auto_encrypt"] = json!({"tls": true});
        } else if let Some(client) = &secrets.client {
            add("cert_file", "client.crt", &client.cert);
            add("key_file", "client.key", &client.key);
        } else {
            eprintln!(
                "warning: the agent needs a client certificate: set spec.tls.clientSecretRef, or add cert_file and key_file"
            );
        }
        config["tls"] = json!({"defaults": tls, "internal_rpc": {"verify_server_hostname": true}});
    }
    if let Some(token) = token {
        config["acl"] = json!({
            "enabled": true,
            "default_policy": "deny",
            "down_policy": "extend-cache",
            // Do not set the `default` token, so that local processes need their own tokens.
            "tokens": {"agent": token, "dns": token, "config_file_service_registration": token},
        });
    }
    files.push(("agent.json", format!("{config:#}\n")));
    files
}

/// A shell script that installs the files for the Debian package. The contents are base64-encoded, so that the shell cannot
/// interpret them.
fn script(directory: &str, files: &[File]) -> String {
    let mut text = format!(
        "#!/bin/sh\n\
         # Contains secrets. Run it as root on a machine with the package {PACKAGE}.\n\
         set -eu\n\
         umask 077\n\
         getent group {PACKAGE} >/dev/null || {{ echo 'install the package {PACKAGE} first' >&2; exit 1; }}\n\
         [ -d {directory} ] || install -d -m 0750 -g {PACKAGE} {directory}\n\
         cd {directory}\n\
         put() {{\n    \
             base64 -d >\".$1.new\"\n    \
             chgrp {PACKAGE} \".$1.new\"\n    \
             chmod 0640 \".$1.new\"\n    \
             mv --backup=simple \".$1.new\" \"$1\"\n\
         }}\n"
    );
    for (name, content) in files {
        let encoded = STANDARD.encode(content);
        text.push_str(&format!("put {name} <<'END'\n{encoded}\nEND\n"));
    }
    text + &format!(
        "echo 'The files are in {directory}. Next: systemctl enable {PACKAGE} && systemctl restart {PACKAGE}'\n"
    )
}

/// Writes files that only the current user can read, even if they replace files with wider permissions.
fn write(directory: &Path, files: &[File]) -> anyhow::Result<()> {
    let created = DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory);
    created.with_context(|| format!("cannot create {}", directory.display()))?;
    for (name, content) in files {
        let path = directory.join(name);
        let temporary = directory.join(format!(".{name}.{}", std::process::id()));
        let mut options = OpenOptions::new();
        let written = (options.write(true).create_new(true).mode(0o600))
            .open(&temporary)
            .and_then(|mut file| file.write_all(content.as_bytes()))
            .and_then(|()| fs::rename(&temporary, &path));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        crate::print(&format!("{}\n", path.display()))?;
    }
    Ok(())
}

/// Validates a name for a node identity or a service identity.
fn identity_name(text: &str, what: &str) -> Result<String, String> {
    let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_valid = text.len() <= 256
        && text.starts_with(is_edge)
        && text.ends_with(is_edge)
        && text.chars().all(|c| is_edge(c) || "-_".contains(c));
    is_valid.then(|| text.to_owned()).ok_or_else(|| {
        format!(
            "a {what} name has 1 to 256 lower-case letters, digits, '-' or '_', and starts and ends with a letter or digit"
        )
    })
}

fn absolute_path(text: &str) -> Result<String, String> {
    let path = text.trim_end_matches('/');
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    let is_valid = path.starts_with('/') && path.len() <= 1024 && path.chars().all(is_plain);
    is_valid.then(|| path.to_owned()).ok_or_else(|| {
        "use an absolute path of at most 1024 letters, digits, '/', '.', '_' or '-'".to_owned()
    })
}

#[cfg(test)]
mod tests;
