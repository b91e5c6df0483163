//! Validation and warnings for a `ConsulCluster`. It repeats the CRD's rules for files, which no API server checks.

use std::collections::BTreeMap;
use std::fmt::{self, Formatter};

use serde::de::{Deserialize, Deserializer, Error, Visitor};

use super::{
    ClientPods, ConsulCluster, ConsulClusterSpec, OPERATOR_FLAGS, OPERATOR_KEYS, RoleSettings,
    SERVER_COUNTS, TlsMode,
};

/// Maximum length of `metadata.name`: pod and Service names, which are DNS labels, contain it.
const NAME_LENGTH_MAX: usize = 40;

/// A validation rule that failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct Invalid {
    /// Path of the field.
    pub field: &'static str,
    /// What is wrong, and what is allowed.
    pub problem: String,
}

impl Invalid {
    pub(super) fn new(field: &'static str, problem: impl Into<String>) -> Self {
        let problem = problem.into();
        Invalid { field, problem }
    }

    /// Fails with the message of the first broken rule.
    pub(super) fn first(field: &'static str, rules: &[(bool, &str)]) -> Result<(), Invalid> {
        let broken = rules.iter().find(|(is_broken, _)| *is_broken);
        broken.map_or(Ok(()), |(_, message)| Err(Invalid::new(field, *message)))
    }
}

/// A warning about a valid spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// Path of the field.
    pub field: &'static str,
    /// The warning.
    pub text: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.text)
    }
}

/// Deserializes and validates a single value. Validating during deserialization gives the error the value's position instead of
/// the whole mapping's.
struct Scalar<T>(&'static str, fn(T) -> Result<T, String>);

impl Visitor<'_> for Scalar<i64> {
    type Value = i64;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<i64, E> {
        (self.1)(value).map_err(E::custom)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<i64, E> {
        self.visit_i64(i64::try_from(value).unwrap_or(i64::MAX))
    }
}

impl Visitor<'_> for Scalar<String> {
    type Value = String;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<String, E> {
        (self.1)(value.to_owned()).map_err(E::custom)
    }
}

/// `spec.servers`.
pub(super) fn servers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    let check = |servers: i64| {
        if SERVER_COUNTS.map(i64::from).contains(&servers) {
            return Ok(servers);
        }
        let why = match servers {
            2 | 4 | 6 => format!(
                "; {servers} servers tolerate no more failures than {}",
                servers - 1
            ),
            _ => String::new(),
        };
        Err(format!("servers must be 1, 3, 5 or 7, got {servers}{why}"))
    };
    let servers = deserializer.deserialize_i64(Scalar("1, 3, 5 or 7", check))?;
    i32::try_from(servers).map_err(D::Error::custom)
}

/// `spec.recovery.moveAside.token`.
pub(super) fn token<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let token = String::deserialize(deserializer)?;
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if token.is_empty() || token.len() > 64 || !token.chars().all(plain) {
        return Err(D::Error::custom(format!(
            "token must have 1 to 64 characters of A-Z a-z 0-9 . _ -, got {token:?}"
        )));
    }
    Ok(token)
}

/// `spec.clients`.
pub(super) fn clients<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    let check = |clients: i64| match clients {
        0..=200 => Ok(clients),
        _ => Err(format!("clients must be between 0 and 200, got {clients}")),
    };
    let clients = deserializer.deserialize_i64(Scalar("a number between 0 and 200", check))?;
    i32::try_from(clients).map_err(D::Error::custom)
}

/// One element of `spec.extraArgs`.
struct Argument(String);

impl<'de> Deserialize<'de> for Argument {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let check = |arg: String| {
            let flag = arg
                .strip_prefix("--")
                .or_else(|| arg.strip_prefix('-'))
                .unwrap_or_default();
            match OPERATOR_FLAGS.iter().find(|own| flag.starts_with(*own)) {
                Some(own) => Err(format!(
                    "\"{arg}\" is not allowed in extraArgs: the operator sets flags that begin with -{own}"
                )),
                None => Ok(arg),
            }
        };
        deserializer
            .deserialize_str(Scalar("an argument of the agent, as a string", check))
            .map(Argument)
    }
}

/// `spec.extraArgs`.
pub(super) fn extra_args<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    Ok(Vec::<Argument>::deserialize(deserializer)?
        .into_iter()
        .map(|Argument(arg)| arg)
        .collect())
}

/// A key of `spec.config`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key(String);

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let check = |key: String| {
            if OPERATOR_KEYS.contains(&key.as_str()) {
                Err(format!(
                    "key \"{key}\" is not allowed in config: the operator sets it"
                ))
            } else {
                Ok(key)
            }
        };
        deserializer
            .deserialize_str(Scalar("a key of the agent's configuration", check))
            .map(Key)
    }
}

/// `spec.config`.
pub(super) fn config<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<serde_json::Map<String, serde_json::Value>, D::Error> {
    let config = BTreeMap::<Key, serde_json::Value>::deserialize(deserializer)?;
    Ok(config
        .into_iter()
        .map(|(Key(key), value)| (key, value))
        .collect())
}

/// Checks the rules for the name and those between fields.
///
/// # Errors
/// The first rule that failed.
pub fn validate(cluster: &ConsulCluster) -> Result<(), Invalid> {
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    label("metadata.name", name)?;
    let spec = &cluster.spec;
    if let Some(prefix) = &spec.node_prefix {
        label("spec.nodePrefix", prefix)?;
    }

    let word = |text: &str| {
        !text.is_empty()
            && text
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b))
    };
    if !word(&spec.datacenter) || spec.datacenter.len() > 63 {
        let problem = format!(
            "\"{}\" is not 1 to 63 letters, digits, '-' or '_'",
            spec.datacenter
        );
        return Err(Invalid::new("spec.datacenter", problem));
    }
    if spec.ephemeral && spec.servers != 1 {
        let problem = format!("only allowed with servers: 1, not {}", spec.servers);
        return Err(Invalid::new("spec.ephemeral", problem));
    }
    if spec.hibernate && spec.ephemeral {
        let problem = "not allowed with ephemeral: true, because the data would be lost";
        return Err(Invalid::new("spec.hibernate", problem));
    }

    let policy = &spec.update_policy;
    range(
        "spec.updatePolicy.minReadySeconds",
        i64::from(policy.min_ready_seconds),
        0,
        3600,
    )?;
    if let Some(seconds) = policy.progress_deadline_seconds {
        range(
            "spec.updatePolicy.progressDeadlineSeconds",
            seconds.into(),
            10,
            86_400,
        )?;
    }
    range("spec.updatePolicy.maxLag", policy.max_lag, 0, 1_000_000)?;
    if let Some(from) = &spec.restore_from
        && from.snapshot.is_some() == (from.destination.is_some() || from.file.is_some())
    {
        let problem = "needs either a snapshot, or a destination with an optional file";
        return Err(Invalid::new("spec.restoreFrom", problem));
    }

    super::bootstrap::validate(spec)?;
    super::service::validate(spec)?;
    super::client_data::validate(spec)?;
    super::external_access::validate(spec)?;
    super::federation::validate(spec)?;
    super::mesh::validate(spec)?;
    super::pods::validate(spec)
}

fn range(field: &'static str, value: i64, min: i64, max: i64) -> Result<(), Invalid> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    let problem = format!("must be between {min} and {max}, got {value}");
    Err(Invalid { field, problem })
}

fn label(field: &'static str, text: &str) -> Result<(), Invalid> {
    let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let fine = !text.is_empty()
        && text.bytes().all(inner)
        && !text.starts_with('-')
        && !text.ends_with('-');
    let problem = if !fine {
        format!(
            "\"{text}\" is not a DNS label: use lower-case letters, digits and '-', and begin and end with a letter or digit"
        )
    } else if text.len() > NAME_LENGTH_MAX {
        format!(
            "has {} characters, the maximum is {NAME_LENGTH_MAX}",
            text.len()
        )
    } else {
        return Ok(());
    };
    Err(Invalid { field, problem })
}

/// Warnings about a spec that apply on Kubernetes and locally.
pub fn warnings(spec: &ConsulClusterSpec) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if spec.servers == 1 {
        let text = "one server has no fault tolerance: if its data is lost, the cluster is lost; 3 servers tolerate one failure";
        warnings.push(Warning {
            field: "spec.servers",
            text: text.to_owned(),
        });
    }
    warnings
}

/// Checks that `operator local` would ignore no field that protects the cluster, or that decides what it stores.
///
/// # Errors
/// The first such field, with its remedy.
pub fn validate_local(spec: &ConsulClusterSpec) -> Result<(), Invalid> {
    let restore = spec.restore_from.as_ref();
    let fields = [
        (
            "spec.acl",
            spec.acl.as_ref().is_some_and(|acl| acl.enabled),
            "set acl in spec.config instead",
        ),
        (
            "spec.tls",
            spec.tls
                .as_ref()
                .is_some_and(|tls| tls.mode != TlsMode::Disabled),
            "set tls in spec.config instead",
        ),
        (
            "spec.gossip",
            spec.gossip.as_ref().is_some_and(|gossip| gossip.enabled),
            "set encrypt in spec.config instead",
        ),
        (
            "spec.federation",
            spec.federation.is_some(),
            "set primary_datacenter and retry_join_wan in spec.config instead",
        ),
        (
            "spec.restoreFrom",
            restore.is_some_and(|from| from.snapshot.is_some() || from.destination.is_some()),
            "restore a local file instead, with restoreFrom: {file: PATH}",
        ),
        (
            "spec.restoreFrom.privateKeySecret",
            restore.is_some_and(|from| from.private_key_secret.is_some()),
            "pass the key with --private-key FILE instead",
        ),
        (
            "spec.expandExtraArgs",
            spec.expand_extra_args,
            "write the values into spec.extraArgs instead",
        ),
        (
            "spec.updatePolicy.snapshotBeforeChange",
            spec.update_policy.snapshot_before_change == Some(true),
            "remove it, and run `operator local snapshot` before a change",
        ),
        ("spec.networkPolicy", spec.network_policy, "remove it"),
        (
            "spec.deletionProtection",
            spec.deletion_protection,
            "remove it",
        ),
        (
            "spec.ephemeral",
            spec.ephemeral,
            "remove it, because local agents store their data on disk",
        ),
    ];
    match fields.into_iter().find(|(_, is_set, _)| *is_set) {
        Some((field, _, remedy)) => Err(Invalid::new(
            field,
            format!("only works on Kubernetes: {remedy}"),
        )),
        None => Ok(()),
    }
}

/// Warnings about fields that have no effect under `operator local`.
pub fn warnings_local(spec: &ConsulClusterSpec) -> Vec<Warning> {
    // Destructured without `..`, so that every new field has to be considered here.
    let ConsulClusterSpec {
        servers: _,
        clients: _,
        datacenter: _,
        domain: _,
        node_prefix: _,
        config: _,
        state_quota: _,
        extra_args: _,
        update_policy: _,
        paused: _,
        hibernate: _,
        mesh: _,
        client_daemon_set,
        disruption_budget,
        openshift,
        service,
        dns,
        external_access,
        image,
        image_pull_policy,
        image_pull_secrets,
        service_account_name,
        storage,
        env,
        volumes,
        volume_mounts,
        sidecars,
        resources,
        affinity,
        topology_spread_constraints,
        client_pods,
        server_pods,
        init_containers,
        pod_security_context,
        container_security_context,
        dns_policy,
        dns_config,
        tolerations,
        node_selector,
        priority_class_name,
        pod_metadata,
        common_metadata,
        jobs,
        catalog_sync,
        recovery,
        // `operator local` rejects these fields instead of warning.
        acl: _,
        tls: _,
        gossip: _,
        federation: _,
        restore_from: _,
        expand_extra_args: _,
        network_policy: _,
        deletion_protection: _,
        ephemeral: _,
        bootstrap: _,
    } = spec;

    let pods = "it only applies to Kubernetes";
    let sets_server_pods = server_pods.as_ref().is_some_and(|pods| {
        *pods
            != RoleSettings {
                config: pods.config.clone(),
                ..RoleSettings::default()
            }
    });
    let sets_client_pods = client_pods.as_ref().is_some_and(|pods| {
        *pods
            != ClientPods {
                config: pods.config.clone(),
                ..ClientPods::default()
            }
    });
    let except_config = "it only applies to Kubernetes, except for its config";

    let fields = [
        ("spec.clientDaemonSet", *client_daemon_set, pods),
        (
            "spec.recovery.replaceLostServerAfterSeconds",
            recovery.replace_lost_server_after_seconds.is_some(),
            pods,
        ),
        ("spec.disruptionBudget", disruption_budget.is_some(), pods),
        ("spec.openshift", *openshift, pods),
        ("spec.service", service.is_some(), pods),
        ("spec.dns", dns.is_some(), pods),
        ("spec.externalAccess", external_access.is_some(), pods),
        ("spec.image", image.is_some(), pods),
        ("spec.imagePullPolicy", image_pull_policy.is_some(), pods),
        (
            "spec.imagePullSecrets",
            !image_pull_secrets.is_empty(),
            pods,
        ),
        (
            "spec.serviceAccountName",
            service_account_name.is_some(),
            pods,
        ),
        ("spec.storage", storage.is_some(), pods),
        ("spec.env", !env.is_empty(), pods),
        ("spec.volumes", !volumes.is_empty(), pods),
        ("spec.volumeMounts", !volume_mounts.is_empty(), pods),
        ("spec.sidecars", !sidecars.is_empty(), pods),
        ("spec.resources", resources.is_some(), pods),
        ("spec.affinity", affinity.is_some(), pods),
        (
            "spec.topologySpreadConstraints",
            !topology_spread_constraints.is_empty(),
            pods,
        ),
        ("spec.serverPods", sets_server_pods, except_config),
        ("spec.clientPods", sets_client_pods, except_config),
        ("spec.initContainers", !init_containers.is_empty(), pods),
        (
            "spec.podSecurityContext",
            pod_security_context.is_some(),
            pods,
        ),
        (
            "spec.containerSecurityContext",
            container_security_context.is_some(),
            pods,
        ),
        ("spec.dnsPolicy", dns_policy.is_some(), pods),
        ("spec.dnsConfig", dns_config.is_some(), pods),
        ("spec.tolerations", !tolerations.is_empty(), pods),
        ("spec.nodeSelector", !node_selector.is_empty(), pods),
        (
            "spec.priorityClassName",
            priority_class_name.is_some(),
            pods,
        ),
        ("spec.podMetadata", pod_metadata.is_some(), pods),
        ("spec.commonMetadata", !common_metadata.is_empty(), pods),
        ("spec.catalogSync", catalog_sync.is_some(), pods),
        ("spec.jobs", jobs.is_some(), pods),
    ];

    let set = fields.into_iter().filter(|(_, set, _)| *set);
    set.map(|(field, _, why)| Warning {
        field,
        text: format!("has no effect under `operator local`: {why}"),
    })
    .collect()
}
