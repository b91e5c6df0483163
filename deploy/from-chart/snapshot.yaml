# The claim for Consul's snapshot, and the pod through which `move save` writes to it. The script fills in the capitalized words.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: consul-snapshot
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 10Gi}}
---
apiVersion: v1
kind: Pod
metadata:
  name: consul-snapshot
  annotations: {consul.hashicorp.com/connect-inject: "false"}
spec:
  # The account of Consul's servers has the image's pull secrets.
  serviceAccountName: ACCOUNT
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  securityContext:
    # The user of the operator's restore Job. On OpenShift, remove both IDs.
    runAsUser: 65532
    fsGroup: 65532
    runAsNonRoot: true
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: snapshot
      image: IMAGE
      command: [sleep, "86400"]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: snapshot, mountPath: /snapshot}]
  volumes:
    - {name: snapshot, persistentVolumeClaim: {claimName: consul-snapshot}}
