# Catalog sync with a Consul cluster that runs elsewhere. The operator's chart needs catalogSync.enabled=true, and this
# namespace in catalogSync.trustedNamespaces.
#
#   kubectl create secret generic consul-access --from-file=token --from-file=ca.crt
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCatalogSync
metadata:
  name: datacenter
spec:
  external:
    address: https://consul.example.com:8501
    tokenSecret: consul-access
    caSecret: consul-access
    tlsServerName: server.dc1.consul
  toConsul:
    namespaces: ["*"]
    # Each Kubernetes cluster needs a node of its own. With a tag of its own, it also gets the services of the others.
    nodeName: k8s-east
    tag: k8s-east
  toKubernetes:
    serviceType: ClusterIP
