# Printed by `operator crd`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulsnapshotschedules.consulcluster.dev
spec:
  group: consulcluster.dev
  names:
    kind: ConsulSnapshotSchedule
    plural: consulsnapshotschedules
    shortNames:
    - ccsched
    singular: consulsnapshotschedule
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .spec.schedule
      name: Schedule
      type: string
    - jsonPath: .status.lastSuccessTime
      name: Last-Success
      type: date
    - jsonPath: .status.nextTime
      name: Next
      type: string
    - jsonPath: .status.kept
      name: Kept
      type: integer
    - jsonPath: .status.restoreTest.lastSuccessTime
      name: Restore-Tested
      type: date
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Creates ConsulSnapshots of a ConsulCluster on a schedule. Old snapshots of the schedule are deleted after a newer one is verified.
        properties:
          spec:
            description: Takes snapshots on a schedule and deletes old ones.
            properties:
              cluster:
                description: Name of the ConsulCluster, in the same namespace.
                maxLength: 40
                minLength: 1
                type: string
              destination:
                description: Where the snapshots are stored.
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
              encryption:
                description: |-
                  Who can read the snapshots. Required for a new resource. A stored schedule without it saves plain
                  snapshots, and its condition `EncryptionChosen` is false.
                nullable: true
                properties:
                  disabled:
                    description: |-
                      Store plain snapshots. Whoever can read the destination can then read every token, value and
                      private key of the cluster.
                    type: boolean
                  recipients:
                    description: |-
                      Public keys, as `kubectl consulcluster keygen` prints them: 1 to 16. The private key of any of
                      them decrypts the snapshot.
                    items:
                      maxLength: 2048
                      pattern: ^age1[0-9a-z]+$
                      type: string
                    maxItems: 16
                    minItems: 1
                    type: array
                type: object
                x-kubernetes-validations:
                - message: 'encryption needs either recipients or disabled: true'
                  rule: has(self.recipients) != (has(self.disabled) && self.disabled)
              resources:
                description: CPU and memory of the pods that take the snapshots.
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
              restoreTest:
                description: |-
                  Restore the newest snapshot into a temporary server, to prove that it can be restored. `{}`
                  tests every snapshot. Default: no tests.
                nullable: true
                properties:
                  minIntervalHours:
                    default: 0
                    description: 'Minimum time in hours between a successful test and the next test: 0 to 168. Default: 0.'
                    format: int32
                    maximum: 168.0
                    minimum: 0.0
                    type: integer
                  privateKeySecret:
                    description: |-
                      Secret with the private key of encrypted snapshots, under `private-key`. Only the pod of the test
                      reads it, not the operator.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  resources:
                    description: 'CPU and memory of the temporary server. Default: `resources` of the cluster.'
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
                type: object
              retention:
                default:
                  count: 7
                description: Which snapshots are kept.
                properties:
                  count:
                    default: 7
                    description: 'Maximum number of snapshots: 1 to 1000. Default: 7.'
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    type: integer
                  maxAgeHours:
                    description: 'Maximum age in hours: 1 to 87600. The latest snapshot is kept at any age. Default: no limit.'
                    format: int32
                    maximum: 87600.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
              schedule:
                description: 'Cron expression with five fields: minute, hour, day of month, month, day of week.'
                maxLength: 128
                minLength: 9
                pattern: ^\S+( +\S+){4}$
                type: string
              suspend:
                description: 'Stop taking snapshots. Default: false.'
                type: boolean
              timeLimitSeconds:
                default: 3600
                description: 'Time limit in seconds for each snapshot, all attempts together: 60 to 86400. Default: 3600.'
                format: int64
                maximum: 86400.0
                minimum: 60.0
                type: integer
              timeZone:
                description: 'Time zone of the schedule, for example `Europe/Berlin`. Default: UTC.'
                maxLength: 64
                minLength: 1
                nullable: true
                pattern: ^[A-Za-z0-9_+/-]+$
                type: string
            required:
            - cluster
            - destination
            - schedule
            type: object
            x-kubernetes-validations:
            - message: 'encryption cannot be removed: to store plain snapshots, set encryption.disabled to true'
              rule: has(self.encryption) || !has(oldSelf.encryption)
          status:
            default:
              failures: 0
              kept: 0
              observedGeneration: -1
            description: Progress of a schedule.
            nullable: true
            properties:
              active:
                description: Name of the snapshot in progress.
                maxLength: 253
                nullable: true
                type: string
              conditions:
                description: Conditions `Ready`, `Reconciling`, `Stalled` and `EncryptionChosen`.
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
              failures:
                default: 0
                description: Number of failed snapshots since the last successful one. At most 10 failed snapshots are kept.
                format: int32
                type: integer
              kept:
                default: 0
                description: Number of verified snapshots.
                format: int32
                type: integer
              lastScheduleTime:
                description: Scheduled time of the latest snapshot.
                format: date-time
                nullable: true
                type: string
              lastSuccess:
                description: Name of the latest successful snapshot.
                maxLength: 253
                nullable: true
                type: string
              lastSuccessTime:
                description: Time when the latest successful snapshot was verified.
                format: date-time
                nullable: true
                type: string
              message:
                description: Current activity or error.
                maxLength: 32768
                nullable: true
                type: string
              nextTime:
                description: Time of the next snapshot.
                format: date-time
                nullable: true
                type: string
              observedGeneration:
                description: Generation of the spec that this status is based on.
                format: int64
                nullable: true
                type: integer
              restoreTest:
                description: Results of `spec.restoreTest`.
                nullable: true
                properties:
                  failures:
                    default: 0
                    description: Number of failed tests since the last successful test.
                    format: int32
                    type: integer
                  lastSuccess:
                    description: Name of the latest snapshot that was restored.
                    maxLength: 253
                    nullable: true
                    type: string
                  lastSuccessTime:
                    description: Time of the last successful test.
                    format: date-time
                    nullable: true
                    type: string
                  message:
                    description: Progress, result or error.
                    maxLength: 32768
                    nullable: true
                    type: string
                  phase:
                    default: Pending
                    description: Phase of the latest test.
                    enum:
                    - Pending
                    - Running
                    - Completed
                    - Failed
                    type: string
                  snapshot:
                    description: Name of the snapshot of the latest test.
                    maxLength: 253
                    nullable: true
                    type: string
                type: object
            type: object
        required:
        - spec
        title: ConsulSnapshotSchedule
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at most 40 characters, because snapshot names contain it
          rule: size(self.metadata.name) <= 40
        - message: 'a snapshot holds every secret of the cluster: set spec.encryption.recipients to a public key from `kubectl consulcluster keygen FILE`, or set spec.encryption.disabled to true'
          rule: has(self.status) || has(self.spec.encryption)
    served: true
    storage: true
    subresources:
      status: {}
