# A snapshot of three-servers every night at 3:00 Berlin time, encrypted and stored in an S3-compatible bucket. The newest
# seven are kept, for at most 30 days. The Secret contains AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Only the pod that
# uses the bucket reads it. On EKS, use serviceAccountName instead, with an account that has an IAM role.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulSnapshotSchedule
metadata:
  name: nightly
spec:
  cluster: three-servers
  schedule: "0 3 * * *"
  timeZone: Europe/Berlin
  destination:
    s3:
      bucket: backups
      prefix: three-servers
      endpoint: https://s3.example.com
      credentialsSecret: backup-keys
  encryption:
    # `kubectl consulcluster keygen backup.key` prints the public key. Keep backup.key outside the cluster.
    recipients: [age1replacewithyourpublickey]
  retention:
    count: 7
    maxAgeHours: 720
---
# A single snapshot, taken immediately and stored on a volume claim. Create the claim first. It must be writable for
# group 65532, which is the case for most storage classes.
apiVersion: consulcluster.dev/v1alpha1
kind: ConsulSnapshot
metadata:
  name: before-the-upgrade
spec:
  cluster: three-servers
  destination:
    pvc:
      claimName: backups
      path: three-servers
  encryption:
    recipients: [age1replacewithyourpublickey]
