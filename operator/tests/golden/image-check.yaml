apiVersion: batch/v1
kind: Job
metadata:
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
    consulcluster.dev/role: image-check
  name: demo-image-f5a21b16d4
  namespace: prod
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
spec:
  activeDeadlineSeconds: 3600
  backoffLimit: 0
  template:
    metadata:
      annotations: {}
      labels:
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: consul-operator
        app.kubernetes.io/name: consul
        apps.kubernetes.io/pod-index: '0'
        consulcluster.dev/cluster: demo
        consulcluster.dev/role: image-check
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - validate
        - -report=/dev/termination-log
        - -server
        - -node=demo-server-$(POD_NUMBER)
        - -bind=0.0.0.0
        - -advertise=$(POD_IP)
        - -client=0.0.0.0
        - -data-dir=/consul/data
        - -config-dir=/consul/config
        - -datacenter=dc1
        - -retry-join=demo-server.prod.svc
        - -retry-interval=5s
        - -config-file=/consul/secure/gossip-full.json
        - -config-file=/consul/secure/tls-full-https-only.json
        - -config-file=/consul/secure/acl-full.json
        env:
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NUMBER
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        - name: AGENT_SET_ASIDE_CLUSTER
          valueFrom:
            configMapKeyRef:
              key: AGENT_SET_ASIDE_CLUSTER
              name: demo-config
              optional: true
        - name: CONSUL_HTTP_ADDR
          value: https://localhost:8501
        - name: CONSUL_CACERT
          value: /consul/secure/ca.pem
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        image: example.org/agent:1
        name: agent
        resources:
          limits:
            cpu: '1'
            memory: 256Mi
          requests:
            cpu: 10m
            memory: 32Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsNonRoot: true
          seccompProfile:
            type: RuntimeDefault
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /consul/data
          name: data
        - mountPath: /consul/config
          name: config
          readOnly: true
        - mountPath: /consul/secure
          name: secure
          readOnly: true
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/os: linux
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: demo
      volumes:
      - configMap:
          items:
          - key: unchecked-08f44b07b5
            path: agent.json
          name: demo-config
        name: config
      - name: secure
        secret:
          defaultMode: 288
          secretName: demo-server-secure
      - emptyDir: {}
        name: data
  ttlSecondsAfterFinished: 3600
