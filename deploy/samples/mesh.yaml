# Three servers that are the control plane of a service mesh: they serve gRPC on port 8502, with TLS.
# docs/mesh/kubernetes.md says how to connect proxies.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: mesh
spec:
  servers: 3
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  mesh: {}
