# Three servers, which tolerate the loss of one, and two clients.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: three-servers
spec:
  servers: 3
  clients: 2
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  clientPods:
    resources:
      requests: {cpu: 50m, memory: 64Mi}
  config:
    # The web interface of all agents. `kubectl consulcluster ui three-servers` opens it.
    ui_config:
      enabled: true
    # Keeps earlier values for a day, for `agent kv undo`: docs/operate/accidents.md.
    history:
      enabled: true
