# One server, for development. There is no fault tolerance.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: one-server
spec:
  servers: 1
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  config:
    # Keeps earlier values for a day, for `agent kv undo`: docs/operate/accidents.md.
    history:
      enabled: true
