# Printed by `operator crd`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulaclpolicies.consulcluster.dev
spec:
  group: consulcluster.dev
  names:
    kind: ConsulACLPolicy
    plural: consulaclpolicies
    shortNames:
    - ccpolicy
    singular: consulaclpolicy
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
    - jsonPath: .status.name
      name: Consul-Name
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Synced")].message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An ACL policy in a ConsulCluster.
        properties:
          spec:
            description: A Consul ACL policy.
            properties:
              adopt:
                description: 'Take over a policy that already exists in Consul. Default: false.'
                type: boolean
              cluster:
                description: Name of the ConsulCluster, in the same namespace. Cannot change.
                maxLength: 40
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'cluster cannot change: create a new resource'
                  rule: self == oldSelf
              datacenters:
                description: 'Datacenters in which the policy is valid. At most 64. Default: all.'
                items:
                  maxLength: 63
                  minLength: 1
                  type: string
                maxItems: 64
                type: array
              deletionPolicy:
                default: Delete
                description: |-
                  What happens to the policy when this resource is deleted: `Delete` or `Retain`. Default:
                  `Delete`.
                enum:
                - Delete
                - Retain
                type: string
              description:
                description: Description of the policy. The operator appends the namespace and name of this resource.
                maxLength: 1024
                nullable: true
                type: string
              manualChanges:
                default: Revert
                description: 'How changes made directly in Consul are handled: `Revert` or `Report`. Default: `Revert`.'
                enum:
                - Revert
                - Report
                type: string
              name:
                description: 'Name of the policy. Default: the name of this resource. Cannot change.'
                maxLength: 128
                minLength: 1
                nullable: true
                pattern: ^[A-Za-z0-9/_-]+$
                type: string
              rules:
                description: The rules, in HCL or JSON.
                maxLength: 131072
                type: string
            required:
            - cluster
            - rules
            type: object
            x-kubernetes-validations:
            - message: 'name cannot change: create a new resource'
              rule: has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)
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
        title: ConsulACLPolicy
        type: object
    served: true
    storage: true
    subresources:
      status: {}
