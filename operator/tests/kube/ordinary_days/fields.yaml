# Valid values for the fields of each resource, by their path below `spec`. An edit replaces a field with one of its values.
#
#   values:   A field within a value counts as covered, too.
#   needs:    What the spec must also contain while the field is set.
#   opaque:   Fields of Kubernetes or of the agent, which the operator passes on. Their inner fields need no values.
#   excluded: Fields that are no ordinary edit, with the reason.
#
# `missing` and the names that begin with `own-` are objects of the same chart. See chart.rs.

ConsulCluster:
  values:
    acl:
      - {enabled: true}
      - {enabled: false}
      - {tokenSecretRef: {name: own-token, key: token}}
    affinity:
      - &affinity
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: In, values: [consul]}]}]
      - {podAntiAffinity: {}}
    catalogSync:
      - {toConsul: {}}
      - adoptExisting: true
        deletionPolicy: Retain
        toConsul:
          clusterIPServices: false
          excludeNamespaces: [test]
          failAfterSeconds: 120
          ingress: Host
          loadBalancerEndpoints: true
          namespaceSuffix: false
          namespaces: [prod]
          nodeName: sync
          nodePortAddress: InternalOnly
          prefix: k8s-
          selector:
            matchExpressions: [{key: tier, operator: In, values: [web]}]
            matchLabels: {team: a}
          syncByDefault: false
          tag: kube
        toKubernetes: {namespace: prod, port: 80, prefix: consul-, serviceType: ClusterIP, services: [db], tag: public}
    clientDaemonSet: [true, false]
    clientPods.affinity: [*affinity]
    clientPods.config: [{log_level: WARN}, {enable_debug: true}]
    clientPods.hostPath: [/var/lib/consul]
    clientPods.maxUnavailable: [2, "25%"]
    clientPods.hostPorts: [true]
    clientPods.nodeSelector: [{apps: "true"}]
    clientPods.priorityClassName: [missing]
    clientPods.resources: [&small {requests: {cpu: 50m, memory: 64Mi}}]
    clientPods.storage: [{size: 2Gi, storageClassName: fast}]
    clientPods.tolerations: [[{operator: Exists}]]
    clientPods.topologySpreadConstraints:
      - &spread [{maxSkew: 1, topologyKey: rack, whenUnsatisfiable: ScheduleAnyway}]
    clients: [0, 1, 2]
    commonMetadata.annotations: [{example.com/owner: platform}]
    commonMetadata.labels: [{team: a}, {team: b, cost: low}]
    config: [{log_level: DEBUG}, {enable_debug: true}, {log_level: WARN, enable_debug: false}]
    containerSecurityContext: [{runAsUser: 1000}]
    deletionProtection: [true]
    disruptionBudget: [true, false]
    dns:
      - {enabled: false}
      - {clusterIP: 10.96.0.53, labels: {tier: dns}}
      - &balancer
        type: LoadBalancer
        annotations: {example.com/internal: "true"}
        externalTrafficPolicy: Local
        loadBalancerClass: example.com/internal
        loadBalancerSourceRanges: [10.0.0.0/8]
    dnsConfig: [{options: [{name: ndots, value: "2"}]}]
    dnsPolicy: [ClusterFirst, None]
    env:
      - [{name: TZ, value: UTC}]
      - [{name: LICENSE, valueFrom: {secretKeyRef: {name: missing, key: license}}}]
    expandExtraArgs: [true]
    externalAccess:
      - *balancer
      - {type: LoadBalancer, agents: false, certificateNames: [consul.example.com]}
      - {type: HostPort, clientGossipPort: 8304}
    extraArgs: [[-log-json]]
    federation.primaryDatacenter: [dc1]
    gossip:
      - {enabled: true}
      - {rotateDays: 30}
      - {secretRef: {name: own-gossip, key: key}}
    hibernate: [true]
    image: ["agent:2", "agent:3"]
    imagePullPolicy: [Always, IfNotPresent]
    imagePullSecrets: [[{name: registry}]]
    initContainers: [[{name: prepare, image: "prepare:1"}]]
    jobs.annotations: [{example.com/inject: "false"}]
    jobs.env: [[{name: HTTPS_PROXY, value: "http://proxy:3128"}]]
    jobs.labels: [{tier: batch}]
    jobs.resources: [*small]
    mesh.enabled: [true, false]
    networkPolicy: [true, false]
    nodeSelector: [{pool: consul}]
    openshift: [true]
    paused: [true]
    podMetadata.annotations: [{example.com/scrape: "true"}]
    podMetadata.labels: [{tier: data}]
    podSecurityContext: [{fsGroup: 2000}]
    priorityClassName: [missing]
    recovery.replaceLostServerAfterSeconds: [45]
    resources:
      - {requests: {cpu: 500m, memory: 512Mi}}
      - {requests: {cpu: "1", memory: 1Gi}, limits: {memory: 1Gi}}
      - {}
    serverPods.config: [{log_level: ERROR}, {enable_debug: true}]
    serverPods.nodeSelector: [{servers: "true"}]
    serverPods.priorityClassName: [missing]
    serverPods.tolerations: [[{key: servers, operator: Exists}]]
    servers: [1, 3, 5]
    service: [*balancer, {type: NodePort, labels: {tier: api}}]
    serviceAccountName: [missing]
    sidecars: [[{name: shipper, image: "shipper:1"}], [{name: shipper, image: "shipper:2"}]]
    stateQuota: [512Mi, auto, warn]
    storage.retain.whenDeleted: [Delete]
    storage.retain.whenScaled: [Delete]
    storage.size: [20Gi]
    tls:
      - {mode: Generated}
      - {mode: Disabled}
      - mode: Secret
        secretRef: {name: own-server-tls, key: ca.crt}
        clientSecretRef: {name: own-client-tls, key: ca.crt}
    tls.caBundle: [{propagationSeconds: 60}]
    tls.certificateDays: [90]
    tls.certificateNames: [[consul.example.com]]
    tls.clusterDomain: [cluster.example]
    tls.httpsOnly: [false]
    tolerations: [[{key: dedicated, operator: Exists}]]
    topologySpreadConstraints: [*spread]
    updatePolicy.checkImage: [false]
    updatePolicy.maxLag: [100]
    updatePolicy.minReadySeconds: [0, 30]
    updatePolicy.pauseBefore: [Rotating, Updating, Scaling]
    # A shorter deadline could rightly pass during the outages of a day.
    updatePolicy.progressDeadlineSeconds: [900]
    updatePolicy.snapshotBeforeChange: [true, false]
    volumeMounts: [[{name: scratch, mountPath: /scratch}]]
    volumes: [&volumes [{name: scratch, emptyDir: {}}]]
  needs:
    clientPods.hostPath: {clientDaemonSet: true}
    clientPods.maxUnavailable: {clientDaemonSet: true}
    clientPods.hostPorts: {clientDaemonSet: true}
    dnsPolicy:
      dnsConfig: {nameservers: [10.96.0.10], searches: [prod.svc.cluster.local, svc.cluster.local, cluster.local]}
    federation.primaryDatacenter: {externalAccess: {type: LoadBalancer, agents: false}}
    volumeMounts: {volumes: *volumes}
  opaque:
    - affinity
    - clientPods.affinity
    - clientPods.config
    - clientPods.resources
    - clientPods.tolerations
    - clientPods.topologySpreadConstraints
    - config
    - containerSecurityContext
    - dnsConfig
    - env
    - initContainers
    - jobs.env
    - jobs.resources
    - podSecurityContext
    - resources
    - serverPods.config
    - serverPods.tolerations
    - sidecars
    - tolerations
    - topologySpreadConstraints
    - volumeMounts
    - volumes
  excluded:
    bootstrap: Immutable
    datacenter: Immutable
    domain: Immutable
    ephemeral: Immutable
    federation.secretName: SecondDatacenter
    nodePrefix: Immutable
    recovery.moveAside: Recovery
    recovery.moveAsideSecondBootstrap: Recovery
    recovery.survivor: Recovery
    recovery.token: Recovery
    restoreFrom: Immutable
    storage.storageClassName: Immutable

ConsulConfigEntry:
  values:
    adopt: [true]
    deletionPolicy: [Retain]
    entry: [{Protocol: http2}, {Protocol: http, MaxInboundConnections: 100}]
    manualChanges: [Report]
  excluded: {cluster: Immutable, kind: Immutable, name: Immutable}

ConsulACLPolicy:
  values:
    adopt: [true]
    datacenters: [[dc1]]
    deletionPolicy: [Retain]
    description: [Reads keys]
    manualChanges: [Report]
    rules: ['key_prefix "app/" { policy = "write" }']
  excluded: {cluster: Immutable, name: Immutable}

ConsulACLRole:
  values:
    adopt: [true]
    deletionPolicy: [Retain]
    description: [The team]
    manualChanges: [Report]
    nodeIdentities: [&nodes [{nodeName: vm-1, datacenter: dc1}]]
    policies: [[kv, services]]
    serviceIdentities: [&services [{serviceName: web, datacenters: [dc1]}]]
  excluded: {cluster: Immutable, name: Immutable}

ConsulACLToken:
  values:
    deletionPolicy: [Retain]
    description: [The application]
    manualChanges: [Report]
    nodeIdentities: [*nodes]
    policies: [[services]]
    roles: [[]]
    serviceIdentities: [*services]
  excluded: {cluster: Immutable, expirationTTL: Immutable, secretName: Immutable}

ConsulAuthMethod:
  values:
    adopt: [true]
    bindingRules: [[{namespace: shop, serviceAccount: web, bindType: policy, bindName: services}]]
    deletionPolicy: [Retain]
    maxTokenTTL: [8h]
  excluded: {cluster: Immutable, name: Immutable}
