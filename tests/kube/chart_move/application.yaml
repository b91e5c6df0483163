# A pod that reaches Consul by the names of the chart's Services, and trusts only the chart's CA.
apiVersion: v1
kind: Pod
metadata: {name: application}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 100, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: application
      image: localhost/consul:test
      command: [sleep, infinity]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: ca, mountPath: /ca}]
  volumes: [{name: ca, secret: {secretName: consul-ca-cert, optional: true}}]
