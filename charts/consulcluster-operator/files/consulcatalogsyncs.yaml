# Printed by `operator crd`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulcatalogsyncs.consulcluster.dev
spec:
  group: consulcluster.dev
  names:
    kind: ConsulCatalogSync
    plural: consulcatalogsyncs
    shortNames:
    - ccsync
    singular: consulcatalogsync
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      type: string
    - description: Instances in the catalog
      jsonPath: .status.instances
      name: Instances
      type: integer
    - description: Services created in Kubernetes
      jsonPath: .status.services
      name: Services
      type: integer
    - jsonPath: .status.failed
      name: Failed
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A sync between the Services of Kubernetes and the catalog of a Consul cluster, which may run elsewhere. The operator creates one for spec.catalogSync of a ConsulCluster.
        properties:
          spec:
            description: Sync between the Services of Kubernetes and the catalog of one Consul cluster.
            properties:
              adoptExisting:
                description: |-
                  Take over the node and the Services created by the consul-k8s catalog sync. Stop the consul-k8s sync
                  first. Default: false.
                type: boolean
              cluster:
                description: Name of a ConsulCluster in this namespace. Cannot change.
                maxLength: 40
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                type: string
              deletionPolicy:
                default: Delete
                description: 'What happens to instances and Services when this resource is deleted. Default: `Delete`.'
                enum:
                - Delete
                - Retain
                type: string
              external:
                description: |-
                  A Consul cluster that runs elsewhere. This resource's namespace must be in the operator's
                  `--catalog-sync-trusted-namespaces`.
                nullable: true
                properties:
                  address:
                    description: |-
                      URL of an agent or load balancer, for example `https://consul.example.com:8501`. The operator's pod
                      must reach it.
                    maxLength: 512
                    minLength: 8
                    type: string
                  caSecret:
                    description: |-
                      Secret in this namespace with the CA certificates under `ca.crt`. Default: the CAs in the
                      operator's image.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                  domain:
                    description: 'DNS domain of the cluster, for ExternalName Services. Default: `consul`.'
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?\.?$
                    type: string
                  tlsServerName:
                    description: |-
                      Name in the agent's certificate, for example `server.dc1.consul`. Default: the host in the
                      address.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  tokenSecret:
                    description: 'Secret in this namespace with an ACL token under `token`. Default: no token.'
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - address
                type: object
                x-kubernetes-validations:
                - message: address must be the http or https URL of an agent, without a path or credentials, such as https://consul.example.com:8501
                  rule: self.address.matches('^https?://[^/?#@ ]+/?$')
                - message: caSecret and tlsServerName need an address that begins with https://
                  rule: self.address.startsWith('https:') || !(has(self.caSecret) || has(self.tlsServerName))
              toConsul:
                description: 'Register Services of Kubernetes in the catalog. Default: off.'
                nullable: true
                properties:
                  clusterIPServices:
                    default: true
                    description: 'Register Services of type ClusterIP, with the addresses of their pods. Default: true.'
                    type: boolean
                  excludeNamespaces:
                    default:
                    - kube-system
                    - kube-public
                    description: |-
                      Namespaces to skip when `namespaces` is `["*"]`. At most 256. Default: `kube-system` and
                      `kube-public`.
                    items:
                      maxLength: 63
                      minLength: 1
                      type: string
                    maxItems: 256
                    type: array
                    x-kubernetes-validations:
                    - message: 'excludeNamespaces must be exact names of namespaces: patterns are not supported'
                      rule: self.all(n, n.matches('^[a-z0-9-]+$'))
                  failAfterSeconds:
                    description: |-
                      Mark all instances critical when the sync has been down for this long: 20 to 86400 seconds. Allow
                      time for an operator restart, for example 120. Default: instances keep their last status.
                    format: int32
                    maximum: 86400.0
                    minimum: 20.0
                    nullable: true
                    type: integer
                  ingress:
                    default: Disabled
                    description: |-
                      If an Ingress routes `/` to a Service, register the Ingress instead of the Service's pods. Default:
                      `Disabled`.
                    enum:
                    - Disabled
                    - Host
                    - LoadBalancer
                    type: string
                  loadBalancerEndpoints:
                    description: 'Register the pods of a LoadBalancer Service instead of its load balancer. Default: false.'
                    type: boolean
                  namespaceSuffix:
                    default: true
                    description: 'Append `-NAMESPACE` to each name in the catalog. Default: true.'
                    type: boolean
                  namespaces:
                    description: |-
                      Namespaces whose Services are registered, or `["*"]` for all. At most 256. Default: the namespace of
                      this resource. To sync other namespaces, list this resource's namespace in the operator's
                      `--catalog-sync-trusted-namespaces`.
                    items:
                      maxLength: 63
                      minLength: 1
                      type: string
                    maxItems: 256
                    type: array
                    x-kubernetes-validations:
                    - message: 'namespaces must be exact names of namespaces, or "*": patterns are not supported'
                      rule: self.all(n, n.matches('^([*]|[a-z0-9-]+)$'))
                  nodeName:
                    default: k8s-sync
                    description: |-
                      Catalog node on which the instances are registered. Each sync needs its own node. Default:
                      `k8s-sync`. If the name changes, the sync removes all instances and then registers them on the new
                      node.
                    maxLength: 63
                    type: string
                    x-kubernetes-validations:
                    - message: nodeName must have 1 to 63 letters, digits or '-', because it is part of DNS names
                      rule: self.matches('^[a-zA-Z0-9-]+$')
                  nodePortAddress:
                    default: ExternalFirst
                    description: 'Which Kubernetes node address is registered for NodePort Services. Default: `ExternalFirst`.'
                    enum:
                    - ExternalFirst
                    - ExternalOnly
                    - InternalOnly
                    type: string
                  prefix:
                    description: 'Prefix of each name in the catalog, at most 63 characters. Default: none.'
                    maxLength: 63
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: prefix may only have letters, digits, '-' and '_', because it is part of DNS names
                      rule: self.matches('^[a-zA-Z0-9_-]*$')
                  selector:
                    description: 'Labels that a Service must have. Default: any.'
                    nullable: true
                    properties:
                      matchExpressions:
                        description: Requirements for labels. At most 32.
                        items:
                          description: A requirement for one label.
                          properties:
                            key:
                              description: Key of the label.
                              maxLength: 317
                              minLength: 1
                              type: string
                            operator:
                              description: How the label relates to `values`.
                              enum:
                              - In
                              - NotIn
                              - Exists
                              - DoesNotExist
                              type: string
                            values:
                              description: Values for `In` and `NotIn`. At most 64.
                              items:
                                maxLength: 63
                                type: string
                              maxItems: 64
                              type: array
                          required:
                          - key
                          - operator
                          type: object
                          x-kubernetes-validations:
                          - message: set values for the operators In and NotIn, and leave them out for Exists and DoesNotExist
                            rule: (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) > 0)
                        maxItems: 32
                        type: array
                      matchLabels:
                        additionalProperties:
                          type: string
                        description: Labels with their values.
                        type: object
                    type: object
                  syncByDefault:
                    default: true
                    description: 'Also register Services that lack the annotation `consul.hashicorp.com/service-sync`. Default: true.'
                    type: boolean
                  tag:
                    default: k8s
                    description: 'First tag of each instance. `toKubernetes` leaves out services with this tag. Default: `k8s`.'
                    maxLength: 255
                    minLength: 1
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'namespaces cannot combine "*" with names: to leave namespaces out, use excludeNamespaces'
                  rule: '!has(self.namespaces) || size(self.namespaces) < 2 || !(''*'' in self.namespaces)'
              toKubernetes:
                description: 'Create a Service for each service of the catalog. Default: off.'
                nullable: true
                properties:
                  namespace:
                    description: |-
                      Namespace that gets the Services. Default: this resource's namespace. To use another namespace,
                      list this resource's namespace in the operator's `--catalog-sync-trusted-namespaces`.
                    maxLength: 63
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: namespace must be the name of one namespace
                      rule: self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
                  port:
                    description: |-
                      Port of all ClusterIP Services, for instances whose ports differ or change. Default: the port
                      of the instances.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  prefix:
                    description: 'Prefix of each Service name, at most 40 characters. Default: none.'
                    maxLength: 40
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: prefix must start with a lower-case letter and contain only lower-case letters, digits and '-', because it is part of Service names
                      rule: self.matches('^([a-z][-a-z0-9]*)?$')
                  serviceType:
                    default: ExternalName
                    description: |-
                      Type of the Services. Default: `ExternalName`. To use `ClusterIP`, list this resource's namespace
                      in the operator's `--catalog-sync-trusted-namespaces`.
                    enum:
                    - ExternalName
                    - ClusterIP
                    type: string
                  services:
                    description: 'Sync only services with these names. At most 1024. Default: all.'
                    items:
                      maxLength: 255
                      minLength: 1
                      type: string
                    maxItems: 1024
                    type: array
                  tag:
                    description: 'Sync only services that have an instance with this tag. Default: all.'
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'port needs serviceType: ClusterIP, because an ExternalName Service has no ports'
                  rule: '!has(self.port) || self.serviceType == ''ClusterIP'''
            type: object
            x-kubernetes-validations:
            - message: set toConsul, toKubernetes or both; {} turns a direction on with its defaults
              rule: has(self.toConsul) || has(self.toKubernetes)
            - message: set either cluster, for a ConsulCluster in this namespace, or external, for a cluster that runs elsewhere
              rule: has(self.cluster) != has(self.external)
            - message: 'cluster cannot change, because the synced instances would stay in the old cluster: create another resource'
              rule: has(self.cluster) == has(oldSelf.cluster) && (!has(self.cluster) || self.cluster == oldSelf.cluster)
          status:
            default:
              failed: 0
              instances: 0
              services: 0
              observedGeneration: -1
            description: Observed state of a catalog sync.
            nullable: true
            properties:
              behindSince:
                description: Time when the sync fell behind. Set only while the sync is more than a few seconds behind.
                format: date-time
                nullable: true
                type: string
              conditions:
                description: |-
                  `Ready`: the sync works and is up to date. `Synced`: the sync is ready and no service has failed.
                  `Reconciling`: the sync is waiting. `Stalled`: an administrator must act.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              failed:
                default: 0
                description: Number of services that could not be fully synced, in either direction.
                format: int64
                type: integer
              failures:
                description: The first ten failed services, with the reasons.
                items:
                  type: string
                type: array
              instances:
                default: 0
                description: Number of instances that the sync manages in the catalog.
                format: int64
                type: integer
              nodeName:
                description: Catalog node on which this sync registers instances.
                nullable: true
                type: string
              observedGeneration:
                description: Generation of the spec that this status is based on.
                format: int64
                nullable: true
                type: integer
              owner:
                description: |-
                  Owner recorded in the catalog node's metadata. It combines the UID of `kube-system` with this
                  resource's namespace and name.
                nullable: true
                type: string
              serviceNamespace:
                description: Namespace in which this sync creates Services.
                nullable: true
                type: string
              services:
                default: 0
                description: Number of Services that the sync manages in Kubernetes.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: ConsulCatalogSync
        type: object
    served: true
    storage: true
    subresources:
      status: {}
