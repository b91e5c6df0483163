# A client agent on every Kubernetes node, which applications reach at the node's address and which keeps
# their services when its pod is replaced. The namespace needs the Pod Security level `privileged`.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: node-agents
spec:
  servers: 3
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  clientDaemonSet: true
  clientPods:
    resources:
      requests: {cpu: 50m, memory: 64Mi}
    hostPorts: true
    hostPath: /var/lib/consulcluster
  tls:
    # Applications mount the ConfigMap node-agents-ca-bundle.
    caBundle: {}
  dns: {}
