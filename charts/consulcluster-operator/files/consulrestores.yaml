# Printed by `operator crd`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulrestores.consulcluster.dev
spec:
  group: consulcluster.dev
  names:
    kind: ConsulRestore
    plural: consulrestores
    shortNames:
    - ccrestore
    singular: consulrestore
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.file
      name: File
      type: string
    - jsonPath: .status.snapshotTime
      name: Taken
      type: date
    - jsonPath: .status.index
      name: Index
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'Replaces the whole state of a running ConsulCluster with a snapshot: all current keys, services and sessions are lost. Changes the cluster at most once.'
        properties:
          spec:
            description: Replaces the state of a running cluster with a snapshot, once.
            properties:
              cluster:
                description: Name of the ConsulCluster, in the same namespace. All its current state is replaced.
                maxLength: 40
                minLength: 1
                type: string
              resources:
                description: CPU and memory of the pod that restores the snapshot.
                nullable: true
                properties:
                  claims:
                    description: |-
                      Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                      This is an alpha field and requires enabling the DynamicResourceAllocation feature gate.

                      This field is immutable. It can only be set for containers.
                    items:
                      description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                      properties:
                        name:
                          description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used. It makes that resource available inside a container.
                          type: string
                        request:
                          description: Request is the name chosen for a request in the referenced claim. If empty, everything from the claim is made available, otherwise only the result of this request.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  limits:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                  requests:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                type: object
              source:
                description: The snapshot to restore. It can be corrected while the phase is `Pending`.
                properties:
                  destination:
                    description: |-
                      Storage that contains the snapshot. Omit it only for `operator local`, where `file` is a local
                      path.
                    nullable: true
                    properties:
                      pvc:
                        description: A PersistentVolumeClaim in the same namespace.
                        nullable: true
                        properties:
                          claimName:
                            description: |-
                              Name of the PersistentVolumeClaim. The volume must be writable by the pod's `fsGroup`. That group is
                              65532, unless the cluster sets `openshift: true`.
                            maxLength: 253
                            minLength: 1
                            type: string
                          path:
                            description: |-
                              Directory on the volume. It is created if it does not exist. Default: the root of the
                              volume.
                            maxLength: 256
                            pattern: ^([A-Za-z0-9_.-]+(/[A-Za-z0-9_.-]+)*)?$
                            type: string
                            x-kubernetes-validations:
                            - message: pvc.path must not contain '..'
                              rule: '!self.split(''/'').exists(part, part == ''..'')'
                        required:
                        - claimName
                        type: object
                      s3:
                        description: An S3-compatible bucket.
                        nullable: true
                        properties:
                          bucket:
                            description: Name of the bucket. It must exist.
                            maxLength: 63
                            minLength: 3
                            pattern: ^[A-Za-z0-9][A-Za-z0-9._-]*$
                            type: string
                          caSecretRef:
                            description: |-
                              Secret with the CA certificates that verify the S3 server, under `ca.crt`. Default: the CA
                              certificates in the agent image.
                            nullable: true
                            properties:
                              key:
                                description: |-
                                  Key in the Secret. Default: `key` for a gossip key, `token` for a token, `ca.crt` for CA
                                  certificates.
                                maxLength: 253
                                nullable: true
                                type: string
                              name:
                                description: Name of the Secret.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          credentialsSecret:
                            description: |-
                              Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and, optionally, AWS_SESSION_TOKEN.
                              Only the pod that accesses the bucket reads it, not the operator. Omit it on EKS if the
                              ServiceAccount of the pod has an IAM role.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          endpoint:
                            description: |-
                              URL of the S3 server, for example `https://minio.storage.svc:9000`. Default: the AWS
                              endpoint of the region.
                            maxLength: 512
                            nullable: true
                            pattern: ^https?://[^\s/]+(/[^\s]*)?$
                            type: string
                          kmsKeyID:
                            description: 'ID, alias or ARN of the KMS key. Default: `aws/s3`.'
                            maxLength: 2048
                            nullable: true
                            pattern: ^[!-~]+$
                            type: string
                          pathStyle:
                            description: |-
                              Put the bucket name in the URL path instead of the host name. Default: true if `endpoint` is
                              set or the bucket name has a dot, otherwise false.
                            nullable: true
                            type: boolean
                          prefix:
                            description: 'Key prefix of the snapshots, without the final `/`. Default: none.'
                            maxLength: 512
                            pattern: ^([A-Za-z0-9_.-]+(/[A-Za-z0-9_.-]+)*)?$
                            type: string
                          region:
                            description: |-
                              Region of the bucket. Default: the region that EKS sets in the pod (`AWS_REGION`), otherwise
                              `us-east-1`.
                            maxLength: 64
                            minLength: 1
                            nullable: true
                            pattern: ^[A-Za-z0-9-]+$
                            type: string
                          serverSideEncryption:
                            description: 'Encryption of new snapshots. Default: the bucket''s setting.'
                            enum:
                            - AES256
                            - aws:kms
                            nullable: true
                            type: string
                          serviceAccountName:
                            description: |-
                              ServiceAccount of the pod that accesses the bucket, in the same namespace. On EKS, it gives
                              the pod an IAM role, through IRSA or EKS Pod Identity. The pod has no token for the
                              Kubernetes API. Default: the ServiceAccount of the cluster's pods.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                        required:
                        - bucket
                        type: object
                        x-kubernetes-validations:
                        - message: 'kmsKeyID needs serverSideEncryption: aws:kms'
                          rule: '!has(self.kmsKeyID) || (has(self.serverSideEncryption) && self.serverSideEncryption == ''aws:kms'')'
                    type: object
                    x-kubernetes-validations:
                    - message: a destination must be either pvc or s3
                      rule: has(self.pvc) != has(self.s3)
                  file:
                    description: |-
                      File name, or last part of the S3 key. Default: the newest snapshot in `destination`, which must
                      hold the snapshots of only one cluster.
                    maxLength: 1024
                    minLength: 1
                    nullable: true
                    type: string
                  privateKeySecret:
                    description: |-
                      Secret with the private key of an encrypted snapshot, under `private-key`. Only the pod that
                      restores the snapshot reads it, not the operator.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  snapshot:
                    description: Name of a ConsulSnapshot in the same namespace. The restore waits until it is complete.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: set either a snapshot, or a destination with an optional file
                  rule: 'has(self.snapshot) ? !has(self.destination) && !has(self.file) : has(self.destination) || has(self.file)'
              timeLimitSeconds:
                default: 3600
                description: |-
                  Time limit in seconds of an attempt: 60 to 86400. Default: 3600. Attempts that changed nothing are
                  repeated for this long, or without a limit while the cluster waits for `restoreFrom`.
                format: int64
                maximum: 86400.0
                minimum: 60.0
                type: integer
            required:
            - cluster
            - source
            type: object
            x-kubernetes-validations:
            - message: 'the cluster of a ConsulRestore cannot be changed: create a new one'
              rule: self.cluster == oldSelf.cluster
          status:
            default:
              phase: Pending
              observedGeneration: -1
            description: Progress and result of a restore.
            nullable: true
            properties:
              completionTime:
                description: Time when the restore completed or failed.
                format: date-time
                nullable: true
                type: string
              conditions:
                description: Conditions `Ready`, `Reconciling` and `Stalled`.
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
              file:
                description: File name of the snapshot, or last part of the S3 key.
                maxLength: 1024
                nullable: true
                type: string
              index:
                description: Raft index of the snapshot.
                format: int64
                nullable: true
                type: integer
              jobUID:
                description: |-
                  UID of the only Job that may run the restore. Written before the Job may start, and removed only
                  if the Job reports that it changed nothing.
                maxLength: 64
                nullable: true
                type: string
              location:
                description: Full location of the snapshot.
                maxLength: 2048
                nullable: true
                type: string
              message:
                description: Progress, result or error.
                maxLength: 32768
                nullable: true
                type: string
              observedGeneration:
                description: Generation of the spec that this status is based on.
                format: int64
                nullable: true
                type: integer
              phase:
                default: Pending
                description: Current phase.
                enum:
                - Pending
                - Running
                - Completed
                - Failed
                type: string
              retry:
                description: The attempts that failed without changing the cluster.
                nullable: true
                properties:
                  error:
                    description: Error of the last attempt.
                    maxLength: 32768
                    type: string
                  failures:
                    description: Number of attempts.
                    format: int32
                    type: integer
                  generation:
                    description: Generation of the spec that the attempts were made for.
                    format: int64
                    type: integer
                  jobUID:
                    description: UID of the last Job that reported that it changed nothing.
                    maxLength: 64
                    nullable: true
                    type: string
                  nextTime:
                    description: Earliest time of the next attempt.
                    format: date-time
                    type: string
                  since:
                    description: Time when the first attempt failed.
                    format: date-time
                    type: string
                required:
                - error
                - failures
                - generation
                - nextTime
                - since
                type: object
              snapshotTime:
                description: Time when the snapshot was taken.
                format: date-time
                nullable: true
                type: string
              startTime:
                description: Time when the restore entered the phase `Running`.
                format: date-time
                nullable: true
                type: string
            type: object
            x-kubernetes-validations:
            - message: jobUID cannot change once it is set, unless that Job has changed nothing
              rule: '!has(oldSelf.jobUID) || (has(self.jobUID) ? self.jobUID == oldSelf.jobUID : has(self.retry) && has(self.retry.jobUID) && self.retry.jobUID == oldSelf.jobUID)'
            - message: the phase cannot change after the restore is Completed or Failed
              rule: '!(oldSelf.phase in [''Completed'', ''Failed'']) || self.phase == oldSelf.phase'
        required:
        - spec
        title: ConsulRestore
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at most 63 characters
          rule: size(self.metadata.name) <= 63
        - message: 'a ConsulRestore can only be changed while it is Pending: wait for the running attempt, or create a new one'
          rule: self.spec == oldSelf.spec || !has(oldSelf.status) || oldSelf.status.phase == 'Pending'
    served: true
    storage: true
    subresources:
      status: {}
