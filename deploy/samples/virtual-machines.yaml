# Servers that agents on virtual machines can join without a route to pod addresses. Each server needs a
# Kubernetes node of its own, and the namespace the Pod Security level `privileged`.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: hybrid
spec:
  servers: 3
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  externalAccess:
    type: HostPort    # or LoadBalancer, for a Service for each server
  dns: {}
