# A production cluster for the namespace consul. It needs three nodes with the label pool=consul, and meets the Pod
# Security level `restricted`. docs/kubernetes/applications.md has a pod that logs in from the namespace shop.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: production
spec:
  servers: 3
  # Set this to true on OpenShift.
  openshift: false
  clientDaemonSet: true
  networkPolicy: true
  deletionProtection: true
  recovery:
    # The new pod needs a further node, such as one that an autoscaler adds. An operator with watchNamespace also needs readNodes.
    replaceLostServerAfterSeconds: 600
  commonMetadata:
    labels: {example.com/cost-center: platform}
  tls:
    # Namespaces with the label ca.consulcluster.dev/production=consul get the ConfigMap production-ca-bundle,
    # unless the operator has watchNamespace.
    caBundle: {propagationSeconds: 300}
  config:
    telemetry: {prometheus_retention_time: 60s}
  dnsConfig:
    options: [{name: timeout, value: "2"}]
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 512Mi}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {consulcluster.dev/cluster: production, consulcluster.dev/role: server}
  serverPods:
    nodeSelector: {pool: consul}
    tolerations: [{key: pool, value: consul, effect: NoSchedule}]
    config:
      ui_config: {enabled: true}
  clientPods:
    tolerations: [{operator: Exists}]
    resources:
      requests: {cpu: 50m, memory: 64Mi}
---
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulACLPolicy
metadata:
  name: read-shop
spec:
  cluster: production
  rules: 'key_prefix "shop/" { policy = "read" }'
---
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulAuthMethod
metadata:
  name: pods
spec:
  cluster: production
  bindingRules:
    - {namespace: shop, serviceAccount: web, bindType: policy, bindName: read-shop}
---
# Create the bucket, the KMS key and the Secret first.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulSnapshotSchedule
metadata:
  name: production
spec:
  cluster: production
  schedule: "0 3 * * *"
  destination:
    s3:
      bucket: backups
      credentialsSecret: backup-keys
      serverSideEncryption: aws:kms
      kmsKeyID: arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab
  encryption:
    # `kubectl consulcluster keygen backup.key` prints the public key. Keep backup.key outside the cluster.
    recipients: [age1replacewithyourpublickey]
  retention:
    count: 14
