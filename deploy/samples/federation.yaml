# Two datacenters. Each belongs in a Kubernetes cluster of its own: apply `east` in one, export the Secret
#   kubectl consulcluster federation-secret east --datacenter west | kubectl --context west apply -f -
# and apply `west` in the other.
#
# The load balancers need IP addresses, and must carry TCP and UDP. On EKS and most GKE clusters, use `type: HostPort`
# instead: docs/kubernetes/federation.md.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: east
spec:
  datacenter: east
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  externalAccess: {type: LoadBalancer, agents: false}
  federation:
    primaryDatacenter: east
---
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: west
spec:
  datacenter: west
  resources:
    # For up to 10,000 service instances: docs/operate/sizing.md.
    requests: {cpu: 100m, memory: 256Mi}
  externalAccess: {type: LoadBalancer, agents: false}
  federation:
    primaryDatacenter: east
    secretName: consul-federation
