//! Warnings about settings that are valid but do not have the effect that the user probably expects. Pure.

use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};
use serde_json::Value;

use crate::names;
use crate::snapshot::Snapshot;
use operator_api::crd::{ConsulCluster, quantity};
use operator_plan::agent_config::{configurations, field, role_config};
use operator_plan::plan::Mode;
use operator_plan::security::{ClusterSecrets, agent_files};

/// The reason and the note of each warning.
pub(super) fn all(snapshot: &Snapshot) -> Vec<(&'static str, String)> {
    let cluster = &snapshot.cluster;
    let secrets = snapshot.secrets.own.as_ref();
    let found = [
        (
            "ConfigOverridden",
            secrets.and_then(|secrets| overridden(cluster, secrets)),
        ),
        ("WritesRestricted", restricted_writes(cluster)),
        ("ServersNotSpread", foreign_anti_affinity(cluster)),
        ("QuotaAboveMemory", quota_above_memory(cluster)),
        ("NodesNotReadable", unreadable_nodes(snapshot)),
        ("CaBundleNotCopied", uncopied_ca_bundle(snapshot)),
    ];
    found
        .into_iter()
        .filter_map(|(reason, note)| Some((reason, note?)))
        .collect()
}

fn unreadable_nodes(snapshot: &Snapshot) -> Option<String> {
    snapshot.details.lacks_node_permissions.then(|| {
        "spec.recovery.replaceLostServerAfterSeconds has no effect, because the operator may not read Nodes and PersistentVolumes: set the chart value readNodes=true".to_owned()
    })
}

fn uncopied_ca_bundle(snapshot: &Snapshot) -> Option<String> {
    snapshot.cluster.spec.ca_bundle()?;
    (!snapshot.watches_all_namespaces).then(|| {
        "spec.tls.caBundle is published only in this namespace, because the operator watches no other: if other namespaces need a copy, remove the chart value watchNamespace".to_owned()
    })
}

fn overridden(cluster: &ConsulCluster, secrets: &ClusterSecrets) -> Option<String> {
    let spec = &cluster.spec;
    let files = agent_files::settings(cluster, secrets);
    let mut keys = Vec::new();
    for (path, config) in [
        ("spec.config", Some(&spec.config)),
        ("spec.serverPods.config", role_config(spec, Mode::Server)),
        ("spec.clientPods.config", role_config(spec, Mode::Client)),
    ] {
        let config = serde_json::json!(config);
        keys.extend(
            files
                .iter()
                .flat_map(|file| differences(&config, file, path)),
        );
    }
    (!keys.is_empty()).then(|| {
        format!(
            "spec.gossip, spec.tls and spec.acl override these keys, so remove them: {}",
            keys.join(", ")
        )
    })
}

/// Paths of the keys that both blocks have, with different values.
fn differences(config: &Value, own: &Value, path: &str) -> Vec<String> {
    let Value::Object(own) = own else {
        return Vec::from_iter((config != own).then(|| path.to_owned()));
    };
    let inner = own.iter().filter_map(|(key, own)| {
        Some(differences(
            field(config, key)?,
            own,
            &format!("{path}.{key}"),
        ))
    });
    inner.flatten().collect()
}

fn restricted_writes(cluster: &ConsulCluster) -> Option<String> {
    let all = configurations(&cluster.spec);
    let lists = all.iter().filter_map(|config| {
        field(field(config, "http_config")?, "allow_write_http_from")?.as_array()
    });
    let ranges: Vec<_> = lists.flatten().filter_map(Value::as_str).collect();
    let is_loopback = |range: &&str| range.starts_with("127.") || range.starts_with("::1/");
    (!ranges.is_empty() && ranges.iter().all(is_loopback)).then(|| {
        "http_config.allow_write_http_from excludes the operator, which then cannot reload, scale or renew certificates: add the range of the pod network".to_owned()
    })
}

/// Warns if a custom anti-affinity, which replaces the default one, does not select the servers.
fn foreign_anti_affinity(cluster: &ConsulCluster) -> Option<String> {
    let spec = &cluster.spec;
    let name = cluster.name_any();
    let rules = spec.affinity.as_ref()?.pod_anti_affinity.as_ref()?;
    let required = rules
        .required_during_scheduling_ignored_during_execution
        .iter()
        .flatten();
    let preferred = rules
        .preferred_during_scheduling_ignored_during_execution
        .iter()
        .flatten();
    let mut terms = required
        .chain(preferred.map(|weighted| &weighted.pod_affinity_term))
        .peekable();
    terms.peek()?;

    let mut labels = spec.pod_metadata.clone().unwrap_or_default().labels;
    labels.extend(
        names::labels(&name)
            .into_iter()
            .chain(names::pods(&name, "server")),
    );

    let spread = spec
        .topology_spread_constraints
        .iter()
        .map(|constraint| &constraint.label_selector);
    let selectors = terms
        .map(|term| &term.label_selector)
        .chain(spread)
        .flatten();
    let mut selectors = selectors.filter_map(|selector| Selector::try_from(selector.clone()).ok());
    (spec.servers > 1 && !selectors.any(|selector| selector.matches(&labels))).then(|| {
        format!("spec.affinity.podAntiAffinity selects no server, so several servers may share a node: use the label selector {}", names::pod_selector(&name, "server"))
    })
}

fn quota_above_memory(cluster: &ConsulCluster) -> Option<String> {
    let quota = cluster.spec.state_quota.as_ref()?;
    (quantity(quota)? / 1000 >= cluster.spec.memory_limit_bytes()?).then(|| {
        format!("the servers run out of memory before they reach spec.stateQuota of {quota}: set it to auto, or raise the limit in spec.resources")
    })
}
