//! Names, labels and annotations of the objects of a `ConsulCluster`. Names follow the resource,
//! not `nodePrefix`, because only the name of the resource is unique in its namespace.

use std::collections::BTreeMap;
use std::time::Duration;

/// Field manager of all writes, and value of the `managed-by` label.
pub const MANAGER: &str = "consul-operator";
/// Label: name of the ConsulCluster that an object belongs to.
pub const CLUSTER: &str = "consulcluster.dev/cluster";
/// Label: UID of the ConsulCluster. A later resource can have the same name.
pub const CLUSTER_UID: &str = "consulcluster.dev/cluster-uid";
/// Label: `server`, `client`, `client-agent`, `image-check`, `node-check`, `spread` or `data-copy`.
pub const ROLE: &str = "consulcluster.dev/role";
/// Role of the Jobs that check another image, and of their pods.
pub const IMAGE_CHECK: &str = "image-check";
/// Role of the Job that looks for a node for a lost server, and of its pod.
pub const NODE_CHECK: &str = "node-check";
/// Role of the Job that copies the data of another cluster, and of its pods.
pub const DATA_COPY: &str = "data-copy";
/// Label of server pods that receive client traffic. Pods with `-bootstrap` do not have it.
pub const SERVES: &str = "consulcluster.dev/serves";
/// Label: hash of the configuration that a pod was started with.
pub const REVISION: &str = "consulcluster.dev/revision";
/// Annotation of a workload whose pods keep other revision hashes than the computed ones. It holds pairs `HASH=KEPT_HASH`.
pub const KEPT_REVISION: &str = "consulcluster.dev/kept-revision";
/// Annotation of the servers' StatefulSet. It holds the hash of their configuration without the agent's resources, followed by
/// the revision labels that differ only in those resources.
pub const RESIZABLE: &str = "consulcluster.dev/resizable-revisions";
/// Annotation of a server pod during an in-place resize: the revision label that it gets afterwards, and the time when Kubernetes
/// accepted the resize. The time is `pending` if Kubernetes has only accepted an earlier resize, and absent if it has accepted none.
pub const RESIZING: &str = "consulcluster.dev/resizing";
/// Annotation of volume claims: ID of the cluster whose data is on the volume.
pub const CLUSTER_ID: &str = "consulcluster.dev/cluster-id";
/// Annotation of volume claims: `NAMESPACE/NAME` of the ConsulCluster that the data belongs to. The UID is not used, so that the
/// same cluster can be restored into another Kubernetes cluster.
pub const OWNER: &str = "consulcluster.dev/owner";
/// Annotation that marks a claim as empty. It holds the UID of the ConsulCluster that created the claim for its bootstrap, or
/// found it empty during the bootstrap.
pub const RESERVED_BY: &str = "consulcluster.dev/reserved-by";
/// Annotation of the servers' StatefulSet: number of servers that were stopped by `spec.hibernate`.
/// While it exists, the operator leaves the pod template as it is.
pub const HIBERNATED: &str = "consulcluster.dev/hibernated-servers";
/// Annotation beside [`HIBERNATED`]: configuration hash of the spec when the servers were started
/// again.
pub const WOKEN: &str = "consulcluster.dev/woken-revision";
/// Annotation of server pods, which marks that they have the defaults for resources, zones and the shutdown delay.
pub const DEFAULTS: &str = "consulcluster.dev/defaults";
/// Annotation of workloads and pods: whether the cluster had `spec.dns` at first. Revision labels cover only a later change.
pub const DNS_BASELINE: &str = "consulcluster.dev/dns-baseline";
/// Annotation of the servers' StatefulSet: hashes of the completed checks of pods and configurations.
pub const CHECKED: &str = "consulcluster.dev/checked";

/// Annotation of a StatefulSet whose template has not yet been ready in all pods: the last revision that was ready.
pub const TRIAL: &str = "consulcluster.dev/trial";

/// Annotation of a StatefulSet whose pods the API server refuses to create. Each new value makes the StatefulSet controller
/// retry.
pub const CREATE_ATTEMPT: &str = "consulcluster.dev/create-attempt";

/// Annotation of a workload with the state of its rollout.
pub const ROLLOUT: &str = "consulcluster.dev/rollout";

/// Annotation of a workload during a rollout: the last pod template that was ready, as JSON. Empty or absent afterwards.
pub const FORMER_TEMPLATE: &str = "consulcluster.dev/former-template";

/// Annotation of a ConsulCluster: while it is `true`, every new pod gets the latest template.
pub const SKIP_TRIAL: &str = "consulcluster.dev/skip-trial";

/// Annotation of a ConsulCluster: each new value retries a failed change.
pub const RETRY: &str = "consulcluster.dev/retry";

/// Annotation of the servers' StatefulSet: the lock for stopping a server, with its last holder and pod.
pub const STOP_LOCK: &str = "consulcluster.dev/stop-lock";

/// Annotation of server pods, and of the resource in memory: number of rotations of the management token.
pub const TOKEN_SERIAL: &str = "consulcluster.dev/token-serial";

/// Annotation: the keys that an object has from `spec.commonMetadata`, as JSON.
pub const COMMON_METADATA: &str = "consulcluster.dev/common-metadata";
/// Annotation of the DaemonSet: the nodes whose agent was unavailable before its last change of revision.
pub const UNAVAILABLE_NODES: &str = "consulcluster.dev/unavailable-nodes";

/// Prefix of the label `ca.consulcluster.dev/CLUSTER=NAMESPACE`, by which a namespace requests a cluster's CA ConfigMap. The
/// copied ConfigMap has the same label.
pub const CA_OF: &str = "ca.consulcluster.dev/";
/// Annotation of a CA ConfigMap: when its certificates last changed.
pub const CA_CHANGED: &str = "consulcluster.dev/ca-changed";

/// Annotation of a pod: hash of the live settings that it was told to load.
pub const RELOAD: &str = "consulcluster.dev/reload";
/// Annotation of an operator's Lease: the namespace that it watches. Empty for all.
pub const WATCHED_NAMESPACE: &str = "consulcluster.dev/watched-namespace";
/// Label of an operator's Lease.
pub const OPERATOR_LEASE: &str = "consulcluster.dev/operator-lease";
/// Duration of the operator's Lease without renewal.
pub const OPERATOR_LEASE_DURATION: Duration = Duration::from_secs(15);
/// Label that marks the objects of the operator.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// Name of the agent container in every pod.
pub const CONTAINER: &str = "agent";
/// Environment variable with the permit to bootstrap, and its key in the ConfigMap.
pub const PERMIT: &str = "AGENT_BOOTSTRAP_PERMIT";
/// Environment variable with the ID of a cluster whose data is moved aside, and its key in the
/// ConfigMap.
pub const SET_ASIDE: &str = "AGENT_SET_ASIDE_CLUSTER";
/// Environment variable with the time for which an agent serves after SIGTERM.
pub const SHUTDOWN_DELAY: &str = "AGENT_SHUTDOWN_DELAY";
/// Prefix of the key in the agents' ConfigMap for a configuration that has not passed its check. The key has no file extension,
/// so agents ignore the file.
pub const UNCHECKED: &str = "unchecked-";
/// Key in the agents' ConfigMap with a recovery order. The key is also the name of a configuration
/// file that the agents read.
pub const RECOVERY: &str = "recovery.json";
/// Key in the agents' ConfigMap with the order to clone the cluster.
pub const CLONE: &str = "clone.json";
/// Key in the agents' ConfigMap that confirms that the volumes were moved from another ConsulCluster.
pub const MOVED: &str = "moved";
/// Key in the agents' node metadata: hash of the settings that they loaded at their last reload.
pub const LIVE_SETTINGS: &str = "operator-live-settings";
/// Key in the node metadata of the DaemonSet's agents. It tells them from other agents whose names look alike.
pub const NODE_AGENT: &str = "operator-node-agent";
/// Annotation of volume claims: last `recovery.moveAside` token that was applied to the server.
pub const MOVED_ASIDE: &str = "consulcluster.dev/moved-aside";
/// HTTP port of every agent.
pub const HTTP_PORT: u16 = 8500;
/// gRPC port of every agent with `spec.mesh`. The same with and without TLS, as in consul-k8s.
pub const GRPC_PORT: u16 = 8502;

/// Name of the HTTP port in pods and Services.
pub const HTTP: &str = "http";
/// Name of the HTTPS port in pods and Services.
pub const HTTPS: &str = "https";
/// Name of the gRPC port in pods and Services, without TLS.
pub const GRPC: &str = "grpc";
/// Name of the gRPC port with TLS. Load balancers and meshes treat a port named `grpc` as plaintext HTTP/2.
pub const GRPC_TLS: &str = "tls-grpc";

/// Name of the StatefulSet, headless Service, PodDisruptionBudget and NetworkPolicy of the servers.
pub fn server(cluster: &str) -> String {
    format!("{cluster}-server")
}

/// Name of the pod of a server, and of its own Service.
pub fn server_pod(cluster: &str, ordinal: usize) -> String {
    format!("{cluster}-server-{ordinal}")
}

/// Name of the ConfigMap with the addresses of the servers' load balancers.
pub fn addresses(cluster: &str) -> String {
    format!("{cluster}-addresses")
}

/// Name of the StatefulSet of the clients.
pub fn client(cluster: &str) -> String {
    format!("{cluster}-client")
}

/// Name of the DaemonSet of client agents and of its Service.
pub fn client_agent(cluster: &str) -> String {
    format!("{cluster}-client-agent")
}

/// Whether an agent of the DaemonSet could have this node name. `prefix` is the cluster's prefix of node names.
pub fn may_be_node_agent(prefix: &str, node: &str) -> bool {
    let clients = client(prefix);
    node.starts_with(&format!("{clients}-")) && number(&clients, node).is_none()
}

/// Name of the Service through which the servers answer DNS.
pub fn dns(cluster: &str) -> String {
    format!("{cluster}-dns")
}

/// Name of the ConfigMap with the configuration files of one revision.
pub fn config_files(cluster: &str, hash: &str) -> String {
    format!("{cluster}-config-{hash}")
}

/// Name of the ConfigMap with recovery orders, and with a configuration that is being checked.
pub fn config(cluster: &str) -> String {
    format!("{cluster}-config")
}

/// Name of the ConfigMaps with the CA certificates.
pub fn ca_bundle(cluster: &str) -> String {
    format!("{cluster}-ca-bundle")
}

/// Name of the ConfigMap that permits the first server to bootstrap the cluster.
pub fn permit(cluster: &str) -> String {
    format!("{cluster}-bootstrap-permit")
}

/// Name of the Secret with all keys, certificates and tokens of the cluster.
pub fn cluster_secrets(cluster: &str) -> String {
    format!("{cluster}-security")
}

/// Name of the Secret that server pods, or client pods, mount.
pub fn agent_secrets(cluster: &str, server: bool) -> String {
    let role = if server { "server" } else { "client" };
    format!("{cluster}-{role}-secure")
}

/// Name of the volume claim of a server, as the StatefulSet sets it.
pub fn claim(cluster: &str, number: usize) -> String {
    format!("data-{cluster}-server-{number}")
}

/// Name of the Job that checks an image. It is also a label value, with at most 63 characters.
pub fn image_check(cluster: &str, hash: &str) -> String {
    let start: String = cluster.chars().take(45).collect();
    format!("{}-image-{hash}", start.trim_end_matches('-'))
}

/// Name of the Job that looks for a node for a server. It is also a label value, with at most 63 characters.
pub fn node_check(cluster: &str, hash: &str) -> String {
    let start: String = cluster.chars().take(45).collect();
    format!("{}-node-{hash}", start.trim_end_matches('-'))
}

/// Name of the Job that copies the data of another cluster. It contains a part of the UID, because a
/// later cluster can have the same name.
pub fn data_copy(cluster: &str, uid: &str) -> String {
    format!("{cluster}-copy-{}", uid.get(..8).unwrap_or(uid))
}

/// Ordinal of a pod or claim of that StatefulSet: the number after the last dash.
pub fn number(set: &str, name: &str) -> Option<usize> {
    let rest = name.strip_prefix(set)?.strip_prefix('-')?;
    // Reject leading zeros, as in "01", because a StatefulSet never writes them.
    let number: usize = rest.parse().ok()?;
    (number.to_string() == rest).then_some(number)
}

/// Selector for the objects of one cluster.
pub fn selector(cluster: &str) -> String {
    format!("{CLUSTER}={cluster}")
}

/// Selector for the pods of one cluster with that role.
pub fn pod_selector(cluster: &str, role: &str) -> String {
    format!("{CLUSTER}={cluster},{ROLE}={role}")
}

/// Selector for the objects of all clusters.
pub fn any() -> String {
    format!("{MANAGED_BY}={MANAGER}")
}

/// Annotations that keep Argo CD from pruning objects without an owner. If an Argo CD application has the cluster's name, Argo CD
/// claims these objects by their label `app.kubernetes.io/instance`.
pub const NOT_PRUNED: [(&str, &str); 2] = [
    (
        "argocd.argoproj.io/sync-options",
        "Prune=false,Delete=false",
    ),
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
];

/// Labels of an object.
pub fn labels(cluster: &str) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", "consul"),
        ("app.kubernetes.io/instance", cluster),
        (MANAGED_BY, MANAGER),
        (CLUSTER, cluster),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

/// Whether these labels mark an object of that cluster.
pub fn marks(labels: &BTreeMap<String, String>, cluster: &str) -> bool {
    let is = |key: &str, value: &str| labels.get(key).map(String::as_str) == Some(value);
    is(MANAGED_BY, MANAGER) && is(CLUSTER, cluster)
}

/// Selector labels of the pods with that role.
pub fn pods(cluster: &str, role: &str) -> BTreeMap<String, String> {
    [(CLUSTER, cluster), (ROLE, role)]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinal_is_parsed_only_from_names_that_the_stateful_set_would_generate() {
        assert_eq!(number("demo-server", "demo-server-12"), Some(12));
        for name in [
            "demo-server",
            "demo-server-",
            "demo-server-01",
            "demo-server-x",
            "other-server-1",
            "demo-server-1-2",
        ] {
            assert_eq!(number("demo-server", name), None, "{name}");
        }
        assert_eq!(number("data-demo-server", &claim("demo", 3)), Some(3));
    }
}
