# Printed by `operator crd`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulacltokens.consulcluster.dev
spec:
  group: consulcluster.dev
  names:
    kind: ConsulACLToken
    plural: consulacltokens
    shortNames:
    - cctoken
    singular: consulacltoken
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.consulID
      name: Accessor
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Synced")].message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An ACL token in a ConsulCluster. Its secret ID is in a Secret, which is deleted with this resource.
        properties:
          spec:
            description: A Consul ACL token.
            properties:
              cluster:
                description: Name of the ConsulCluster, in the same namespace. Cannot change.
                maxLength: 40
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'cluster cannot change: create a new resource'
                  rule: self == oldSelf
              deletionPolicy:
                default: Delete
                description: |-
                  What happens to the token when this resource is deleted: `Delete` or `Retain`. Default:
                  `Delete`. The Secret is deleted in both cases.
                enum:
                - Delete
                - Retain
                type: string
              description:
                description: Description of the token. The operator appends the namespace and name of this resource.
                maxLength: 1024
                nullable: true
                type: string
              expirationTTL:
                description: |-
                  How long a token is valid, for example `24h`; at least `1m`. When a third of this time is
                  left, the Secret gets a new token, and the old one stays valid until it expires. Default:
                  tokens do not expire. Cannot change.
                maxLength: 32
                minLength: 2
                nullable: true
                pattern: ^([0-9]+[hms])+$
                type: string
              manualChanges:
                default: Revert
                description: |-
                  How changes made directly in Consul are handled: `Revert` or `Report`. Default: `Revert`. A
                  deleted token is recreated in both cases.
                enum:
                - Revert
                - Report
                type: string
              nodeIdentities:
                description: Node identities. At most 64.
                items:
                  description: 'The permissions of an agent: to register its node, and to find services.'
                  properties:
                    datacenter:
                      description: Datacenter of the node.
                      maxLength: 63
                      minLength: 1
                      type: string
                    nodeName:
                      description: Name of the node.
                      maxLength: 256
                      minLength: 1
                      type: string
                  required:
                  - datacenter
                  - nodeName
                  type: object
                maxItems: 64
                type: array
              policies:
                description: Names of policies in Consul. At most 64.
                items:
                  maxLength: 128
                  minLength: 1
                  type: string
                maxItems: 64
                type: array
              roles:
                description: Names of roles in Consul. At most 64.
                items:
                  maxLength: 256
                  minLength: 1
                  type: string
                maxItems: 64
                type: array
              secretName:
                description: |-
                  Name of the Secret that the operator creates, with the secret ID under `token` and the
                  accessor ID under `accessor`. Default: the name of this resource. Cannot change.
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                type: string
              serviceIdentities:
                description: Service identities. At most 64.
                items:
                  description: 'The permissions of a service: to register it and its sidecar, and to find other services.'
                  properties:
                    datacenters:
                      description: 'Datacenters in which the identity is valid. At most 64. Default: all.'
                      items:
                        maxLength: 63
                        minLength: 1
                        type: string
                      maxItems: 64
                      type: array
                    serviceName:
                      description: Name of the service.
                      maxLength: 256
                      minLength: 1
                      type: string
                  required:
                  - serviceName
                  type: object
                maxItems: 64
                type: array
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: 'secretName cannot change: create a new resource'
              rule: has(self.secretName) == has(oldSelf.secretName) && (!has(self.secretName) || self.secretName == oldSelf.secretName)
            - message: expirationTTL must be at least 1m
              rule: '!has(self.expirationTTL) || duration(self.expirationTTL) >= duration(''1m'')'
            - message: 'expirationTTL cannot change: create a new resource'
              rule: has(self.expirationTTL) == has(oldSelf.expirationTTL) && (!has(self.expirationTTL) || self.expirationTTL == oldSelf.expirationTTL)
          status:
            default:
              observedGeneration: -1
            description: Observed state of an object in Consul.
            nullable: true
            properties:
              appliedGeneration:
                description: |-
                  The last `metadata.generation` that the operator applied to Consul, or 0 during the first write. Absent if
                  this resource does not manage the object in Consul.
                format: int64
                nullable: true
                type: integer
              conditions:
                description: Conditions `Synced`, `Ready`, `Reconciling` and `Stalled`.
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
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              consulID:
                description: ID of the object in Consul; for a token its accessor ID. Config entries have none.
                maxLength: 64
                nullable: true
                type: string
              lastSyncTime:
                description: Time when the operator last changed the object in Consul.
                format: date-time
                nullable: true
                type: string
              modifyIndex:
                description: '`ModifyIndex` of the object when it was last compared with the spec.'
                format: int64
                nullable: true
                type: integer
              name:
                description: Name of the object in Consul. Tokens have none.
                maxLength: 256
                nullable: true
                type: string
              observedGeneration:
                description: Generation of the spec that this status is based on.
                format: int64
                nullable: true
                type: integer
              previousID:
                description: Accessor ID of the previous token, which is valid until it expires.
                maxLength: 64
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: ConsulACLToken
        type: object
    served: true
    storage: true
    subresources:
      status: {}
