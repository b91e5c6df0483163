# Settings of the operator. Clusters are configured with ConsulCluster resources, not here.

image:
  # Image of the operator.
  repository: ghcr.io/consulcluster/operator
  # Image tag. Default: the chart's appVersion.
  tag: ""
  # Image digest, sha256:..., which takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent

agentImage:
  # Agent image for clusters without spec.image.
  repository: ghcr.io/consulcluster/agent
  # Image tag. Default: the chart's appVersion.
  tag: ""
  digest: ""

# Secrets in this namespace with credentials for the operator's image.
imagePullSecrets: []

# Number of operator pods. One is the leader, the others wait for its Lease.
replicas: 1

# Namespace to watch, which must exist; the operator then only gets a Role in it. Default: all namespaces, with a ClusterRole.
# With a Role, the operator cannot copy the ConfigMap of spec.tls.caBundle to other namespaces.
watchNamespace: ""

# With watchNamespace, also let the operator read nodes and PersistentVolumes, with a ClusterRole. It needs that for
# spec.recovery.replaceLostServerAfterSeconds. Without watchNamespace, it always may.
readNodes: false

crds:
  # Install the CustomResourceDefinitions. Only one release per Kubernetes cluster should do so; see the README.
  install: true
  # Keep them when the release is uninstalled. Otherwise all ConsulClusters are deleted with the release.
  keep: true

deletionProtection:
  # Install the admission policy that enforces spec.deletionProtection. It is kept like the CRDs. Default: same as
  # crds.install on Kubernetes 1.30 or later.
  create: null

catalogSync:
  # Run catalog syncs, and give the operator the permissions for them: EndpointSlices, Ingresses and Nodes.
  enabled: false
  # Namespaces whose syncs may read and write Services of other namespaces, create ClusterIP Services and connect to
  # clusters that run elsewhere. Everybody who may edit such a namespace can do that.
  trustedNamespaces: []

openshift:
  # Let OpenShift choose the user of the operator's pods. Clusters need `openshift: true` in their spec.
  enabled: false

userRoles:
  # Add the custom resources to the built-in roles view, edit and admin (aggregated ClusterRoles). Default: same as crds.install.
  create: null

serviceAccount:
  create: true
  # Name of the ServiceAccount. Default: the name of the release.
  name: ""
  annotations: {}

resources:
  requests:
    cpu: 100m
    memory: 64Mi
  limits:
    memory: 128Mi

podDisruptionBudget:
  # Only useful with more than one replica.
  enabled: false
  maxUnavailable: 1

# Prometheus and Grafana. All except the dashboard need the CRDs of the Prometheus Operator.
metrics:
  # Scrape interval.
  interval: 30s
  # Labels by which your Prometheus selects monitors and rules, for example `release: prometheus`.
  labels: {}
  # The operator's own metrics.
  serviceMonitor:
    enabled: false
  # The agents' metrics. They need `config: {telemetry: {prometheus_retention_time: 60s}}` in the cluster's spec.
  podMonitor:
    enabled: false
    # Secret with the ACL token for Prometheus: name, and key (default: token). The token needs
    # `agent_prefix "" { policy = "read" }`. The Secret must be in the namespace of this release.
    tokenSecret: {}
    # ConfigMap in the namespace of this release whose ca.crt verifies the agents, such as NAME-ca-bundle.
    # Required with tokenSecret, so that only verified agents get the token.
    caConfigMap: ""
  # Alert rules.
  rules:
    enabled: false
  # A ConfigMap with a dashboard, which Grafana's sidecar finds by these labels.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

# Log filter in the format of tracing's EnvFilter, for example info or info,operator=debug.
logFilter: info

podAnnotations: {}
podLabels: {}
nodeSelector:
  kubernetes.io/os: linux
# The chart adds 15 s for the taints node.kubernetes.io/not-ready and unreachable, unless these tolerate them.
tolerations: []
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""
