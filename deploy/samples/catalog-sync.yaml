# A cluster whose catalog has the Services of all namespaces, and whose other services become Services of this one.
# The operator's chart needs catalogSync.enabled=true, and this namespace in catalogSync.trustedNamespaces.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: synced
spec:
  servers: 3
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  catalogSync:
    toConsul:
      namespaces: ["*"]
      failAfterSeconds: 120
    toKubernetes:
      serviceType: ClusterIP
