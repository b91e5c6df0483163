# Printed by `operator crd`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulauthmethods.consulcluster.dev
spec:
  group: consulcluster.dev
  names:
    kind: ConsulAuthMethod
    plural: consulauthmethods
    shortNames:
    - ccauth
    singular: consulauthmethod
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
        description: Lets pods log in with a ServiceAccount token for the audience `CLUSTER.NAMESPACE.svc`.
        properties:
          spec:
            description: A Consul auth method with its binding rules.
            properties:
              adopt:
                description: Take over an existing `jwt` method, and replace its rules.
                type: boolean
              bindingRules:
                description: A login needs a matching rule, and gets the permissions of all matches.
                items:
                  description: Gives permissions to the ServiceAccounts of one namespace.
                  properties:
                    bindName:
                      description: 'Name of the policy, role or service. Default for a service: the ServiceAccount''s name.'
                      maxLength: 256
                      nullable: true
                      pattern: ^[A-Za-z0-9/_-]+$
                      type: string
                    bindType:
                      description: Kind of permission that the token is bound to.
                      enum:
                      - policy
                      - role
                      - service
                      type: string
                    namespace:
                      description: Namespace of the pods.
                      maxLength: 63
                      pattern: ^[a-z0-9-]+$
                      type: string
                    serviceAccount:
                      description: 'Default: every ServiceAccount of the namespace.'
                      maxLength: 253
                      nullable: true
                      pattern: ^[a-z0-9.-]+$
                      type: string
                  required:
                  - bindType
                  - namespace
                  type: object
                  x-kubernetes-validations:
                  - message: set bindName to the name of the policy or role
                    rule: has(self.bindName) || self.bindType == 'service'
                maxItems: 256
                type: array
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
                description: Whether the method and its tokens are deleted with this resource.
                enum:
                - Delete
                - Retain
                type: string
              maxTokenTTL:
                default: 1h
                description: Lifetime of the ACL tokens.
                maxLength: 32
                type: string
                x-kubernetes-validations:
                - message: use a duration of at least 1m
                  rule: self.matches('^([0-9]{1,6}[hms])+$') && duration(self) >= duration('1m')
              name:
                description: 'Name in Consul. Default: the name of this resource.'
                maxLength: 128
                nullable: true
                pattern: ^[A-Za-z0-9_-]+$
                type: string
            required:
            - bindingRules
            - cluster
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
        title: ConsulAuthMethod
        type: object
        x-kubernetes-validations:
        - message: set spec.name if metadata.name has dots or over 128 characters
          rule: has(self.spec.name) || self.metadata.name.matches('^[^.]{1,128}$')
    served: true
    storage: true
    subresources:
      status: {}
