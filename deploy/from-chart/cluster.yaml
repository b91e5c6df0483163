# Replaces the servers of a release of HashiCorp's chart with TLS and ACLs: docs/kubernetes/from-chart.md.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: main
spec:
  servers: 3
  datacenter: dc1
  # `move save` copies the chart's certificate to this Secret. Without global.tls.enabled, write {mode: Disabled}.
  tls: {mode: Secret, secretRef: {name: consul-certificate}}
  # Without ACLs, write {enabled: false}.
  acl: {enabled: true}
  mesh: {}
  # The Service consul-dns needs this. Remove it if the chart has no such Service.
  dns: {}
  config:
    ui_config:
      enabled: true
  restoreFrom:
    destination:
      pvc: {claimName: consul-snapshot}
    file: consul.snap
