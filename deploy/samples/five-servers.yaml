# Five servers, which tolerate the loss of two.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: five-servers
spec:
  servers: 5
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  config:
    autopilot:
      # Autopilot does not remove failed servers if fewer than this number would remain.
      min_quorum: 3
    # Keeps earlier values for a day, for `agent kv undo`: docs/operate/accidents.md.
    history:
      enabled: true
  updatePolicy:
    minReadySeconds: 10
