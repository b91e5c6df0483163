# The usual installation of HashiCorp's Helm chart: no TLS, no ACLs, DNS and the web interface.
# docs/kubernetes/from-chart.md maps other values.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: consul
spec:
  servers: 3
  gossip: {enabled: false}
  tls: {mode: Disabled}
  acl: {enabled: false}
  dns: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  config:
    ui_config:
      enabled: true
  # DogStatsD at the address of each server's node.
  env:
    - name: HOST_IP
      valueFrom: {fieldRef: {fieldPath: status.hostIP}}
  expandExtraArgs: true
  extraArgs: ['-hcl=telemetry { dogstatsd_addr = "$(HOST_IP):8125" }']
