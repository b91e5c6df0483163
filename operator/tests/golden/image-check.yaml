apiVersion: batch/v1
kind: Job
metadata:
  name: demo-image-87ffed0975
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
    consulcluster.dev/role: image-check
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: consul-operator
        app.kubernetes.io/name: consul
        consulcluster.dev/cluster: demo
        consulcluster.dev/role: image-check
        apps.kubernetes.io/pod-index: '0'
      annotations:
        consulcluster.dev/defaults: 0.4.0
    spec:
      serviceAccountName: demo
      automountServiceAccountToken: false
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      volumes:
      - name: config
        configMap:
          name: demo-config
          items:
          - key: unchecked-08f44b07b5
            path: agent.json
      - name: secure
        secret:
          secretName: demo-server-secure
          defaultMode: 288
      - name: data
        emptyDir: {}
      restartPolicy: Never
      containers:
      - name: agent
        image: example.org/agent:1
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
              name: demo-config
              key: AGENT_SET_ASIDE_CLUSTER
              optional: true
        - name: CONSUL_HTTP_ADDR
          value: https://localhost:8501
        - name: CONSUL_CACERT
          value: /consul/secure/ca.pem
        - name: AGENT_SHUTDOWN_DELAY
          value: 2s
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - name: data
          mountPath: /consul/data
        - name: config
          mountPath: /consul/config
          readOnly: true
        - name: secure
          mountPath: /consul/secure
          readOnly: true
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          runAsNonRoot: true
          capabilities:
            drop:
            - ALL
          seccompProfile:
            type: RuntimeDefault
        args:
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
        resources:
          requests:
            cpu: 10m
            memory: 32Mi
          limits:
            cpu: '1'
            memory: 256Mi
