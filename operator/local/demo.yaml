# The cluster of `make demo`, and of `operator local up` without a file.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: three-servers
spec:
  servers: 3
  clients: 2
  config:
    ui_config:
      enabled: true
    # Keeps earlier values for a day, for `agent kv undo`.
    history:
      enabled: true
