# Values for HashiCorp's chart that remove its servers after the move: docs/kubernetes/from-chart.md.
server:
  enabled: false
externalServers:
  enabled: true
  # PREFIX-server.NAMESPACE.svc
  hosts: [consul-server.consul.svc]
  # 8500 without TLS.
  httpsPort: 8501
  k8sAuthMethodHost: https://kubernetes.default.svc
# Keeps Helm from pointing the Service consul-dns to the removed servers. This also turns off the injector's DNS redirection,
# so mesh pods resolve .consul names only if CoreDNS forwards them to that Service. If nothing uses the Service, omit this value.
dns:
  enabled: false
