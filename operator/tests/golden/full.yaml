apiVersion: v1
kind: ServiceAccount
metadata:
  name: demo
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: demo-config
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
---
apiVersion: v1
kind: Service
metadata:
  name: demo-server
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    consulcluster.dev/cluster: demo
    consulcluster.dev/role: server
  ports:
  - name: http
    port: 8500
    targetPort: 8500
    protocol: TCP
  - name: server
    port: 8300
    targetPort: 8300
    protocol: TCP
  - name: gossip
    port: 8301
    targetPort: 8301
    protocol: TCP
  - name: gossip-udp
    port: 8301
    targetPort: 8301
    protocol: UDP
---
apiVersion: v1
kind: Service
metadata:
  name: demo
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
spec:
  type: ClusterIP
  selector:
    consulcluster.dev/cluster: demo
    consulcluster.dev/role: server
    consulcluster.dev/serves: 'true'
  ports:
  - name: http
    port: 8500
    targetPort: 8500
    protocol: TCP
  sessionAffinity: ClientIP
  sessionAffinityConfig:
    clientIP:
      timeoutSeconds: 86400
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: demo-server
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      consulcluster.dev/cluster: demo
      consulcluster.dev/role: server
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: demo-server
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
spec:
  podSelector:
    matchLabels:
      consulcluster.dev/cluster: demo
      consulcluster.dev/role: server
  policyTypes:
  - Ingress
  ingress:
  - ports:
    - port: 8500
      protocol: TCP
    - port: 8501
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          consulcluster.dev/cluster: demo
    ports:
    - port: 8300
      protocol: TCP
    - port: 8301
      protocol: TCP
    - port: 8301
      protocol: UDP
  - from:
    - podSelector:
        matchLabels:
          consulcluster.dev/cluster: demo
          consulcluster.dev/role: server
    ports:
    - port: 8302
      protocol: TCP
    - port: 8302
      protocol: UDP
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: demo-client
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
spec:
  podSelector:
    matchLabels:
      consulcluster.dev/cluster: demo
    matchExpressions:
    - key: consulcluster.dev/role
      operator: In
      values:
      - client
      - client-agent
  policyTypes:
  - Ingress
  ingress:
  - ports:
    - port: 8500
      protocol: TCP
    - port: 8501
      protocol: TCP
    - port: 8600
      protocol: TCP
    - port: 8600
      protocol: UDP
  - from:
    - podSelector:
        matchLabels:
          consulcluster.dev/cluster: demo
    ports:
    - port: 8301
      protocol: TCP
    - port: 8301
      protocol: UDP
---
apiVersion: v1
kind: Service
metadata:
  name: demo-client-agent
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
spec:
  type: ClusterIP
  internalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector:
    consulcluster.dev/cluster: demo
    consulcluster.dev/role: client-agent
  ports:
  - name: http
    port: 8500
    targetPort: 8500
    protocol: TCP
  - name: dns
    port: 8600
    targetPort: 8600
    protocol: UDP
  - name: dns-tcp
    port: 8600
    targetPort: 8600
    protocol: TCP
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: demo-bootstrap-permit
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
data:
  AGENT_BOOTSTRAP_PERMIT: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11-0
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-demo-server-0
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
    consulcluster.dev/cluster-uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    consulcluster.dev/role: server
  annotations:
    consulcluster.dev/reserved-by: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
spec:
  accessModes:
  - ReadWriteOnce
  volumeMode: Filesystem
  resources:
    requests:
      storage: 20Gi
  storageClassName: fast
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: demo-server
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
    consulcluster.dev/role: server
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
  annotations:
    consulcluster.dev/dns-baseline: 'false'
spec:
  serviceName: demo-server
  replicas: 1
  selector:
    matchLabels:
      consulcluster.dev/cluster: demo
      consulcluster.dev/role: server
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: consul-operator
        app.kubernetes.io/name: consul
        consulcluster.dev/cluster: demo
        consulcluster.dev/role: server
        team: a
        consulcluster.dev/revision: c83f12218f
      annotations:
        note: b
        consulcluster.dev/defaults: 0.4.0
        consulcluster.dev/dns-baseline: 'false'
    spec:
      serviceAccountName: demo
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: agent
        image: example.org/agent:2
        args:
        - agent
        - -hcl=addresses { dns = "{{ GetAllInterfaces | include \"flags\" \"loopback\" | join \"address\" \" \" }}" }
        - -server
        - -bootstrap
        - -bootstrap-permit=AGENT_BOOTSTRAP_PERMIT=8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11-$(POD_NUMBER)
        - -hcl=leave_on_terminate = true
        - -node=node-server-$(POD_NUMBER)
        - -bind=0.0.0.0
        - -advertise=$(POD_IP)
        - -client=0.0.0.0
        - -data-dir=/consul/data
        - -config-file=/consul/revision/$(POD_NUMBER)-live.json
        - -config-file=/consul/revision/$(POD_NUMBER).json
        - -config-dir=/consul/config
        - -datacenter=east
        - -retry-join=demo-server.prod.svc
        - -retry-interval=5s
        - -log-level=debug
        - -log-file=/consul/data/$$(5)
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
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        envFrom:
        - configMapRef:
            name: demo-bootstrap-permit
            optional: true
        ports:
        - name: http
          containerPort: 8500
          protocol: TCP
        - name: gossip
          containerPort: 8301
          protocol: TCP
        - name: gossip-udp
          containerPort: 8301
          protocol: UDP
        - name: server
          containerPort: 8300
          protocol: TCP
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - name: data
          mountPath: /consul/data
        - name: consul-orders
          mountPath: /consul/config
          readOnly: true
        - name: consul-revision
          mountPath: /consul/revision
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
        readinessProbe:
          httpGet:
            path: /v1/agent/ready
            port: http
            scheme: HTTP
          periodSeconds: 1
          timeoutSeconds: 2
          failureThreshold: 3
          successThreshold: 1
        imagePullPolicy: Never
        resources:
          limits:
            cpu: 1000m
            memory: 512Mi
      volumes:
      - name: config
        configMap:
          name: demo-config
      - name: consul-revision
        configMap:
          name: demo-config-3701383a4c
      - name: consul-orders
        configMap:
          name: demo-config
          items:
          - key: recovery.json
            path: recovery.json
          - key: clone.json
            path: clone.json
          - key: moved
            path: moved
          optional: true
      imagePullSecrets:
      - name: pull
      tolerations:
      - key: dedicated
        operator: Exists
      nodeSelector:
        disk: ssd
        kubernetes.io/os: linux
      priorityClassName: high
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: zone
        whenUnsatisfiable: DoNotSchedule
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  consulcluster.dev/cluster: demo
                  consulcluster.dev/role: server
  updateStrategy:
    type: OnDelete
  podManagementPolicy: Parallel
  revisionHistoryLimit: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
      labels:
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: consul-operator
        app.kubernetes.io/name: consul
        consulcluster.dev/cluster: demo
        consulcluster.dev/cluster-uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    spec:
      accessModes:
      - ReadWriteOnce
      volumeMode: Filesystem
      resources:
        requests:
          storage: 20Gi
      storageClassName: fast
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: demo-server
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
    consulcluster.dev/role: server
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
  annotations:
    consulcluster.dev/resizable-revisions: 3701383a4c c83f12218f
    consulcluster.dev/dns-baseline: 'false'
spec:
  serviceName: demo-server
  replicas: 3
  selector:
    matchLabels:
      consulcluster.dev/cluster: demo
      consulcluster.dev/role: server
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: consul-operator
        app.kubernetes.io/name: consul
        consulcluster.dev/cluster: demo
        consulcluster.dev/role: server
        consulcluster.dev/serves: 'true'
        team: a
        consulcluster.dev/revision: c83f12218f
      annotations:
        note: b
        consulcluster.dev/defaults: 0.4.0
        consulcluster.dev/dns-baseline: 'false'
    spec:
      serviceAccountName: demo
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: agent
        image: example.org/agent:2
        args:
        - agent
        - -hcl=addresses { dns = "{{ GetAllInterfaces | include \"flags\" \"loopback\" | join \"address\" \" \" }}" }
        - -server
        - -node=node-server-$(POD_NUMBER)
        - -bind=0.0.0.0
        - -advertise=$(POD_IP)
        - -client=0.0.0.0
        - -data-dir=/consul/data
        - -config-file=/consul/revision/$(POD_NUMBER)-live.json
        - -config-file=/consul/revision/$(POD_NUMBER).json
        - -config-dir=/consul/config
        - -datacenter=east
        - -retry-join=demo-server.prod.svc
        - -retry-interval=5s
        - -log-level=debug
        - -log-file=/consul/data/$$(5)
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
        - name: AGENT_SHUTDOWN_DELAY
          value: 2s
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        envFrom: []
        ports:
        - name: http
          containerPort: 8500
          protocol: TCP
        - name: gossip
          containerPort: 8301
          protocol: TCP
        - name: gossip-udp
          containerPort: 8301
          protocol: UDP
        - name: server
          containerPort: 8300
          protocol: TCP
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - name: data
          mountPath: /consul/data
        - name: consul-orders
          mountPath: /consul/config
          readOnly: true
        - name: consul-revision
          mountPath: /consul/revision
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
        readinessProbe:
          httpGet:
            path: /v1/agent/ready
            port: http
            scheme: HTTP
          periodSeconds: 1
          timeoutSeconds: 2
          failureThreshold: 3
          successThreshold: 1
        startupProbe:
          httpGet:
            path: /v1/agent/version
            port: http
            scheme: HTTP
          periodSeconds: 1
          timeoutSeconds: 2
          failureThreshold: 600
          successThreshold: 1
        livenessProbe:
          httpGet:
            path: /v1/agent/version
            port: http
            scheme: HTTP
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
          successThreshold: 1
        imagePullPolicy: Never
        resources:
          limits:
            cpu: 1000m
            memory: 512Mi
      volumes:
      - name: config
        configMap:
          name: demo-config
      - name: consul-revision
        configMap:
          name: demo-config-3701383a4c
      - name: consul-orders
        configMap:
          name: demo-config
          items:
          - key: recovery.json
            path: recovery.json
          - key: clone.json
            path: clone.json
          - key: moved
            path: moved
          optional: true
      imagePullSecrets:
      - name: pull
      tolerations:
      - key: dedicated
        operator: Exists
      nodeSelector:
        disk: ssd
        kubernetes.io/os: linux
      priorityClassName: high
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: zone
        whenUnsatisfiable: DoNotSchedule
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  consulcluster.dev/cluster: demo
                  consulcluster.dev/role: server
  updateStrategy:
    type: OnDelete
  podManagementPolicy: Parallel
  revisionHistoryLimit: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
      labels:
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: consul-operator
        app.kubernetes.io/name: consul
        consulcluster.dev/cluster: demo
        consulcluster.dev/cluster-uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    spec:
      accessModes:
      - ReadWriteOnce
      volumeMode: Filesystem
      resources:
        requests:
          storage: 20Gi
      storageClassName: fast
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: demo-client
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
    consulcluster.dev/role: client
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
  annotations:
    consulcluster.dev/dns-baseline: 'false'
spec:
  serviceName: demo-server
  replicas: 2
  selector:
    matchLabels:
      consulcluster.dev/cluster: demo
      consulcluster.dev/role: client
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: consul-operator
        app.kubernetes.io/name: consul
        consulcluster.dev/cluster: demo
        consulcluster.dev/role: client
        team: a
        consulcluster.dev/revision: fad85857c6
      annotations:
        note: b
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: data
        consulcluster.dev/dns-baseline: 'false'
    spec:
      serviceAccountName: demo
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: agent
        image: example.org/agent:2
        args:
        - agent
        - -hcl=addresses { dns = "{{ GetAllInterfaces | include \"flags\" \"loopback\" | join \"address\" \" \" }}" }
        - -node=node-client-$(POD_NUMBER)
        - -bind=0.0.0.0
        - -advertise=$(POD_IP)
        - -client=0.0.0.0
        - -data-dir=/consul/data
        - -config-file=/consul/revision/agent-live.json
        - -config-file=/consul/revision/agent.json
        - -config-dir=/consul/config
        - -datacenter=east
        - -retry-join=demo-server.prod.svc
        - -retry-interval=5s
        - -log-level=debug
        - -log-file=/consul/data/$$(5)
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
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        envFrom: []
        ports:
        - name: http
          containerPort: 8500
          protocol: TCP
        - name: gossip
          containerPort: 8301
          protocol: TCP
        - name: gossip-udp
          containerPort: 8301
          protocol: UDP
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - name: data
          mountPath: /consul/data
        - name: consul-orders
          mountPath: /consul/config
          readOnly: true
        - name: consul-revision
          mountPath: /consul/revision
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
        readinessProbe:
          httpGet:
            path: /v1/agent/ready
            port: http
            scheme: HTTP
          periodSeconds: 1
          timeoutSeconds: 2
          failureThreshold: 3
          successThreshold: 1
        startupProbe:
          httpGet:
            path: /v1/agent/version
            port: http
            scheme: HTTP
          periodSeconds: 1
          timeoutSeconds: 2
          failureThreshold: 600
          successThreshold: 1
        livenessProbe:
          httpGet:
            path: /v1/agent/version
            port: http
            scheme: HTTP
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
          successThreshold: 1
        imagePullPolicy: Never
      volumes:
      - name: config
        configMap:
          name: demo-config
      - name: data
        emptyDir: {}
      - name: consul-revision
        configMap:
          name: demo-config-1577812f89
      - name: consul-orders
        configMap:
          name: demo-config
          items:
          - key: recovery.json
            path: recovery.json
          - key: clone.json
            path: clone.json
          - key: moved
            path: moved
          optional: true
      imagePullSecrets:
      - name: pull
      tolerations:
      - key: dedicated
        operator: Exists
      nodeSelector:
        disk: ssd
        kubernetes.io/os: linux
      priorityClassName: high
  updateStrategy:
    type: OnDelete
  podManagementPolicy: Parallel
  revisionHistoryLimit: 0
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: demo-client-agent
  namespace: prod
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: consul-operator
    app.kubernetes.io/name: consul
    consulcluster.dev/cluster: demo
  ownerReferences:
  - apiVersion: consulcluster.dev/v1alpha1
    kind: ConsulCluster
    name: demo
    uid: 8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11
    controller: true
    blockOwnerDeletion: true
  annotations:
    consulcluster.dev/dns-baseline: 'false'
spec:
  selector:
    matchLabels:
      consulcluster.dev/cluster: demo
      consulcluster.dev/role: client-agent
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: consul-operator
        app.kubernetes.io/name: consul
        consulcluster.dev/cluster: demo
        consulcluster.dev/role: client-agent
        team: a
        consulcluster.dev/revision: 56f15162d9
      annotations:
        note: b
        consulcluster.dev/dns-baseline: 'false'
    spec:
      serviceAccountName: demo
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: agent
        image: example.org/agent:2
        args:
        - agent
        - -hcl=addresses { dns = "{{ GetAllInterfaces | include \"flags\" \"loopback\" | join \"address\" \" \" }}" }
        - -node=node-client-$(HOST_NAME)
        - -bind=0.0.0.0
        - -advertise=$(POD_IP)
        - -client=0.0.0.0
        - -data-dir=/consul/data
        - -config-file=/consul/revision/agent-live.json
        - -config-file=/consul/revision/agent.json
        - -config-dir=/consul/config
        - -datacenter=east
        - -retry-join=demo-server.prod.svc
        - -retry-interval=5s
        - -log-level=debug
        - -log-file=/consul/data/$$(5)
        env:
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: HOST_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        envFrom: []
        ports:
        - name: http
          containerPort: 8500
          protocol: TCP
        - name: gossip
          containerPort: 8301
          protocol: TCP
        - name: gossip-udp
          containerPort: 8301
          protocol: UDP
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - name: data
          mountPath: /consul/data
        - name: consul-orders
          mountPath: /consul/config
          readOnly: true
        - name: consul-revision
          mountPath: /consul/revision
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
        readinessProbe:
          httpGet:
            path: /v1/agent/ready
            port: http
            scheme: HTTP
          periodSeconds: 1
          timeoutSeconds: 2
          failureThreshold: 3
          successThreshold: 1
        startupProbe:
          httpGet:
            path: /v1/agent/version
            port: http
            scheme: HTTP
          periodSeconds: 1
          timeoutSeconds: 2
          failureThreshold: 600
          successThreshold: 1
        livenessProbe:
          httpGet:
            path: /v1/agent/version
            port: http
            scheme: HTTP
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
          successThreshold: 1
        imagePullPolicy: Never
      volumes:
      - name: config
        configMap:
          name: demo-config
      - name: data
        emptyDir: {}
      - name: consul-revision
        configMap:
          name: demo-config-b75cfc2f30
      - name: consul-orders
        configMap:
          name: demo-config
          items:
          - key: recovery.json
            path: recovery.json
          - key: clone.json
            path: clone.json
          - key: moved
            path: moved
          optional: true
      imagePullSecrets:
      - name: pull
      tolerations:
      - key: dedicated
        operator: Exists
      nodeSelector:
        disk: ssd
        kubernetes.io/os: linux
      priorityClassName: high
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1
  revisionHistoryLimit: 1
