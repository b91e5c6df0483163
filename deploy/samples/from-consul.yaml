# Three servers that start with the data of a running Consul cluster. That cluster is only read. Create both Secrets
# first: `token` with a management token of Consul, and `ca.crt` with its CA certificate. Without ACLs or
# TLS, leave out the line. docs/start/migration.md describes the migration.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: from-consul
spec:
  servers: 3
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  # As in Consul: it is a part of DNS names and of some ACL rules.
  datacenter: dc1
  bootstrap:
    from:
      address: https://consul.example.com:8501
      tokenSecret: old-consul-token
      caSecret: old-consul-ca
      # The name in the certificates of Consul's servers.
      tlsServerName: server.dc1.consul
