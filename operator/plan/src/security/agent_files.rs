//! The configuration files that pods mount, derived from [`ClusterSecrets`].
//!
//! Each security stage has its own file, which is named on the agent's command line. A pod that starts for a new stage can
//! therefore never read the settings of an outdated copy of the Secret. A pod that is still at an earlier stage keeps its
//! settings when it restarts.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::{ClusterSecrets, Stages, federation, has_http, has_https, stages, token_rotation};
use operator_api::crd::{ConsulCluster, Stage};
use operator_api::names::GRPC_PORT;

/// Mount path of the files.
pub const MOUNT: &str = "/consul/secure";
/// File with the certificate authorities.
pub const AUTHORITIES: &str = "ca.pem";
/// File with the management token, only in server pods, for administrators.
pub const TOKEN: &str = "token";
/// File with the operator's own token, for its Jobs.
pub const OPERATOR_TOKEN: &str = "operator.token";

/// The stages that have files.
const STAGES: [Stage; 3] = [Stage::Prepared, Stage::Outgoing, Stage::Full];

/// HTTPS port of every agent.
pub const HTTPS_PORT: u16 = 8501;

/// Data of the Secret for server or client pods.
pub fn data(secrets: &ClusterSecrets, server: bool) -> BTreeMap<String, ByteString> {
    let mut all = BTreeMap::new();
    let mut put = |name: &str, text: &str| {
        all.insert(name.to_owned(), ByteString(text.into()));
    };

    let (pair, authorities) = secrets.tls_files(server);
    put(AUTHORITIES, &authorities);
    if server && let Some(config) = secrets.federation.server_config() {
        put(federation::FILE, &config.to_string());
    }
    if let Some(pair) = pair {
        put("cert.pem", &pair.cert);
        put("key.pem", &pair.key);
    }
    if server {
        put(TOKEN, &secrets.tokens.management);
        if let Some(state) = &secrets.tokens.rotation {
            put(OPERATOR_TOKEN, &state.current.operator);
            // Agents do not need this file. It allows rebuilding the cluster's Secret if that is lost.
            put(token_rotation::FILE, &json!(state).to_string());
        }
    }

    for stage in STAGES {
        put(&gossip_file(stage), &gossip(secrets, stage).to_string());
        put(&acl_file(stage), &acl(secrets, stage, server).to_string());
        for http in [true, false] {
            put(
                &tls_file(stage, http),
                &tls(stage, http, server).to_string(),
            );
        }
    }
    all
}

/// Arguments for the files of the current stages.
pub fn arguments(cluster: &ConsulCluster) -> Vec<String> {
    let Stages { gossip, tls, acl } = stages(cluster);
    let files = [
        (gossip, gossip_file(gossip)),
        (tls, tls_file(tls, has_http(cluster))),
        (acl, acl_file(acl)),
    ];
    let on = files
        .into_iter()
        .filter(|(stage, _)| *stage > Stage::Disabled);
    on.map(|(_, file)| format!("-config-file={MOUNT}/{file}"))
        .collect()
}

/// The settings in the servers' files of the current stages. They override `spec.config`.
pub fn settings(cluster: &ConsulCluster, secrets: &ClusterSecrets) -> Vec<Value> {
    let stages = secrets.stages;
    let files = [
        (stages.gossip, gossip(secrets, stages.gossip)),
        (stages.tls, tls(stages.tls, has_http(cluster), true)),
        (stages.acl, acl(secrets, stages.acl, true)),
    ];
    files
        .into_iter()
        .filter_map(|(stage, file)| (stage > Stage::Disabled).then_some(file))
        .collect()
}

/// Arguments of the agents of a secondary datacenter. The primary needs none.
pub fn federation_arguments(cluster: &ConsulCluster, server: bool) -> Vec<String> {
    let Some(primary) = cluster.spec.secondary_of() else {
        return Vec::new();
    };
    let mut args = vec![format!("-hcl=primary_datacenter = {primary:?}")];
    args.extend(server.then(|| format!("-config-file={MOUNT}/{}", federation::FILE)));
    args
}

/// The argument that opens the gRPC port of `spec.mesh`. The port carries tokens and private keys, so it
/// has TLS as soon as agents have certificates, whatever `tls.httpsOnly` says.
pub fn mesh_argument(cluster: &ConsulCluster) -> Option<String> {
    let key = if has_https(cluster) {
        "grpc_tls"
    } else {
        "grpc"
    };
    let argument = format!("-hcl=ports {{ {key} = {GRPC_PORT} }}");
    cluster.spec.has_mesh().then_some(argument)
}

/// The stages in a command line: the reverse of [`arguments`].
pub fn stages_from_arguments<'a>(arguments: impl Iterator<Item = &'a str>) -> Stages {
    let mut found = Stages::default();
    let files = arguments.filter_map(|argument| {
        let path = argument.strip_prefix("-config-file=")?;
        path.strip_prefix(MOUNT)?.strip_prefix('/')
    });
    for file in files {
        for stage in STAGES {
            if file == gossip_file(stage) {
                found.gossip = stage;
            }
            if file == tls_file(stage, true) || file == tls_file(stage, false) {
                found.tls = stage;
            }
            if file == acl_file(stage) {
                found.acl = stage;
            }
        }
    }
    found
}

fn word(stage: Stage) -> String {
    format!("{stage:?}").to_lowercase()
}

/// File that configures gossip encryption for a stage.
pub(super) fn gossip_file(stage: Stage) -> String {
    format!("gossip-{}.json", word(stage))
}

fn tls_file(stage: Stage, http: bool) -> String {
    let more = if http { "" } else { "-https-only" };
    format!("tls-{}{more}.json", word(stage))
}

/// File that configures ACLs for a stage.
pub fn acl_file(stage: Stage) -> String {
    format!("acl-{}.json", word(stage))
}

fn gossip(secrets: &ClusterSecrets, stage: Stage) -> Value {
    json!({
        "encrypt": secrets.gossip_key,
        "encrypt_verify_outgoing": stage >= Stage::Outgoing,
        "encrypt_verify_incoming": stage == Stage::Full,
    })
}

fn tls(stage: Stage, http: bool, server: bool) -> Value {
    let file = |name: &str| format!("{MOUNT}/{name}");
    let mut ports = json!({"https": HTTPS_PORT});
    if !http {
        ports["http"] = json!(-1);
    }
    json!({
        "ports": ports,
        "tls": {
            "defaults": {
                "ca_file": file(AUTHORITIES),
                "cert_file": file("cert.pem"),
                "key_file": file("key.pem"),
                "verify_outgoing": stage >= Stage::Outgoing,
            },
            "internal_rpc": {
                // No agent connects to the RPC port of a client.
                "verify_incoming": server && stage == Stage::Full,
                "verify_server_hostname": stage == Stage::Full,
            },
        },
    })
}

fn acl(secrets: &ClusterSecrets, stage: Stage, server: bool) -> Value {
    let tokens = &secrets.tokens;
    let mut user_secrets = json!({
        "agent": tokens.agent,
        "dns": tokens.dns,
        "agent_recovery": if server { &tokens.recovery } else { &tokens.client_recovery },
    });
    if server {
        user_secrets["initial_management"] = json!(tokens.management);
    }
    json!({"acl": {
        "enabled": true,
        "default_policy": if stage == Stage::Full { "deny" } else { "allow" },
        "down_policy": "extend-cache",
        "tokens": user_secrets,
    }})
}
