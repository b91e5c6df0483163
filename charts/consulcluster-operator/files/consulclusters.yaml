# Printed by `operator crd`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulclusters.consulcluster.dev
spec:
  group: consulcluster.dev
  names:
    categories:
    - all
    kind: ConsulCluster
    plural: consulclusters
    shortNames:
    - cc
    singular: consulcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Servers that are caught-up voters, and the number in the spec
      jsonPath: .status.ready
      name: Ready
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.leader
      name: Leader
      type: string
    - jsonPath: .status.voters
      name: Voters
      type: integer
    - jsonPath: .status.version
      name: Version
      type: string
    - description: Whether writes are accepted
      jsonPath: .status.conditions[?(@.type=="Available")].status
      name: Available
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: StateFull if writes that add data are refused
      jsonPath: .status.conditions[?(@.type=="WithinQuota")].reason
      name: Quota
      type: string
    - description: Age of this status. Above 15 minutes, no operator is running
      jsonPath: .status.observedTime
      name: Observed
      type: date
    - jsonPath: .status.clusterID
      name: Cluster-ID
      priority: 1
      type: string
    - description: Server that runs with -bootstrap
      jsonPath: .status.flagged
      name: Flagged
      priority: 1
      type: string
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    - description: Why the cluster is not ready
      jsonPath: .status.reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A cluster of Consul servers. The operator bootstraps it once, following Consul's manual bootstrap procedure, and then keeps it healthy.
        properties:
          spec:
            description: 'Desired state of a Consul cluster: its servers and, optionally, client agents.'
            properties:
              acl:
                description: |-
                  Access control lists (ACLs). Default: enabled, except in existing clusters that were created
                  without ACLs.
                nullable: true
                properties:
                  enabled:
                    default: true
                    description: 'Require a token for requests. Default: true.'
                    type: boolean
                  tokenSecretRef:
                    description: |-
                      Secret whose key `token` holds the management token, a UUID. Changing the value replaces the
                      token, and restarts the servers one at a time. Default: the operator generates a token.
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
                type: object
              affinity:
                description: |-
                  Affinity rules of the server pods. Without `podAntiAffinity`, the pods prefer different Kubernetes
                  nodes. Set `podAntiAffinity: {}` to remove that preference.
                nullable: true
                properties:
                  nodeAffinity:
                    description: Describes node affinity scheduling rules for the pod.
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node matches the corresponding matchExpressions; the node(s) with the highest sum are the most preferred.
                        items:
                          description: An empty preferred scheduling term matches all objects with implicit weight 0 (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is also a no-op).
                          properties:
                            preference:
                              description: A node selector term, associated with the corresponding weight.
                              properties:
                                matchExpressions:
                                  description: A list of node selector requirements by node's labels.
                                  items:
                                    description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: The label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                        type: string
                                      values:
                                        description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchFields:
                                  description: A list of node selector requirements by node's fields.
                                  items:
                                    description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: The label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                        type: string
                                      values:
                                        description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                              type: object
                            weight:
                              description: Weight associated with matching the corresponding nodeSelectorTerm, in the range 1-100.
                              format: int32
                              type: integer
                          required:
                          - preference
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to an update), the system may or may not try to eventually evict the pod from its node.
                        properties:
                          nodeSelectorTerms:
                            description: Required. A list of node selector terms. The terms are ORed.
                            items:
                              description: A null or empty node selector term matches no objects. The requirements of them are ANDed. The TopologySelectorTerm type implements a subset of the NodeSelectorTerm.
                              properties:
                                matchExpressions:
                                  description: A list of node selector requirements by node's labels.
                                  items:
                                    description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: The label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                        type: string
                                      values:
                                        description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchFields:
                                  description: A list of node selector requirements by node's fields.
                                  items:
                                    description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: The label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                        type: string
                                      values:
                                        description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                              type: object
                            type: array
                        required:
                        - nodeSelectorTerms
                        type: object
                    type: object
                  podAffinity:
                    description: Describes pod affinity scheduling rules (e.g. co-locate this pod in the same node, zone, etc. as some other pod(s)).
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                        items:
                          description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                          properties:
                            podAffinityTerm:
                              description: Required. A pod affinity term, associated with the corresponding weight.
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            weight:
                              description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                              format: int32
                              type: integer
                          required:
                          - podAffinityTerm
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                        items:
                          description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                          properties:
                            labelSelector:
                              description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                            matchLabelKeys:
                              description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                              items:
                                type: string
                              type: array
                            mismatchLabelKeys:
                              description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                              items:
                                type: string
                              type: array
                            namespaceSelector:
                              description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                            namespaces:
                              description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                              items:
                                type: string
                              type: array
                            topologyKey:
                              description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                              type: string
                          required:
                          - topologyKey
                          type: object
                        type: array
                    type: object
                  podAntiAffinity:
                    description: Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in the same node, zone, etc. as some other pod(s)).
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        description: The scheduler will prefer to schedule pods to nodes that satisfy the anti-affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling anti-affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                        items:
                          description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                          properties:
                            podAffinityTerm:
                              description: Required. A pod affinity term, associated with the corresponding weight.
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            weight:
                              description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                              format: int32
                              type: integer
                          required:
                          - podAffinityTerm
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        description: If the anti-affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the anti-affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                        items:
                          description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                          properties:
                            labelSelector:
                              description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                            matchLabelKeys:
                              description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                              items:
                                type: string
                              type: array
                            mismatchLabelKeys:
                              description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                              items:
                                type: string
                              type: array
                            namespaceSelector:
                              description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                            namespaces:
                              description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                              items:
                                type: string
                              type: array
                            topologyKey:
                              description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                              type: string
                          required:
                          - topologyKey
                          type: object
                        type: array
                    type: object
                type: object
              bootstrap:
                description: Initial data of a new cluster. For a snapshot, use `restoreFrom`.
                nullable: true
                properties:
                  from:
                    description: |-
                      Another Consul cluster whose data is copied once, after the bootstrap and before this cluster
                      becomes `Ready`. Nothing is written to the other cluster. The copy is skipped if the servers
                      already have data. A failed copy is retried until it succeeds; the field can be corrected
                      meanwhile. Once the copy has succeeded, changes have no effect. The field can be removed, but not
                      added to an existing cluster.
                    nullable: true
                    properties:
                      address:
                        description: |-
                          URL of any agent of the other cluster, for example `https://consul.example.com:8501`. Pods of
                          this namespace must reach it.
                        maxLength: 512
                        minLength: 8
                        type: string
                      caSecret:
                        description: |-
                          Secret in this namespace with the CA certificates that verify the other cluster, under
                          `ca.crt`. Only for an https address. Default: the CA certificates in the agent image.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      catalog:
                        default: External
                        description: 'Which nodes and services of the catalog are copied. Default: `External`.'
                        enum:
                        - External
                        - All
                        type: string
                      datacenter:
                        description: 'Datacenter to copy from. Default: the datacenter of the agent at `address`.'
                        maxLength: 63
                        minLength: 1
                        nullable: true
                        pattern: ^[a-zA-Z0-9_-]+$
                        type: string
                      tlsServerName:
                        description: |-
                          Name in the certificate of the other agent, for example `server.dc1.consul`. Only for an https
                          address. Default: the host in the address.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      tokenSecret:
                        description: |-
                          Secret in this namespace with a token of the other cluster, under `token`. The token must be able
                          to read everything that is copied. To copy ACL tokens, it also needs `acl = "write"`. Default: no
                          token.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - address
                    type: object
                    x-kubernetes-validations:
                    - message: address must be the http or https URL of an agent, without a path or credentials, such as https://consul.example.com:8501
                      rule: self.address.matches('^https?://[^/?#@ ]+/?$')
                    - message: caSecret and tlsServerName need an address that begins with https://
                      rule: self.address.startsWith('https:') || !(has(self.caSecret) || has(self.tlsServerName))
                type: object
              catalogSync:
                description: |-
                  Sync between the Services of Kubernetes and the catalog. The operator creates a ConsulCatalogSync
                  named after this cluster. Default: none. A change restarts nothing.
                nullable: true
                properties:
                  adoptExisting:
                    description: |-
                      Take over the node and the Services created by the consul-k8s catalog sync. Stop the consul-k8s sync
                      first. Default: false.
                    type: boolean
                  deletionPolicy:
                    default: Delete
                    description: 'What happens to instances and Services when the whole sync is removed. Default: `Delete`.'
                    enum:
                    - Delete
                    - Retain
                    type: string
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
              clientDaemonSet:
                description: |-
                  Run a client agent on every Linux node, as a DaemonSet. Default: false. It starts after
                  the bootstrap. Pods reach the agent of their own node through the Service
                  `NAME-client-agent`.
                type: boolean
              clientPods:
                description: |-
                  Settings of the pods of client agents. A change restarts the clients one at a time, unless it
                  only affects reloadable keys in `config`.
                nullable: true
                properties:
                  affinity:
                    description: 'Affinity rules, with the same fields as `spec.affinity`. Default: none.'
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  config:
                    description: Merged over `spec.config`.
                    properties:
                      addresses:
                        description: Set by the operator; not allowed here.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      advertise_addr:
                        description: Set by the operator; not allowed here.
                        type: string
                      advertise_addr_wan:
                        description: Not allowed with `externalAccess`, which sets it.
                        type: string
                      bind_addr:
                        description: Set by the operator; not allowed here.
                        type: string
                      bootstrap:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      bootstrap_expect:
                        description: Set by the operator; not allowed here.
                        type: integer
                      client_addr:
                        description: Set by the operator; not allowed here.
                        type: string
                      data_dir:
                        description: Set by the operator; not allowed here.
                        type: string
                      datacenter:
                        description: Set by the operator; not allowed here.
                        type: string
                      dev_mode:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      domain:
                        description: Set by the operator; not allowed here.
                        type: string
                      leave_on_terminate:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      node_id:
                        description: Set by the operator; not allowed here.
                        type: string
                      node_name:
                        description: Set by the operator; not allowed here.
                        type: string
                      pid_file:
                        description: Set by the operator; not allowed here.
                        type: string
                      ports:
                        description: Set by the operator; not allowed here.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      primary_datacenter:
                        description: Not allowed with `federation`, which sets it.
                        type: string
                      rejoin_after_leave:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      retry_join:
                        description: Set by the operator; not allowed here.
                        items:
                          type: string
                        maxItems: 64
                        type: array
                      server:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      skip_leave_on_interrupt:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      start_join:
                        description: Set by the operator; not allowed here.
                        items:
                          type: string
                        maxItems: 64
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    x-kubernetes-validations:
                    - fieldPath: .bootstrap
                      message: remove keys that the operator sets
                      rule: '!has(self.bootstrap)'
                    - fieldPath: .bootstrap_expect
                      message: remove keys that the operator sets
                      rule: '!has(self.bootstrap_expect)'
                    - fieldPath: .server
                      message: remove keys that the operator sets
                      rule: '!has(self.server)'
                    - fieldPath: .data_dir
                      message: remove keys that the operator sets
                      rule: '!has(self.data_dir)'
                    - fieldPath: .start_join
                      message: remove keys that the operator sets
                      rule: '!has(self.start_join)'
                    - fieldPath: .retry_join
                      message: remove keys that the operator sets
                      rule: '!has(self.retry_join)'
                    - fieldPath: .rejoin_after_leave
                      message: remove keys that the operator sets
                      rule: '!has(self.rejoin_after_leave)'
                    - fieldPath: .node_name
                      message: remove keys that the operator sets
                      rule: '!has(self.node_name)'
                    - fieldPath: .node_id
                      message: remove keys that the operator sets
                      rule: '!has(self.node_id)'
                    - fieldPath: .datacenter
                      message: remove keys that the operator sets
                      rule: '!has(self.datacenter)'
                    - fieldPath: .domain
                      message: remove keys that the operator sets
                      rule: '!has(self.domain)'
                    - fieldPath: .bind_addr
                      message: remove keys that the operator sets
                      rule: '!has(self.bind_addr)'
                    - fieldPath: .client_addr
                      message: remove keys that the operator sets
                      rule: '!has(self.client_addr)'
                    - fieldPath: .advertise_addr
                      message: remove keys that the operator sets
                      rule: '!has(self.advertise_addr)'
                    - fieldPath: .addresses
                      message: remove keys that the operator sets
                      rule: '!has(self.addresses)'
                    - fieldPath: .ports
                      message: remove keys that the operator sets
                      rule: '!has(self.ports)'
                    - fieldPath: .pid_file
                      message: remove keys that the operator sets
                      rule: '!has(self.pid_file)'
                    - fieldPath: .leave_on_terminate
                      message: remove keys that the operator sets
                      rule: '!has(self.leave_on_terminate)'
                    - fieldPath: .skip_leave_on_interrupt
                      message: remove keys that the operator sets
                      rule: '!has(self.skip_leave_on_interrupt)'
                    - fieldPath: .dev_mode
                      message: remove keys that the operator sets
                      rule: '!has(self.dev_mode)'
                    - fieldPath: .advertise_addr_wan
                      message: move federation keys to spec.config
                      rule: '!has(self.advertise_addr_wan)'
                    - fieldPath: .primary_datacenter
                      message: move federation keys to spec.config
                      rule: '!has(self.primary_datacenter)'
                  hostPath:
                    description: |-
                      Directory on the Kubernetes nodes in which the agents of `clientDaemonSet` keep their node ID,
                      services and checks, under `NAMESPACE/NAME`. Default: none, so a replaced pod loses this data.
                      With a host path, the agents run as user 0 without capabilities, and need the Pod Security level
                      `privileged`.
                    maxLength: 512
                    nullable: true
                    pattern: ^(/\.?[A-Za-z0-9_-][A-Za-z0-9._-]*)+/?$
                    type: string
                  hostPorts:
                    description: |-
                      Serve the HTTP API of the agents of `clientDaemonSet` on the address of their Kubernetes node.
                      HTTPS uses port 8501, and HTTP, if enabled, uses 8500. With `mesh`, gRPC uses 8502. Default:
                      false. Needs the Pod Security level `privileged`.
                    type: boolean
                  maxUnavailable:
                    description: |-
                      Number of agents of `clientDaemonSet` that an update replaces at a time, or a percentage of the nodes, such
                      as `10%`. Default: 1. Agents on dead or full nodes do not count.
                    maximum: 5000.0
                    minimum: 1.0
                    nullable: true
                    pattern: ^(100|[1-9][0-9]?)%$
                    x-kubernetes-int-or-string: true
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Merged over `spec.nodeSelector`.
                    type: object
                  priorityClassName:
                    description: Replaces `spec.priorityClassName`.
                    maxLength: 253
                    nullable: true
                    type: string
                  resources:
                    description: CPU and memory requests and limits of each client agent.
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
                  storage:
                    description: |-
                      Persistent volumes in which the pods of `clients` keep their node ID, services and checks.
                      Default: none, so a replaced pod loses this data. Can only change while `clients` is 0.
                    nullable: true
                    properties:
                      size:
                        default: 1Gi
                        description: 'Size of the volume of each client. Default: `1Gi`. Existing volumes keep their size.'
                        nullable: true
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: clientPods.storage.size must be a quantity above 0, such as 1Gi
                          rule: isQuantity(string(self)) && quantity(string(self)).isGreaterThan(quantity('0'))
                      storageClassName:
                        description: 'StorageClass of the volumes. Default: the default class of the Kubernetes cluster.'
                        maxLength: 253
                        nullable: true
                        type: string
                    type: object
                  tolerations:
                    description: Replaces `spec.tolerations`.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 32
                    nullable: true
                    type: array
                  topologySpreadConstraints:
                    description: |-
                      Topology spread constraints of the pods of `clients`. At most 8. The DaemonSet has one pod on
                      each Kubernetes node and needs none.
                    items:
                      description: TopologySpreadConstraint specifies how to spread matching pods among the given topology.
                      properties:
                        labelSelector:
                          description: LabelSelector is used to find matching pods. Pods that match this label selector are counted to determine the number of pods in their corresponding topology domain.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                        matchLabelKeys:
                          description: |-
                            MatchLabelKeys is a set of pod label keys to select the pods over which spreading will be calculated. The keys are used to lookup values from the incoming pod labels, those key-value labels are ANDed with labelSelector to select the group of existing pods over which spreading will be calculated for the incoming pod. The same key is forbidden to exist in both MatchLabelKeys and LabelSelector. MatchLabelKeys cannot be set when LabelSelector isn't set. Keys that don't exist in the incoming pod labels will be ignored. A null or empty list means only match against labelSelector.

                            This is a beta field and requires the MatchLabelKeysInPodTopologySpread feature gate to be enabled (enabled by default).
                          items:
                            type: string
                          type: array
                        maxSkew:
                          description: 'MaxSkew describes the degree to which pods may be unevenly distributed. When `whenUnsatisfiable=DoNotSchedule`, it is the maximum permitted difference between the number of matching pods in the target topology and the global minimum. The global minimum is the minimum number of matching pods in an eligible domain or zero if the number of eligible domains is less than MinDomains. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 2/2/1: In this case, the global minimum is 1. | zone1 | zone2 | zone3 | |  P P  |  P P  |   P   | - if MaxSkew is 1, incoming pod can only be scheduled to zone3 to become 2/2/2; scheduling it onto zone1(zone2) would make the ActualSkew(3-1) on zone1(zone2) violate MaxSkew(1). - if MaxSkew is 2, incoming pod can be scheduled onto any zone. When `whenUnsatisfiable=ScheduleAnyway`, it is used to give higher precedence to topologies that satisfy it. It''s a required field. Default value is 1 and 0 is not allowed.'
                          format: int32
                          type: integer
                        minDomains:
                          description: |-
                            MinDomains indicates a minimum number of eligible domains. When the number of eligible domains with matching topology keys is less than minDomains, Pod Topology Spread treats "global minimum" as 0, and then the calculation of Skew is performed. And when the number of eligible domains with matching topology keys equals or greater than minDomains, this value has no effect on scheduling. As a result, when the number of eligible domains is less than minDomains, scheduler won't schedule more than maxSkew Pods to those domains. If value is nil, the constraint behaves as if MinDomains is equal to 1. Valid values are integers greater than 0. When value is not nil, WhenUnsatisfiable must be DoNotSchedule.

                            For example, in a 3-zone cluster, MaxSkew is set to 2, MinDomains is set to 5 and pods with the same labelSelector spread as 2/2/2: | zone1 | zone2 | zone3 | |  P P  |  P P  |  P P  | The number of domains is less than 5(MinDomains), so "global minimum" is treated as 0. In this situation, new pod with the same labelSelector cannot be scheduled, because computed skew will be 3(3 - 0) if new Pod is scheduled to any of the three zones, it will violate MaxSkew.
                          format: int32
                          type: integer
                        nodeAffinityPolicy:
                          description: |-
                            NodeAffinityPolicy indicates how we will treat Pod's nodeAffinity/nodeSelector when calculating pod topology spread skew. Options are: - Honor: only nodes matching nodeAffinity/nodeSelector are included in the calculations. - Ignore: nodeAffinity/nodeSelector are ignored. All nodes are included in the calculations.

                            If this value is nil, the behavior is equivalent to the Honor policy.
                          type: string
                        nodeTaintsPolicy:
                          description: |-
                            NodeTaintsPolicy indicates how we will treat node taints when calculating pod topology spread skew. Options are: - Honor: nodes without taints, along with tainted nodes for which the incoming pod has a toleration, are included. - Ignore: node taints are ignored. All nodes are included.

                            If this value is nil, the behavior is equivalent to the Ignore policy.
                          type: string
                        topologyKey:
                          description: TopologyKey is the key of node labels. Nodes that have a label with this key and identical values are considered to be in the same topology. We consider each <key, value> as a "bucket", and try to put balanced number of pods into each bucket. We define a domain as a particular instance of a topology. Also, we define an eligible domain as a domain whose nodes meet the requirements of nodeAffinityPolicy and nodeTaintsPolicy. e.g. If TopologyKey is "kubernetes.io/hostname", each Node is a domain of that topology. And, if TopologyKey is "topology.kubernetes.io/zone", each zone is a domain of that topology. It's a required field.
                          type: string
                        whenUnsatisfiable:
                          description: |-
                            WhenUnsatisfiable indicates how to deal with a pod if it doesn't satisfy the spread constraint. - DoNotSchedule (default) tells the scheduler not to schedule it. - ScheduleAnyway tells the scheduler to schedule the pod in any location,
                              but giving higher precedence to topologies that would help reduce the
                              skew.
                            A constraint is considered "Unsatisfiable" for an incoming pod if and only if every possible node assignment for that pod would violate "MaxSkew" on some topology. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 3/1/1: | zone1 | zone2 | zone3 | | P P P |   P   |   P   | If WhenUnsatisfiable is set to DoNotSchedule, incoming pod can only be scheduled to zone2(zone3) to become 3/2/1(3/1/2) as ActualSkew(2-1) on zone2(zone3) satisfies MaxSkew(1). In other words, the cluster can still be imbalanced, but scheduler won't make it *more* imbalanced. It's a required field.
                          type: string
                      required:
                      - maxSkew
                      - topologyKey
                      - whenUnsatisfiable
                      type: object
                    maxItems: 8
                    type: array
                type: object
              clients:
                default: 0
                description: |-
                  Number of client agents in a StatefulSet of their own: 0 to 200. Default: 0. Clients gossip
                  and forward requests to servers, and store no cluster state. To run one agent per Kubernetes
                  node, use `clientDaemonSet`.
                format: int32
                maximum: 200.0
                minimum: 0.0
                type: integer
              commonMetadata:
                description: Labels and annotations of every object that the operator creates. A change restarts nothing.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: At most 32 annotations of 1024 characters each.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: use keys like team or example.com/team
                      rule: self.all(k, k.matches('^([a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$') && k.indexOf('/') <= 253)
                    - message: remove reserved keys
                      messageExpression: '''remove the key '' + self.filter(k, k.matches(''^((.*[.])?consulcluster[.]dev/.*|app[.]kubernetes[.]io/(name|instance|managed-by)|(apps|batch|statefulset|endpointslice|pv)[.]kubernetes[.]io/.*|kubernetes[.]io/service-name|controller-revision-hash|pod-template-generation|controller-uid|job-name)$''))[0] + '', which the operator or Kubernetes sets'''
                      rule: self.all(k, !k.matches('^((.*[.])?consulcluster[.]dev/.*|app[.]kubernetes[.]io/(name|instance|managed-by)|(apps|batch|statefulset|endpointslice|pv)[.]kubernetes[.]io/.*|kubernetes[.]io/service-name|controller-revision-hash|pod-template-generation|controller-uid|job-name)$'))
                  labels:
                    additionalProperties:
                      maxLength: 63
                      pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      type: string
                    description: At most 32 labels.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: use keys like team or example.com/team
                      rule: self.all(k, k.matches('^([a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$') && k.indexOf('/') <= 253)
                    - message: remove reserved keys
                      messageExpression: '''remove the key '' + self.filter(k, k.matches(''^((.*[.])?consulcluster[.]dev/.*|app[.]kubernetes[.]io/(name|instance|managed-by)|(apps|batch|statefulset|endpointslice|pv)[.]kubernetes[.]io/.*|kubernetes[.]io/service-name|controller-revision-hash|pod-template-generation|controller-uid|job-name)$''))[0] + '', which the operator or Kubernetes sets'''
                      rule: self.all(k, !k.matches('^((.*[.])?consulcluster[.]dev/.*|app[.]kubernetes[.]io/(name|instance|managed-by)|(apps|batch|statefulset|endpointslice|pv)[.]kubernetes[.]io/.*|kubernetes[.]io/service-name|controller-revision-hash|pod-template-generation|controller-uid|job-name)$'))
                type: object
              config:
                description: |-
                  Additional agent configuration, with Consul's configuration keys, for all servers and
                  clients. Keys that the operator sets are rejected. Running agents reload the reloadable
                  settings, such as `log_level`, `services` and `limits.request_limits`, within a minute or
                  two. Any other change restarts the agents one at a time.
                properties:
                  addresses:
                    description: Set by the operator; not allowed here.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  advertise_addr:
                    description: Set by the operator; not allowed here.
                    type: string
                  advertise_addr_wan:
                    description: Not allowed with `externalAccess`, which sets it.
                    type: string
                  bind_addr:
                    description: Set by the operator; not allowed here.
                    type: string
                  bootstrap:
                    description: Set by the operator; not allowed here.
                    type: boolean
                  bootstrap_expect:
                    description: Set by the operator; not allowed here.
                    type: integer
                  client_addr:
                    description: Set by the operator; not allowed here.
                    type: string
                  data_dir:
                    description: Set by the operator; not allowed here.
                    type: string
                  datacenter:
                    description: Set by the operator; not allowed here.
                    type: string
                  dev_mode:
                    description: Set by the operator; not allowed here.
                    type: boolean
                  domain:
                    description: Set by the operator; not allowed here.
                    type: string
                  leave_on_terminate:
                    description: Set by the operator; not allowed here.
                    type: boolean
                  node_id:
                    description: Set by the operator; not allowed here.
                    type: string
                  node_name:
                    description: Set by the operator; not allowed here.
                    type: string
                  pid_file:
                    description: Set by the operator; not allowed here.
                    type: string
                  ports:
                    description: Set by the operator; not allowed here.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  primary_datacenter:
                    description: Not allowed with `federation`, which sets it.
                    type: string
                  rejoin_after_leave:
                    description: Set by the operator; not allowed here.
                    type: boolean
                  retry_join:
                    description: Set by the operator; not allowed here.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  server:
                    description: Set by the operator; not allowed here.
                    type: boolean
                  skip_leave_on_interrupt:
                    description: Set by the operator; not allowed here.
                    type: boolean
                  start_join:
                    description: Set by the operator; not allowed here.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                type: object
                x-kubernetes-preserve-unknown-fields: true
                x-kubernetes-validations:
                - message: 'config must not contain keys that the operator sets itself: bootstrap, bootstrap_expect, server, data_dir, start_join, retry_join, rejoin_after_leave, node_name, node_id, datacenter, domain, bind_addr, client_addr, advertise_addr, addresses, ports, pid_file, leave_on_terminate, skip_leave_on_interrupt, dev_mode'
                  rule: '!has(self.bootstrap) && !has(self.bootstrap_expect) && !has(self.server) && !has(self.data_dir) && !has(self.start_join) && !has(self.retry_join) && !has(self.rejoin_after_leave) && !has(self.node_name) && !has(self.node_id) && !has(self.datacenter) && !has(self.domain) && !has(self.bind_addr) && !has(self.client_addr) && !has(self.advertise_addr) && !has(self.addresses) && !has(self.ports) && !has(self.pid_file) && !has(self.leave_on_terminate) && !has(self.skip_leave_on_interrupt) && !has(self.dev_mode)'
              containerSecurityContext:
                description: Overrides fields in the security context of agent and Job containers.
                nullable: true
                properties:
                  allowPrivilegeEscalation:
                    description: 'AllowPrivilegeEscalation controls whether a process can gain more privileges than its parent process. This bool directly controls if the no_new_privs flag will be set on the container process. AllowPrivilegeEscalation is true always when the container is: 1) run as Privileged 2) has CAP_SYS_ADMIN Note that this field cannot be set when spec.os.name is windows.'
                    type: boolean
                  appArmorProfile:
                    description: appArmorProfile is the AppArmor options to use by this container. If set, this profile overrides the pod's appArmorProfile. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      localhostProfile:
                        description: localhostProfile indicates a profile loaded on the node that should be used. The profile must be preconfigured on the node to work. Must match the loaded name of the profile. Must be set if and only if type is "Localhost".
                        type: string
                      type:
                        description: |-
                          type indicates which kind of AppArmor profile will be applied. Valid options are:
                            Localhost - a profile pre-loaded on the node.
                            RuntimeDefault - the container runtime's default profile.
                            Unconfined - no AppArmor enforcement.
                        type: string
                    required:
                    - type
                    type: object
                  capabilities:
                    description: The capabilities to add/drop when running containers. Defaults to the default set of capabilities granted by the container runtime. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      add:
                        description: Added capabilities
                        items:
                          type: string
                        type: array
                      drop:
                        description: Removed capabilities
                        items:
                          type: string
                        type: array
                    type: object
                  privileged:
                    description: Run container in privileged mode. Processes in privileged containers are essentially equivalent to root on the host. Defaults to false. Note that this field cannot be set when spec.os.name is windows.
                    type: boolean
                  procMount:
                    description: procMount denotes the type of proc mount to use for the containers. The default value is Default which uses the container runtime defaults for readonly paths and masked paths. This requires the ProcMountType feature flag to be enabled. Note that this field cannot be set when spec.os.name is windows.
                    type: string
                  readOnlyRootFilesystem:
                    description: Whether this container has a read-only root filesystem. Default is false. Note that this field cannot be set when spec.os.name is windows.
                    type: boolean
                  runAsGroup:
                    description: The GID to run the entrypoint of the container process. Uses runtime default if unset. May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  runAsNonRoot:
                    description: Indicates that the container must run as a non-root user. If true, the Kubelet will validate the image at runtime to ensure that it does not run as UID 0 (root) and fail to start the container if it does. If unset or false, no such validation will be performed. May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                    type: boolean
                  runAsUser:
                    description: The UID to run the entrypoint of the container process. Defaults to user specified in image metadata if unspecified. May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  seLinuxOptions:
                    description: The SELinux context to be applied to the container. If unspecified, the container runtime will allocate a random SELinux context for each container.  May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      level:
                        description: Level is SELinux level label that applies to the container.
                        type: string
                      role:
                        description: Role is a SELinux role label that applies to the container.
                        type: string
                      type:
                        description: Type is a SELinux type label that applies to the container.
                        type: string
                      user:
                        description: User is a SELinux user label that applies to the container.
                        type: string
                    type: object
                  seccompProfile:
                    description: The seccomp options to use by this container. If seccomp options are provided at both the pod & container level, the container options override the pod options. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      localhostProfile:
                        description: localhostProfile indicates a profile defined in a file on the node should be used. The profile must be preconfigured on the node to work. Must be a descending path, relative to the kubelet's configured seccomp profile location. Must be set if type is "Localhost". Must NOT be set for any other type.
                        type: string
                      type:
                        description: |-
                          type indicates which kind of seccomp profile will be applied. Valid options are:

                          Localhost - a profile defined in a file on the node should be used. RuntimeDefault - the container runtime default profile should be used. Unconfined - no profile should be applied.
                        type: string
                    required:
                    - type
                    type: object
                  windowsOptions:
                    description: The Windows specific settings applied to all containers. If unspecified, the options from the PodSecurityContext will be used. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is linux.
                    properties:
                      gmsaCredentialSpec:
                        description: GMSACredentialSpec is where the GMSA admission webhook (https://github.com/kubernetes-sigs/windows-gmsa) inlines the contents of the GMSA credential spec named by the GMSACredentialSpecName field.
                        type: string
                      gmsaCredentialSpecName:
                        description: GMSACredentialSpecName is the name of the GMSA credential spec to use.
                        type: string
                      hostProcess:
                        description: HostProcess determines if a container should be run as a 'Host Process' container. All of a Pod's containers must have the same effective HostProcess value (it is not allowed to have a mix of HostProcess containers and non-HostProcess containers). In addition, if HostProcess is true then HostNetwork must also be set to true.
                        type: boolean
                      runAsUserName:
                        description: The UserName in Windows to run the entrypoint of the container process. Defaults to the user specified in image metadata if unspecified. May also be set in PodSecurityContext. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                        type: string
                    type: object
                type: object
              datacenter:
                default: dc1
                description: |-
                  Name of the Consul datacenter, 1 to 63 letters, digits, `-` or `_`. Default: `dc1`. It is
                  part of DNS names and cannot change.
                maxLength: 63
                minLength: 1
                pattern: ^[a-zA-Z0-9_-]+$
                type: string
                x-kubernetes-validations:
                - message: datacenter cannot change
                  rule: self == oldSelf
              deletionProtection:
                description: |-
                  Refuse the deletion of this resource. See the condition `DeletionProtected`. Deleted ACL resources and config
                  entries wait for a confirmation.
                type: boolean
              disruptionBudget:
                description: |-
                  Create a PodDisruptionBudget for the servers. Default: true. Without one, a drain of several
                  nodes can stop a majority of the servers.
                nullable: true
                type: boolean
              dns:
                description: |-
                  Service `NAME-dns`, through which the servers answer DNS on port 53. Queries need no ACL token. Default: none, and agents
                  answer DNS only inside their own pod. Turning this on or off restarts the agents one at a time.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations, for example for a cloud's load balancer.
                    type: object
                  clusterIP:
                    description: |-
                      Cluster IP of the Service, from the Service CIDR, so that CoreDNS can forward to it.
                      Default: any free address. A change recreates the Service.
                    maxLength: 45
                    minLength: 2
                    nullable: true
                    pattern: ^[0-9a-fA-F:.]+$
                    type: string
                  enabled:
                    default: true
                    description: 'Create the Service `NAME-dns`. Default: true.'
                    type: boolean
                  externalTrafficPolicy:
                    description: |-
                      Whether connections from outside may be forwarded to another Kubernetes node. `Local` keeps the
                      client's address. Only for types `NodePort` and `LoadBalancer`. Default: `Cluster`.
                    enum:
                    - Cluster
                    - Local
                    nullable: true
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels. Labels that the operator sets take precedence.
                    type: object
                  loadBalancerClass:
                    description: Same as `service.loadBalancerClass`.
                    maxLength: 316
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: Same as `service.loadBalancerSourceRanges`.
                    items:
                      maxLength: 64
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    default: ClusterIP
                    description: |-
                      Type of the Service. Default: `ClusterIP`, which is only reachable inside the Kubernetes
                      cluster.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'loadBalancerClass and loadBalancerSourceRanges need type: LoadBalancer'
                  rule: self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                - message: 'externalTrafficPolicy needs type: NodePort or LoadBalancer'
                  rule: self.type != 'ClusterIP' || !has(self.externalTrafficPolicy)
              dnsConfig:
                description: Resolver settings of all pods.
                nullable: true
                properties:
                  nameservers:
                    description: A list of DNS name server IP addresses. This will be appended to the base nameservers generated from DNSPolicy. Duplicated nameservers will be removed.
                    items:
                      type: string
                    type: array
                  options:
                    description: A list of DNS resolver options. This will be merged with the base options generated from DNSPolicy. Duplicated entries will be removed. Resolution options given in Options will override those that appear in the base DNSPolicy.
                    items:
                      description: PodDNSConfigOption defines DNS resolver options of a pod.
                      properties:
                        name:
                          description: Name is this DNS resolver option's name. Required.
                          type: string
                        value:
                          description: Value is this DNS resolver option's value.
                          type: string
                      type: object
                    type: array
                  searches:
                    description: A list of DNS search domains for host-name lookup. This will be appended to the base search paths generated from DNSPolicy. Duplicated search paths will be removed.
                    items:
                      type: string
                    type: array
                type: object
              dnsPolicy:
                description: 'DNS policy of all pods. Default: `ClusterFirst`.'
                enum:
                - ClusterFirst
                - None
                nullable: true
                type: string
              domain:
                default: consul
                description: 'DNS domain that the agents answer for. Default: `consul`. Cannot change.'
                maxLength: 253
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: domain cannot change
                  rule: self == oldSelf
              env:
                description: |-
                  Additional environment variables of all agents, with the fields of
                  `pod.spec.containers.env`. At most 64. Variables that the operator sets are rejected. A change
                  restarts the agents one at a time.
                items:
                  properties:
                    name:
                      description: Name of the variable.
                      maxLength: 1024
                      type: string
                    value:
                      description: Its value.
                      type: string
                  required:
                  - name
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                maxItems: 64
                type: array
                x-kubernetes-validations:
                - message: 'env must not contain variables that the operator sets itself: POD_IP, POD_NAME, POD_NUMBER, HOST_NAME, CONSUL_HTTP_ADDR, CONSUL_CACERT, AGENT_BOOTSTRAP_PERMIT, AGENT_SET_ASIDE_CLUSTER'
                  rule: self.all(e, !(e.name in ['POD_IP', 'POD_NAME', 'POD_NUMBER', 'HOST_NAME', 'CONSUL_HTTP_ADDR', 'CONSUL_CACERT', 'AGENT_BOOTSTRAP_PERMIT', 'AGENT_SET_ASIDE_CLUSTER']))
              ephemeral:
                description: |-
                  Store the data of a single server in an emptyDir volume, which is deleted with the pod.
                  A change that needs a new pod, such as an update or a token rotation, is not applied.
                  Default: false. Only allowed with `servers: 1`. Cannot change.
                type: boolean
              expandExtraArgs:
                description: |-
                  Replace `$(NAME)` in `extraArgs` with the variable `NAME` from `env`, for example to pass a value
                  from a Secret. Default: false.
                type: boolean
              externalAccess:
                description: |-
                  External addresses of the servers, for virtual machines and other datacenters that have no route
                  to pod addresses. Default: none. A change restarts the agents one at a time.
                nullable: true
                properties:
                  agents:
                    default: true
                    description: |-
                      Whether external agents, for example on virtual machines, join this datacenter. Default: true. If
                      true, every member needs an external address. Therefore `clients` must be 0, and the agents of
                      `clientDaemonSet` get a host port. With false, only servers of other datacenters connect.
                    type: boolean
                  annotations:
                    additionalProperties:
                      type: string
                    description: |-
                      Annotations of the servers' Services, for example for an internal load balancer. Only for type
                      `LoadBalancer`.
                    type: object
                  certificateNames:
                    description: |-
                      Additional DNS names and IP addresses in the servers' certificate, for HTTPS clients outside of the
                      Kubernetes cluster. At most 16. Agents need no additional names, because they verify only
                      `server.DATACENTER.DOMAIN`. When you add a name, the operator reissues its certificates without a
                      restart.
                    items:
                      maxLength: 253
                      pattern: ^(([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)*[a-z]([-a-z0-9]{0,61}[a-z0-9])?|((25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])|([0-9a-f]{0,4}:){2,7}[0-9a-f]{0,4})$
                      type: string
                    maxItems: 16
                    type: array
                  clientGossipPort:
                    description: 'Host port on which the agents of `clientDaemonSet` gossip: 1024 to 65535. Default: 8303.'
                    format: int32
                    maximum: 65535.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                    x-kubernetes-validations:
                    - message: 'clientGossipPort must not be a port that agents already use (8300, 8301, 8302, 8500, 8501, 8600): choose another one, such as 8303'
                      rule: '!(self in [8300, 8301, 8302, 8500, 8501, 8600])'
                  externalTrafficPolicy:
                    description: |-
                      Whether connections from outside may be forwarded to another Kubernetes node. `Local` keeps the
                      client's address. Only for types `NodePort` and `LoadBalancer`. Default: `Cluster`.
                    enum:
                    - Cluster
                    - Local
                    nullable: true
                    type: string
                  loadBalancerClass:
                    description: As `service.loadBalancerClass`.
                    maxLength: 316
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: |-
                      As `service.loadBalancerSourceRanges`. Include the ranges of pods and Kubernetes nodes: the
                      servers reach each other through their load balancers, too.
                    items:
                      maxLength: 64
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    description: |-
                      `HostPort`: each server has the ports 8300 to 8302 of its Kubernetes node, so it needs a node of
                      its own and the Pod Security level `privileged`. `LoadBalancer`: each server has a Service
                      `NAME-server-N`, whose load balancer must have an IP address and carry TCP and UDP.
                    enum:
                    - HostPort
                    - LoadBalancer
                    type: string
                required:
                - type
                type: object
                x-kubernetes-validations:
                - message: 'annotations, loadBalancerClass and loadBalancerSourceRanges need type: LoadBalancer'
                  rule: self.type == 'LoadBalancer' || !(has(self.annotations) || has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                - message: 'externalTrafficPolicy needs type: LoadBalancer'
                  rule: self.type == 'LoadBalancer' || !has(self.externalTrafficPolicy)
              extraArgs:
                description: |-
                  Additional command-line arguments of all agents, for example `-log-level=debug`. At most 32.
                  Flags that the operator sets are rejected. A change restarts the agents one at a time.
                items:
                  maxLength: 256
                  type: string
                maxItems: 32
                type: array
                x-kubernetes-validations:
                - message: 'extraArgs must not contain flags that the operator sets itself: those that begin with -bootstrap, -server, -data-dir, -join, -retry-join, -rejoin, -node, -bind, -client, -advertise, -datacenter, -config, -http-port, -https-port, -serf-, -pid-file, -dev'
                  rule: self.all(a, !a.matches('^--?(bootstrap|server|data-dir|join|retry-join|rejoin|node|bind|client|advertise|datacenter|config|http-port|https-port|serf-|pid-file|dev)'))
              federation:
                description: |-
                  Federation with other datacenters. Default: none. Requires `externalAccess`. An existing cluster can
                  become the primary datacenter, but only a new cluster can be a secondary.
                nullable: true
                properties:
                  primaryDatacenter:
                    description: |-
                      Name of the primary datacenter, in lower case. The primary owns the ACLs, config entries and gossip
                      key. This cluster is the primary if the name equals `datacenter`.
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9_-]+$
                    type: string
                  secretName:
                    description: |-
                      In a secondary datacenter: the Secret in this namespace that `kubectl consulcluster
                      federation-secret` has exported from the primary.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - primaryDatacenter
                type: object
              gossip:
                description: |-
                  Gossip encryption. Default: enabled, except in existing clusters that were created without
                  encryption.
                nullable: true
                properties:
                  enabled:
                    default: true
                    description: 'Encrypt gossip between agents. Default: true.'
                    type: boolean
                  rotateDays:
                    description: |-
                      Age in days at which the operator replaces a gossip key that it generated: 1 to 3650.
                      Default: never; the annotation `consulcluster.dev/rotate-gossip-key` requests a new key.
                    format: int32
                    maximum: 3650.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  secretRef:
                    description: |-
                      Secret with the gossip encryption key: 16, 24 or 32 bytes in base64, under `key`. When the
                      key in the Secret changes, the agents switch to it without a restart. Default: the operator
                      generates a key.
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
                type: object
              hibernate:
                description: |-
                  Stop all agents and keep the volumes, for example to save the cost of the pods. Default: false.
                  Hibernation waits until all servers are healthy and no snapshot or restore is running. Set `false`
                  to start the cluster again with all its data. Other spec changes wait until the cluster has
                  started. Not allowed with `ephemeral`. `paused` takes precedence.
                type: boolean
              image:
                description: |-
                  Container image of the agents, with a tag or a digest. Default: the image currently in use,
                  or for a new cluster the operator's `--agent-image`.
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                description: 'Image pull policy. Default: `Always` for the tag `latest`, otherwise `IfNotPresent`.'
                enum:
                - Always
                - IfNotPresent
                - Never
                nullable: true
                type: string
              imagePullSecrets:
                description: Secrets in this namespace with the credentials for the image registry. At most 16.
                items:
                  description: LocalObjectReference contains enough information to let you locate the referenced object inside the same namespace.
                  properties:
                    name:
                      description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 16
                type: array
              initContainers:
                description: Init containers of all agent pods.
                items:
                  properties:
                    image:
                      description: Container image, with a tag or a digest.
                      maxLength: 1024
                      type: string
                    name:
                      description: Name of the container.
                      maxLength: 1024
                      type: string
                  required:
                  - image
                  - name
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                maxItems: 8
                type: array
                x-kubernetes-validations:
                - message: initContainers must not be named agent
                  rule: self.all(c, c.name != 'agent')
              jobs:
                description: |-
                  Settings of the pods of Jobs: snapshots, restores and `bootstrap.from`. A change restarts
                  nothing.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: |-
                      Annotations in addition to those of `podMetadata`. They also apply to the Job of
                      `updatePolicy.checkImage`.
                    type: object
                  env:
                    description: |-
                      Environment variables, such as `HTTPS_PROXY`, with the fields of `pod.spec.containers.env`.
                      At most 64.
                    items:
                      properties:
                        name:
                          description: Name of the variable.
                          maxLength: 1024
                          type: string
                        value:
                          description: Its value.
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 64
                    type: array
                    x-kubernetes-validations:
                    - message: 'env must not contain variables that the operator sets itself: POD_IP, POD_NAME, POD_NUMBER, HOST_NAME, CONSUL_HTTP_ADDR, CONSUL_CACERT, AGENT_BOOTSTRAP_PERMIT, AGENT_SET_ASIDE_CLUSTER'
                      rule: self.all(e, !(e.name in ['POD_IP', 'POD_NAME', 'POD_NUMBER', 'HOST_NAME', 'CONSUL_HTTP_ADDR', 'CONSUL_CACERT', 'AGENT_BOOTSTRAP_PERMIT', 'AGENT_SET_ASIDE_CLUSTER']))
                  labels:
                    additionalProperties:
                      type: string
                    description: |-
                      Labels in addition to those of `podMetadata`. They also apply to the Job of
                      `updatePolicy.checkImage`.
                    type: object
                  resources:
                    description: Default CPU and memory requests and limits, for Jobs whose custom resource sets none.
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
              mesh:
                description: |-
                  Control plane of the service mesh: all agents serve Envoy and consul-dataplane by gRPC on port 8502,
                  which accepts only TLS if the cluster has TLS. Default: none. A change restarts the agents one at a
                  time.
                nullable: true
                properties:
                  enabled:
                    default: true
                    description: 'Serve gRPC on port 8502 of all agents. Default: true.'
                    type: boolean
                type: object
              networkPolicy:
                description: |-
                  Create NetworkPolicies that allow only agents of this cluster to reach the agents' Raft and gossip
                  ports. Default: false. The HTTP, HTTPS and gRPC ports stay open to all sources, and so does the DNS
                  port if `dns` is set.
                type: boolean
              nodePrefix:
                description: |-
                  Prefix of the Consul node names, which are `PREFIX-server-0`, `PREFIX-client-0` and so on.
                  Default: the name of this resource. At most 40 characters. Cannot change.
                maxLength: 40
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              nodeSelector:
                additionalProperties:
                  type: string
                description: |-
                  Labels that a Kubernetes node must have to run the pods. The operator adds `kubernetes.io/os: linux`
                  unless that key is set.
                type: object
              openshift:
                description: |-
                  Let OpenShift assign the user and groups of all pods, as its security context constraints
                  require: the pods of the cluster and of its snapshots and restores omit `runAsUser`,
                  `runAsGroup` and `fsGroup`. Default: false. Outside OpenShift, such pods cannot use their
                  volumes. A change restarts the agents one at a time.
                type: boolean
              paused:
                description: 'Stop reconciling: the operator only observes and updates the status. Default: false.'
                type: boolean
              podMetadata:
                description: Additional labels and annotations of all pods. A change restarts the agents one at a time.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations.
                    type: object
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels. Labels that the operator sets take precedence.
                    type: object
                type: object
              podSecurityContext:
                description: Overrides fields in the security context of all pods. `fsGroup` defaults to `runAsUser`.
                nullable: true
                properties:
                  appArmorProfile:
                    description: appArmorProfile is the AppArmor options to use by the containers in this pod. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      localhostProfile:
                        description: localhostProfile indicates a profile loaded on the node that should be used. The profile must be preconfigured on the node to work. Must match the loaded name of the profile. Must be set if and only if type is "Localhost".
                        type: string
                      type:
                        description: |-
                          type indicates which kind of AppArmor profile will be applied. Valid options are:
                            Localhost - a profile pre-loaded on the node.
                            RuntimeDefault - the container runtime's default profile.
                            Unconfined - no AppArmor enforcement.
                        type: string
                    required:
                    - type
                    type: object
                  fsGroup:
                    description: |-
                      A special supplemental group that applies to all containers in a pod. Some volume types allow the Kubelet to change the ownership of that volume to be owned by the pod:

                      1. The owning GID will be the FSGroup 2. The setgid bit is set (new files created in the volume will be owned by FSGroup) 3. The permission bits are OR'd with rw-rw----

                      If unset, the Kubelet will not modify the ownership and permissions of any volume. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  fsGroupChangePolicy:
                    description: 'fsGroupChangePolicy defines behavior of changing ownership and permission of the volume before being exposed inside Pod. This field will only apply to volume types which support fsGroup based ownership(and permissions). It will have no effect on ephemeral volume types such as: secret, configmaps and emptydir. Valid values are "OnRootMismatch" and "Always". If not specified, "Always" is used. Note that this field cannot be set when spec.os.name is windows.'
                    type: string
                  runAsGroup:
                    description: The GID to run the entrypoint of the container process. Uses runtime default if unset. May also be set in SecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence for that container. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  runAsNonRoot:
                    description: Indicates that the container must run as a non-root user. If true, the Kubelet will validate the image at runtime to ensure that it does not run as UID 0 (root) and fail to start the container if it does. If unset or false, no such validation will be performed. May also be set in SecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                    type: boolean
                  runAsUser:
                    description: The UID to run the entrypoint of the container process. Defaults to user specified in image metadata if unspecified. May also be set in SecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence for that container. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  seLinuxChangePolicy:
                    description: |-
                      seLinuxChangePolicy defines how the container's SELinux label is applied to all volumes used by the Pod. It has no effect on nodes that do not support SELinux or to volumes does not support SELinux. Valid values are "MountOption" and "Recursive".

                      "Recursive" means relabeling of all files on all Pod volumes by the container runtime. This may be slow for large volumes, but allows mixing privileged and unprivileged Pods sharing the same volume on the same node.

                      "MountOption" mounts all eligible Pod volumes with `-o context` mount option. This requires all Pods that share the same volume to use the same SELinux label. It is not possible to share the same volume among privileged and unprivileged Pods. Eligible volumes are in-tree FibreChannel and iSCSI volumes, and all CSI volumes whose CSI driver announces SELinux support by setting spec.seLinuxMount: true in their CSIDriver instance. Other volumes are always re-labelled recursively. "MountOption" value is allowed only when SELinuxMount feature gate is enabled.

                      If not specified and SELinuxMount feature gate is enabled, "MountOption" is used. If not specified and SELinuxMount feature gate is disabled, "MountOption" is used for ReadWriteOncePod volumes and "Recursive" for all other volumes.

                      This field affects only Pods that have SELinux label set, either in PodSecurityContext or in SecurityContext of all containers.

                      All Pods that use the same volume should use the same seLinuxChangePolicy, otherwise some pods can get stuck in ContainerCreating state. Note that this field cannot be set when spec.os.name is windows.
                    type: string
                  seLinuxOptions:
                    description: The SELinux context to be applied to all containers. If unspecified, the container runtime will allocate a random SELinux context for each container.  May also be set in SecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence for that container. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      level:
                        description: Level is SELinux level label that applies to the container.
                        type: string
                      role:
                        description: Role is a SELinux role label that applies to the container.
                        type: string
                      type:
                        description: Type is a SELinux type label that applies to the container.
                        type: string
                      user:
                        description: User is a SELinux user label that applies to the container.
                        type: string
                    type: object
                  seccompProfile:
                    description: The seccomp options to use by the containers in this pod. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      localhostProfile:
                        description: localhostProfile indicates a profile defined in a file on the node should be used. The profile must be preconfigured on the node to work. Must be a descending path, relative to the kubelet's configured seccomp profile location. Must be set if type is "Localhost". Must NOT be set for any other type.
                        type: string
                      type:
                        description: |-
                          type indicates which kind of seccomp profile will be applied. Valid options are:

                          Localhost - a profile defined in a file on the node should be used. RuntimeDefault - the container runtime default profile should be used. Unconfined - no profile should be applied.
                        type: string
                    required:
                    - type
                    type: object
                  supplementalGroups:
                    description: A list of groups applied to the first process run in each container, in addition to the container's primary GID and fsGroup (if specified).  If the SupplementalGroupsPolicy feature is enabled, the supplementalGroupsPolicy field determines whether these are in addition to or instead of any group memberships defined in the container image. If unspecified, no additional groups are added, though group memberships defined in the container image may still be used, depending on the supplementalGroupsPolicy field. Note that this field cannot be set when spec.os.name is windows.
                    items:
                      format: int64
                      type: integer
                    type: array
                  supplementalGroupsPolicy:
                    description: Defines how supplemental groups of the first container processes are calculated. Valid values are "Merge" and "Strict". If not specified, "Merge" is used. (Alpha) Using the field requires the SupplementalGroupsPolicy feature gate to be enabled and the container runtime must implement support for this feature. Note that this field cannot be set when spec.os.name is windows.
                    type: string
                  sysctls:
                    description: Sysctls hold a list of namespaced sysctls used for the pod. Pods with unsupported sysctls (by the container runtime) might fail to launch. Note that this field cannot be set when spec.os.name is windows.
                    items:
                      description: Sysctl defines a kernel parameter to be set
                      properties:
                        name:
                          description: Name of a property to set
                          type: string
                        value:
                          description: Value of a property to set
                          type: string
                      required:
                      - name
                      - value
                      type: object
                    type: array
                  windowsOptions:
                    description: The Windows specific settings applied to all containers. If unspecified, the options within a container's SecurityContext will be used. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is linux.
                    properties:
                      gmsaCredentialSpec:
                        description: GMSACredentialSpec is where the GMSA admission webhook (https://github.com/kubernetes-sigs/windows-gmsa) inlines the contents of the GMSA credential spec named by the GMSACredentialSpecName field.
                        type: string
                      gmsaCredentialSpecName:
                        description: GMSACredentialSpecName is the name of the GMSA credential spec to use.
                        type: string
                      hostProcess:
                        description: HostProcess determines if a container should be run as a 'Host Process' container. All of a Pod's containers must have the same effective HostProcess value (it is not allowed to have a mix of HostProcess containers and non-HostProcess containers). In addition, if HostProcess is true then HostNetwork must also be set to true.
                        type: boolean
                      runAsUserName:
                        description: The UserName in Windows to run the entrypoint of the container process. Defaults to the user specified in image metadata if unspecified. May also be set in PodSecurityContext. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                        type: string
                    type: object
                type: object
              priorityClassName:
                description: Priority class of all pods.
                maxLength: 253
                nullable: true
                type: string
              recovery:
                default:
                  moveAsideSecondBootstrap: true
                description: |-
                  Decisions that the operator leaves to an administrator, such as recovery after the loss of a
                  quorum.
                properties:
                  moveAside:
                    description: |-
                      Moves the Raft data of one server aside, so that the server joins again without data. Only
                      for a server that fails to start, has data of another cluster, or is named by the condition
                      `Consistent`. No data is deleted.
                    nullable: true
                    properties:
                      server:
                        description: Consul node name of the server.
                        maxLength: 253
                        minLength: 1
                        type: string
                      token:
                        description: |-
                          Identifies this request, for example by today's date: 1 to 64 letters, digits, `.`, `_` or `-`. The data is moved
                          only once for each token, so use a new token to move it again. The name of the target directory contains the token.
                        maxLength: 64
                        minLength: 1
                        pattern: ^[A-Za-z0-9._-]+$
                        type: string
                    required:
                    - server
                    - token
                    type: object
                  moveAsideSecondBootstrap:
                    default: true
                    description: |-
                      Move aside the data of a server that accidentally bootstrapped a separate cluster, so that
                      it can join this one. Default: true. No data is deleted.
                    type: boolean
                  replaceLostServerAfterSeconds:
                    description: |-
                      How long the node of a server may be unreachable or gone. After that time, the operator gives the
                      server a new pod on another node. If its volume cannot move, the operator deletes the claim, and
                      the server gets the data from the leader. This happens only while all other servers are healthy,
                      and so never to a single server. A claim is only deleted once a node can take the server without
                      holding a majority. The storage must keep a lost node from writing to a moved volume.
                      Choose more than a reboot takes. Default: a lost server is not replaced.
                    format: uint32
                    maximum: 604800.0
                    minimum: 30.0
                    nullable: true
                    type: integer
                  survivor:
                    description: |-
                      Node name of the server whose data a quorum recovery must keep. If the condition `Stalled` proposes
                      another server, the recovery does not start. Default: any server. When you clone a cluster's
                      volumes, this field selects the server whose data is used; the default is then the first server
                      with a volume.
                    maxLength: 253
                    nullable: true
                    type: string
                  token:
                    description: |-
                      Confirms one recovery after the loss of a quorum. Also confirms the use of volumes that were
                      cloned or moved from another ConsulCluster. Use the code that the condition `Stalled` shows. The
                      code is only valid for that one situation, so a code left in the spec has no effect later.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              resources:
                description: |-
                  CPU and memory requests and limits of each server. New clusters request 100m and 128Mi by default;
                  `{}` requests nothing. Running servers are resized in place where Kubernetes supports it. Otherwise
                  they restart one at a time.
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
              restoreFrom:
                description: |-
                  Snapshot that a new cluster starts with. Until it is restored, the cluster is not `Ready`, its
                  Services have no endpoints, and the field can be corrected. It is ignored if the servers
                  already have data.
                nullable: true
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
              serverPods:
                description: |-
                  Settings that apply only to the servers. A change restarts them one at a time, unless it
                  only affects reloadable keys in `config`.
                nullable: true
                properties:
                  config:
                    description: Merged over `spec.config`.
                    properties:
                      addresses:
                        description: Set by the operator; not allowed here.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      advertise_addr:
                        description: Set by the operator; not allowed here.
                        type: string
                      advertise_addr_wan:
                        description: Not allowed with `externalAccess`, which sets it.
                        type: string
                      bind_addr:
                        description: Set by the operator; not allowed here.
                        type: string
                      bootstrap:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      bootstrap_expect:
                        description: Set by the operator; not allowed here.
                        type: integer
                      client_addr:
                        description: Set by the operator; not allowed here.
                        type: string
                      data_dir:
                        description: Set by the operator; not allowed here.
                        type: string
                      datacenter:
                        description: Set by the operator; not allowed here.
                        type: string
                      dev_mode:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      domain:
                        description: Set by the operator; not allowed here.
                        type: string
                      leave_on_terminate:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      node_id:
                        description: Set by the operator; not allowed here.
                        type: string
                      node_name:
                        description: Set by the operator; not allowed here.
                        type: string
                      pid_file:
                        description: Set by the operator; not allowed here.
                        type: string
                      ports:
                        description: Set by the operator; not allowed here.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      primary_datacenter:
                        description: Not allowed with `federation`, which sets it.
                        type: string
                      rejoin_after_leave:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      retry_join:
                        description: Set by the operator; not allowed here.
                        items:
                          type: string
                        maxItems: 64
                        type: array
                      server:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      skip_leave_on_interrupt:
                        description: Set by the operator; not allowed here.
                        type: boolean
                      start_join:
                        description: Set by the operator; not allowed here.
                        items:
                          type: string
                        maxItems: 64
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    x-kubernetes-validations:
                    - fieldPath: .bootstrap
                      message: remove keys that the operator sets
                      rule: '!has(self.bootstrap)'
                    - fieldPath: .bootstrap_expect
                      message: remove keys that the operator sets
                      rule: '!has(self.bootstrap_expect)'
                    - fieldPath: .server
                      message: remove keys that the operator sets
                      rule: '!has(self.server)'
                    - fieldPath: .data_dir
                      message: remove keys that the operator sets
                      rule: '!has(self.data_dir)'
                    - fieldPath: .start_join
                      message: remove keys that the operator sets
                      rule: '!has(self.start_join)'
                    - fieldPath: .retry_join
                      message: remove keys that the operator sets
                      rule: '!has(self.retry_join)'
                    - fieldPath: .rejoin_after_leave
                      message: remove keys that the operator sets
                      rule: '!has(self.rejoin_after_leave)'
                    - fieldPath: .node_name
                      message: remove keys that the operator sets
                      rule: '!has(self.node_name)'
                    - fieldPath: .node_id
                      message: remove keys that the operator sets
                      rule: '!has(self.node_id)'
                    - fieldPath: .datacenter
                      message: remove keys that the operator sets
                      rule: '!has(self.datacenter)'
                    - fieldPath: .domain
                      message: remove keys that the operator sets
                      rule: '!has(self.domain)'
                    - fieldPath: .bind_addr
                      message: remove keys that the operator sets
                      rule: '!has(self.bind_addr)'
                    - fieldPath: .client_addr
                      message: remove keys that the operator sets
                      rule: '!has(self.client_addr)'
                    - fieldPath: .advertise_addr
                      message: remove keys that the operator sets
                      rule: '!has(self.advertise_addr)'
                    - fieldPath: .addresses
                      message: remove keys that the operator sets
                      rule: '!has(self.addresses)'
                    - fieldPath: .ports
                      message: remove keys that the operator sets
                      rule: '!has(self.ports)'
                    - fieldPath: .pid_file
                      message: remove keys that the operator sets
                      rule: '!has(self.pid_file)'
                    - fieldPath: .leave_on_terminate
                      message: remove keys that the operator sets
                      rule: '!has(self.leave_on_terminate)'
                    - fieldPath: .skip_leave_on_interrupt
                      message: remove keys that the operator sets
                      rule: '!has(self.skip_leave_on_interrupt)'
                    - fieldPath: .dev_mode
                      message: remove keys that the operator sets
                      rule: '!has(self.dev_mode)'
                    - fieldPath: .advertise_addr_wan
                      message: move federation keys to spec.config
                      rule: '!has(self.advertise_addr_wan)'
                    - fieldPath: .primary_datacenter
                      message: move federation keys to spec.config
                      rule: '!has(self.primary_datacenter)'
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Merged over `spec.nodeSelector`.
                    type: object
                  priorityClassName:
                    description: Replaces `spec.priorityClassName`.
                    maxLength: 253
                    nullable: true
                    type: string
                  tolerations:
                    description: Replaces `spec.tolerations`.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 32
                    nullable: true
                    type: array
                type: object
              servers:
                default: 3
                description: |-
                  Number of servers: 1, 3, 5 or 7. Default: 3. A single server has no fault tolerance. The number
                  can change by at most two at a time, for example from 3 to 5.
                format: int32
                maximum: 7.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: 'servers must be 1, 3, 5 or 7: an even number tolerates no more failures than the odd number below it'
                  rule: self in [1, 3, 5, 7]
                - message: servers changes by at most two at a time
                  rule: self - oldSelf <= 2 && oldSelf - self <= 2
              service:
                description: Service `NAME`, through which applications reach the HTTP API of the servers.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations, for example for a cloud's load balancer.
                    type: object
                  externalTrafficPolicy:
                    description: |-
                      Whether connections from outside may be forwarded to another Kubernetes node. `Local` keeps the
                      client's address. Only for types `NodePort` and `LoadBalancer`. Default: `Cluster`.
                    enum:
                    - Cluster
                    - Local
                    nullable: true
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels. Labels that the operator sets take precedence.
                    type: object
                  loadBalancerClass:
                    description: |-
                      Class of the load balancer, for example `example.com/internal`. Only for type
                      `LoadBalancer`. Default: the Kubernetes cluster's own. A change replaces the load balancer.
                    maxLength: 316
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: |-
                      Networks that the load balancer accepts connections from, for example `10.0.0.0/8`. Only for
                      type `LoadBalancer`, and only if the load balancer supports it. At most 64. Default: all.
                    items:
                      maxLength: 64
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    default: ClusterIP
                    description: |-
                      Type of the Service. Default: `ClusterIP`, which is only reachable inside the Kubernetes
                      cluster.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'loadBalancerClass and loadBalancerSourceRanges need type: LoadBalancer'
                  rule: self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                - message: 'externalTrafficPolicy needs type: NodePort or LoadBalancer'
                  rule: self.type != 'ClusterIP' || !has(self.externalTrafficPolicy)
              serviceAccountName:
                description: |-
                  Existing ServiceAccount of all pods. Default: the operator creates a ServiceAccount without
                  permissions. Its token is not mounted. A change restarts the agents one at a time.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              sidecars:
                description: |-
                  Additional containers of the server pods, with the fields of `pod.spec.containers`. At most 8.
                  They can mount `volumes` and the operator's own volumes. A change restarts the servers one at
                  a time.
                items:
                  properties:
                    image:
                      description: Container image, with a tag or a digest.
                      maxLength: 1024
                      type: string
                    name:
                      description: Name of the container.
                      maxLength: 1024
                      type: string
                  required:
                  - image
                  - name
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                maxItems: 8
                type: array
                x-kubernetes-validations:
                - message: sidecars must not be named agent, which is the name of the server container
                  rule: self.all(c, c.name != 'agent')
              stateQuota:
                description: |-
                  Size of the state at which the servers refuse writes that add data. Use a size such as `512Mi`,
                  `auto` for a share of the smallest server's memory, or `warn` for warnings only. Default: `auto`
                  for new clusters, `warn` for clusters cloned from volumes. A change restarts no agent.
                nullable: true
                pattern: ^(auto|warn|[1-9][0-9]{0,5}(Mi|Gi|Ti))$
                type: string
              storage:
                description: Persistent volumes of the servers.
                nullable: true
                properties:
                  retain:
                    default:
                      whenDeleted: Retain
                      whenScaled: Retain
                    description: Whether volumes that are no longer needed are kept.
                    properties:
                      whenDeleted:
                        default: Retain
                        description: |-
                          What happens to the volumes when this resource is deleted: `Retain` or `Delete`. Default:
                          `Retain`.
                        enum:
                        - Retain
                        - Delete
                        type: string
                      whenScaled:
                        default: Retain
                        description: 'What happens to unused volumes when `servers` is reduced: `Retain` or `Delete`. Default: `Retain`.'
                        enum:
                        - Retain
                        - Delete
                        type: string
                    type: object
                  size:
                    default: 10Gi
                    description: |-
                      Size of the volume of each server, for example `10Gi`. Default: `10Gi`. Volumes grow if
                      their StorageClass allows it, and never shrink.
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: storage.size must be a quantity above 0, such as 10Gi
                      rule: isQuantity(string(self)) && quantity(string(self)).isGreaterThan(quantity('0'))
                  storageClassName:
                    description: |-
                      StorageClass of the volumes. Default: the default class of the Kubernetes cluster. Cannot
                      change.
                    maxLength: 253
                    nullable: true
                    type: string
                type: object
              tls:
                description: |-
                  TLS for HTTP and for RPC between agents. Default: enabled for new clusters, with certificates that
                  the operator issues. An existing cluster without TLS stays without TLS.
                nullable: true
                properties:
                  caBundle:
                    description: Publish the CA certificates in the ConfigMap `NAME-ca-bundle`.
                    nullable: true
                    properties:
                      propagationSeconds:
                        description: 'Time for applications to load a new CA before agents use it. Default: 300.'
                        format: int64
                        maximum: 604800.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                    type: object
                  certificateDays:
                    default: 365
                    description: |-
                      Lifetime in days of certificates that the operator issues: 1 to 3650. Default: 365. They are
                      renewed when a third of the lifetime is left.
                    format: int32
                    maximum: 3650.0
                    minimum: 1.0
                    type: integer
                  certificateNames:
                    description: |-
                      Additional DNS names in the servers' certificate that the operator issues, such as `consul.example.com`
                      or `*.example.com`. At most 16. When you add a name, the operator reissues the certificates without a
                      restart.
                    items:
                      maxLength: 253
                      pattern: ^((\*\.)?([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)+)?[a-z]([-a-z0-9]{0,61}[a-z0-9])?$
                      type: string
                    maxItems: 16
                    type: array
                  clientSecretRef:
                    description: |-
                      Secret with `ca.crt`, `tls.crt` and `tls.key` of the client agents. Required for mode
                      `Secret` if there are client agents. The certificate needs the DNS names
                      `client.DATACENTER.DOMAIN` and `localhost`.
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
                  clusterDomain:
                    description: |-
                      DNS domain of the Kubernetes cluster, for the names in certificates that the operator issues.
                      Default: `cluster.local`. A change replaces the certificates without a restart.
                    maxLength: 128
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  httpsOnly:
                    default: true
                    description: |-
                      Disable HTTP on port 8500 when TLS is fully enabled, so that agents only serve HTTPS on port
                      8501. Default: true.
                    type: boolean
                  mode:
                    default: Generated
                    description: 'Source of the certificates. Default: `Generated`.'
                    enum:
                    - Disabled
                    - Generated
                    - Secret
                    type: string
                  secretRef:
                    description: |-
                      Secret with `ca.crt`, `tls.crt` and `tls.key` of the servers. Required for mode `Secret`.
                      The certificate needs the DNS names `server.DATACENTER.DOMAIN` and `localhost`, and the
                      usages server auth and client auth. cert-manager can maintain the Secret: renewed
                      certificates are loaded without a restart.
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
                type: object
              tolerations:
                description: Tolerations of all pods. At most 32.
                items:
                  description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                  properties:
                    effect:
                      description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                      type: string
                    key:
                      description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                      type: string
                    operator:
                      description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                      type: string
                    tolerationSeconds:
                      description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                      format: int64
                      type: integer
                    value:
                      description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                      type: string
                  type: object
                maxItems: 32
                type: array
              topologySpreadConstraints:
                description: |-
                  Topology spread constraints of the server pods. At most 8. Default: without
                  `affinity.podAntiAffinity`, the servers of new clusters prefer different zones.
                items:
                  description: TopologySpreadConstraint specifies how to spread matching pods among the given topology.
                  properties:
                    labelSelector:
                      description: LabelSelector is used to find matching pods. Pods that match this label selector are counted to determine the number of pods in their corresponding topology domain.
                      properties:
                        matchExpressions:
                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                          items:
                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                            properties:
                              key:
                                description: key is the label key that the selector applies to.
                                type: string
                              operator:
                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                type: string
                              values:
                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                items:
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                          type: array
                        matchLabels:
                          additionalProperties:
                            type: string
                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                          type: object
                      type: object
                    matchLabelKeys:
                      description: |-
                        MatchLabelKeys is a set of pod label keys to select the pods over which spreading will be calculated. The keys are used to lookup values from the incoming pod labels, those key-value labels are ANDed with labelSelector to select the group of existing pods over which spreading will be calculated for the incoming pod. The same key is forbidden to exist in both MatchLabelKeys and LabelSelector. MatchLabelKeys cannot be set when LabelSelector isn't set. Keys that don't exist in the incoming pod labels will be ignored. A null or empty list means only match against labelSelector.

                        This is a beta field and requires the MatchLabelKeysInPodTopologySpread feature gate to be enabled (enabled by default).
                      items:
                        type: string
                      type: array
                    maxSkew:
                      description: 'MaxSkew describes the degree to which pods may be unevenly distributed. When `whenUnsatisfiable=DoNotSchedule`, it is the maximum permitted difference between the number of matching pods in the target topology and the global minimum. The global minimum is the minimum number of matching pods in an eligible domain or zero if the number of eligible domains is less than MinDomains. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 2/2/1: In this case, the global minimum is 1. | zone1 | zone2 | zone3 | |  P P  |  P P  |   P   | - if MaxSkew is 1, incoming pod can only be scheduled to zone3 to become 2/2/2; scheduling it onto zone1(zone2) would make the ActualSkew(3-1) on zone1(zone2) violate MaxSkew(1). - if MaxSkew is 2, incoming pod can be scheduled onto any zone. When `whenUnsatisfiable=ScheduleAnyway`, it is used to give higher precedence to topologies that satisfy it. It''s a required field. Default value is 1 and 0 is not allowed.'
                      format: int32
                      type: integer
                    minDomains:
                      description: |-
                        MinDomains indicates a minimum number of eligible domains. When the number of eligible domains with matching topology keys is less than minDomains, Pod Topology Spread treats "global minimum" as 0, and then the calculation of Skew is performed. And when the number of eligible domains with matching topology keys equals or greater than minDomains, this value has no effect on scheduling. As a result, when the number of eligible domains is less than minDomains, scheduler won't schedule more than maxSkew Pods to those domains. If value is nil, the constraint behaves as if MinDomains is equal to 1. Valid values are integers greater than 0. When value is not nil, WhenUnsatisfiable must be DoNotSchedule.

                        For example, in a 3-zone cluster, MaxSkew is set to 2, MinDomains is set to 5 and pods with the same labelSelector spread as 2/2/2: | zone1 | zone2 | zone3 | |  P P  |  P P  |  P P  | The number of domains is less than 5(MinDomains), so "global minimum" is treated as 0. In this situation, new pod with the same labelSelector cannot be scheduled, because computed skew will be 3(3 - 0) if new Pod is scheduled to any of the three zones, it will violate MaxSkew.
                      format: int32
                      type: integer
                    nodeAffinityPolicy:
                      description: |-
                        NodeAffinityPolicy indicates how we will treat Pod's nodeAffinity/nodeSelector when calculating pod topology spread skew. Options are: - Honor: only nodes matching nodeAffinity/nodeSelector are included in the calculations. - Ignore: nodeAffinity/nodeSelector are ignored. All nodes are included in the calculations.

                        If this value is nil, the behavior is equivalent to the Honor policy.
                      type: string
                    nodeTaintsPolicy:
                      description: |-
                        NodeTaintsPolicy indicates how we will treat node taints when calculating pod topology spread skew. Options are: - Honor: nodes without taints, along with tainted nodes for which the incoming pod has a toleration, are included. - Ignore: node taints are ignored. All nodes are included.

                        If this value is nil, the behavior is equivalent to the Ignore policy.
                      type: string
                    topologyKey:
                      description: TopologyKey is the key of node labels. Nodes that have a label with this key and identical values are considered to be in the same topology. We consider each <key, value> as a "bucket", and try to put balanced number of pods into each bucket. We define a domain as a particular instance of a topology. Also, we define an eligible domain as a domain whose nodes meet the requirements of nodeAffinityPolicy and nodeTaintsPolicy. e.g. If TopologyKey is "kubernetes.io/hostname", each Node is a domain of that topology. And, if TopologyKey is "topology.kubernetes.io/zone", each zone is a domain of that topology. It's a required field.
                      type: string
                    whenUnsatisfiable:
                      description: |-
                        WhenUnsatisfiable indicates how to deal with a pod if it doesn't satisfy the spread constraint. - DoNotSchedule (default) tells the scheduler not to schedule it. - ScheduleAnyway tells the scheduler to schedule the pod in any location,
                          but giving higher precedence to topologies that would help reduce the
                          skew.
                        A constraint is considered "Unsatisfiable" for an incoming pod if and only if every possible node assignment for that pod would violate "MaxSkew" on some topology. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 3/1/1: | zone1 | zone2 | zone3 | | P P P |   P   |   P   | If WhenUnsatisfiable is set to DoNotSchedule, incoming pod can only be scheduled to zone2(zone3) to become 3/2/1(3/1/2) as ActualSkew(2-1) on zone2(zone3) satisfies MaxSkew(1). In other words, the cluster can still be imbalanced, but scheduler won't make it *more* imbalanced. It's a required field.
                      type: string
                  required:
                  - maxSkew
                  - topologyKey
                  - whenUnsatisfiable
                  type: object
                maxItems: 8
                type: array
              updatePolicy:
                default:
                  minReadySeconds: 2
                  maxLag: 1000
                description: How running servers are replaced.
                properties:
                  checkImage:
                    description: |-
                      Check a new image, configuration or pod with a short Job before any agent gets it: the image must be
                      pullable, accept the configuration, and support the cluster's data format. Default: true.
                    nullable: true
                    type: boolean
                  maxLag:
                    default: 1000
                    description: |-
                      Maximum number of log entries by which a server may trail the leader and still count as
                      caught up: 0 to 1000000. Default: 1000.
                    format: int64
                    maximum: 1000000.0
                    minimum: 0.0
                    type: integer
                  minReadySeconds:
                    default: 2
                    description: |-
                      Seconds that an updated server must stay ready before the next server is updated: 0 to 3600.
                      Default: 2. The first updated server must stay ready for at least 15 seconds.
                    format: int32
                    maximum: 3600.0
                    minimum: 0.0
                    type: integer
                  pauseBefore:
                    description: |-
                      The operator pauses before it enters this phase, and continues when you remove the field. Default: no
                      pause.
                    enum:
                    - Rotating
                    - Updating
                    - Scaling
                    nullable: true
                    type: string
                  progressDeadlineSeconds:
                    description: |-
                      Seconds that the operator waits for a pod or for Kubernetes before it rolls a change back or reports `Stalled`:
                      10 to 86400. Default: 600.
                    format: int32
                    maximum: 86400.0
                    minimum: 10.0
                    nullable: true
                    type: integer
                  snapshotBeforeChange:
                    description: |-
                      Take a snapshot before the servers change to another image, and before they are scaled down.
                      Requires a ConsulSnapshotSchedule that is not suspended, and uses that schedule's destination.
                      Default: true.
                    nullable: true
                    type: boolean
                type: object
              volumeMounts:
                description: |-
                  Mounts of `volumes` in all agent containers, with the fields of
                  `pod.spec.containers.volumeMounts`. At most 32. Paths under `/consul` are rejected. A change
                  restarts the agents one at a time.
                items:
                  properties:
                    mountPath:
                      description: Path in the container.
                      maxLength: 1024
                      type: string
                    name:
                      description: Name of the volume.
                      maxLength: 1024
                      type: string
                  required:
                  - mountPath
                  - name
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                maxItems: 32
                type: array
                x-kubernetes-validations:
                - message: volumeMounts must not be in /consul, where the operator mounts its own volumes
                  rule: self.all(m, m.mountPath != '/consul' && !m.mountPath.startsWith('/consul/'))
              volumes:
                description: |-
                  Additional volumes of all pods, with the fields of `pod.spec.volumes`. At most 32. The names
                  of the operator's own volumes are rejected. A change restarts the agents one at a time.
                items:
                  properties:
                    name:
                      description: Name of the volume.
                      maxLength: 1024
                      type: string
                  required:
                  - name
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                maxItems: 32
                type: array
                x-kubernetes-validations:
                - message: 'volumes must not have the names of the operator''s own volumes: data, config, secure'
                  rule: self.all(v, !(v.name in ['data', 'config', 'secure']))
            type: object
            x-kubernetes-validations:
            - message: 'ephemeral storage is only allowed with servers: 1'
              rule: '!has(self.ephemeral) || !self.ephemeral || self.servers == 1'
            - message: ephemeral cannot change
              rule: (has(self.ephemeral) && self.ephemeral) == (has(oldSelf.ephemeral) && oldSelf.ephemeral)
            - message: 'hibernate needs persistent storage: ephemeral data would be lost'
              rule: '!(has(self.hibernate) && self.hibernate && has(self.ephemeral) && self.ephemeral)'
            - message: storage.storageClassName cannot change
              rule: '(has(self.storage) && has(self.storage.storageClassName) ? self.storage.storageClassName : '''') == (has(oldSelf.storage) && has(oldSelf.storage.storageClassName) ? oldSelf.storage.storageClassName : '''')'
            - message: nodePrefix cannot change
              rule: has(self.nodePrefix) == has(oldSelf.nodePrefix) && (!has(self.nodePrefix) || self.nodePrefix == oldSelf.nodePrefix)
            - message: gossip encryption cannot be disabled again
              rule: '!has(oldSelf.gossip) || !oldSelf.gossip.enabled || (has(self.gossip) && self.gossip.enabled)'
            - message: 'tls.secretRef is required with mode: Secret, and not allowed otherwise'
              rule: '!has(self.tls) || (self.tls.mode == ''Secret'') == has(self.tls.secretRef)'
            - message: tls.clientSecretRef is needed if there are client agents
              rule: '!has(self.tls) || self.tls.mode != ''Secret'' || has(self.tls.clientSecretRef) || (self.clients == 0 && !(has(self.clientDaemonSet) && self.clientDaemonSet))'
            - message: restoreFrom needs a snapshot, or a destination
              rule: '!has(self.restoreFrom) || has(self.restoreFrom.snapshot) || has(self.restoreFrom.destination)'
            - message: 'remove tls.caBundle with mode: Disabled'
              rule: '!has(self.tls) || self.tls.mode != ''Disabled'' || !has(self.tls.caBundle)'
            - message: 'clientPods.hostPorts and clientPods.hostPath need clientDaemonSet: true; to keep the data of the pods of spec.clients, use clientPods.storage'
              rule: '!has(self.clientPods) || !(has(self.clientPods.hostPath) || (has(self.clientPods.hostPorts) && self.clientPods.hostPorts)) || (has(self.clientDaemonSet) && self.clientDaemonSet)'
            - message: 'clientPods.storage cannot change while there are clients, because the volume claim templates of a StatefulSet are immutable: set clients: 0 first'
              rule: 'oldSelf.clients == 0 || ((has(self.clientPods) && has(self.clientPods.storage)) ? (has(oldSelf.clientPods) && has(oldSelf.clientPods.storage) && self.clientPods.storage == oldSelf.clientPods.storage) : !(has(oldSelf.clientPods) && has(oldSelf.clientPods.storage)))'
            - message: 'externalAccess needs clients: 0, because every gossip member must reach every other, and client pods have no external address: use clientDaemonSet, or set externalAccess.agents: false if only other datacenters connect'
              rule: '!has(self.externalAccess) || !self.externalAccess.agents || self.clients == 0'
            - message: 'networkPolicy would block the gossip of external agents: remove it and use a firewall, or set externalAccess.agents: false if only other datacenters connect'
              rule: '!has(self.externalAccess) || !self.externalAccess.agents || !has(self.networkPolicy) || !self.networkPolicy'
            - message: 'networkPolicy would block servers that still use their external addresses: change externalAccess first, and set networkPolicy when the cluster is Ready again'
              rule: '!has(oldSelf.externalAccess) || !oldSelf.externalAccess.agents || !has(self.networkPolicy) || !self.networkPolicy'
            - message: 'externalAccess sets the advertised addresses: remove advertise_addr and advertise_addr_wan from config and extraArgs'
              rule: '!has(self.externalAccess) || ((!has(self.config) || !has(self.config.advertise_addr_wan)) && (!has(self.extraArgs) || self.extraArgs.all(a, !a.contains(''advertise_addr''))))'
            - message: 'dnsConfig.nameservers allows at most three addresses, and needs at least one with dnsPolicy: None'
              rule: 'has(self.dnsConfig) && has(self.dnsConfig.nameservers) && size(self.dnsConfig.nameservers) > 0 ? size(self.dnsConfig.nameservers) <= 3 : !has(self.dnsPolicy) || self.dnsPolicy != ''None'''
            - message: 'dnsPolicy: None must resolve Services: add the cluster domain, such as cluster.local, to dnsConfig.searches, and set the option ndots to 5'
              rule: '!has(self.dnsPolicy) || self.dnsPolicy != ''None'' || (has(self.dnsConfig) && has(self.dnsConfig.searches) && size(self.dnsConfig.searches) > 0)'
            - message: 'runAsUser: 0 needs runAsNonRoot: false in the same security context'
              rule: '(has(self.containerSecurityContext) && has(self.containerSecurityContext.runAsUser) ? self.containerSecurityContext.runAsUser != 0 : !has(self.podSecurityContext) || !has(self.podSecurityContext.runAsUser) || self.podSecurityContext.runAsUser != 0) || (has(self.containerSecurityContext) && has(self.containerSecurityContext.runAsNonRoot) ? !self.containerSecurityContext.runAsNonRoot : has(self.podSecurityContext) && has(self.podSecurityContext.runAsNonRoot) && !self.podSecurityContext.runAsNonRoot)'
            - message: 'mesh sets the gRPC ports, so extraArgs must not mention grpc: remove the ports, and move other gRPC settings to config'
              rule: '!has(self.mesh) || !self.mesh.enabled || !has(self.extraArgs) || self.extraArgs.all(a, !a.lowerAscii().contains(''grpc''))'
            - message: 'mesh uses port 8502: choose another externalAccess.clientGossipPort, such as 8303'
              rule: '!has(self.mesh) || !self.mesh.enabled || !has(self.externalAccess) || !has(self.externalAccess.clientGossipPort) || self.externalAccess.clientGossipPort != 8502'
            - message: 'federation needs externalAccess, so that other datacenters can reach this cluster''s servers: set externalAccess, with agents: false if no external agents join'
              rule: '!has(self.federation) || has(self.externalAccess)'
            - message: 'federation needs gossip encryption, TLS and ACLs: enable gossip, tls and acl'
              rule: '!has(self.federation) || ((!has(self.gossip) || self.gossip.enabled) && (!has(self.tls) || self.tls.mode != ''Disabled'') && (!has(self.acl) || self.acl.enabled))'
            - message: 'federation.secretName is required in a secondary datacenter, and not allowed in the primary: check datacenter, and export the Secret with kubectl consulcluster federation-secret'
              rule: '!has(self.federation) || (self.datacenter.lowerAscii() == self.federation.primaryDatacenter) != has(self.federation.secretName)'
            - message: 'a secondary datacenter uses the gossip key of the primary: set gossip.secretRef and gossip.rotateDays only in the primary'
              rule: '!has(self.federation) || !has(self.federation.secretName) || !has(self.gossip) || !(has(self.gossip.secretRef) || has(self.gossip.rotateDays))'
            - message: 'federation.primaryDatacenter sets primary_datacenter: remove that key from config'
              rule: '!has(self.federation) || !has(self.config) || !has(self.config.primary_datacenter)'
            - message: 'federation: the primary of a secondary datacenter is fixed at creation, because the secondary uses the primary''s ACLs: create another ConsulCluster instead'
              rule: '(has(self.federation) && has(self.federation.secretName) ? self.federation.primaryDatacenter : '''') == (has(oldSelf.federation) && has(oldSelf.federation.secretName) ? oldSelf.federation.primaryDatacenter : '''')'
            - message: 'bootstrap.from is only used when the cluster is created: it can be corrected or removed, but not added'
              rule: '!has(self.bootstrap) || !has(self.bootstrap.from) || (has(oldSelf.bootstrap) && has(oldSelf.bootstrap.from))'
            - message: 'bootstrap.from is not allowed with restoreFrom: set only one of them'
              rule: '!has(self.bootstrap) || !has(self.bootstrap.from) || !has(self.restoreFrom)'
          status:
            default:
              clients: 0
              readyServers: 0
              servers: 0
              voters: 0
              observedGeneration: -1
            description: Observed state of a Consul cluster.
            nullable: true
            properties:
              alarms:
                description: Alarms of the servers, the most severe first. The condition `Consistent` has them as text.
                items:
                  description: An alarm of the servers.
                  properties:
                    message:
                      description: What was found, and what to do. It may change while the alarm lasts.
                      maxLength: 2048
                      type: string
                    node:
                      description: Name of the affected node.
                      maxLength: 253
                      type: string
                    reason:
                      description: |-
                        `DivergedHistory`, `StateMismatch`, `DuplicateIdentity` or `ForeignCluster`. Later releases
                        may add others.
                      maxLength: 64
                      type: string
                  required:
                  - message
                  - node
                  - reason
                  type: object
                maxItems: 10
                type: array
              bootstrapServer:
                description: The only server that may bootstrap the cluster. Recorded before that server starts.
                nullable: true
                properties:
                  name:
                    description: Node name.
                    maxLength: 253
                    type: string
                  podUID:
                    description: UID of its pod.
                    maxLength: 64
                    nullable: true
                    type: string
                  pvcUID:
                    description: UID of its PersistentVolumeClaim.
                    maxLength: 64
                    nullable: true
                    type: string
                required:
                - name
                type: object
              catalogSync:
                description: State of `spec.catalogSync`. For details, see the ConsulCatalogSync named after this cluster.
                nullable: true
                properties:
                  message:
                    description: Explanation of `reason`, with the remedy.
                    type: string
                  reason:
                    description: '`Synced`, or the reason why the sync is incomplete.'
                    type: string
                required:
                - message
                - reason
                type: object
              clients:
                default: 0
                description: Number of client agents that are running and alive in gossip.
                format: int32
                type: integer
              clusterID:
                description: |-
                  ID that the cluster got at its bootstrap. The ID changes only if you confirm that this cluster is
                  a clone of another cluster.
                maxLength: 36
                nullable: true
                type: string
              conditions:
                description: |-
                  Conditions such as `Ready`, `Reconciling` and `Stalled`. Those that need an agent's answer, such as
                  `Available`, are `Unknown` while no agent responds. `ObjectsApplied` lists objects that cannot be applied.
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
              copied:
                description: Progress of `spec.bootstrap.from`.
                nullable: true
                properties:
                  completionTime:
                    description: Time when the copy was completed.
                    format: date-time
                    nullable: true
                    type: string
                  from:
                    description: URL of the other cluster. Absent if the copy was skipped.
                    maxLength: 512
                    nullable: true
                    type: string
                  kinds:
                    description: Counts for each kind of object, as the last attempt reported them.
                    items:
                      description: Counts for one kind of object.
                      properties:
                        kind:
                          description: Kind, for example `keys` or `policies`.
                          maxLength: 64
                          type: string
                        leftOut:
                          default: 0
                          description: Number of objects skipped intentionally.
                          format: int64
                          type: integer
                        total:
                          default: 0
                          description: Number of objects in the source cluster.
                          format: int64
                          type: integer
                        written:
                          default: 0
                          description: Number of objects written to this cluster.
                          format: int64
                          type: integer
                      required:
                      - kind
                      type: object
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - kind
                    x-kubernetes-list-type: map
                  leftOut:
                    description: The first objects that were skipped, with the reason. The log of the Job has all of them.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  message:
                    description: Progress, result or error.
                    maxLength: 32768
                    nullable: true
                    type: string
                  phase:
                    default: Pending
                    description: '`Pending` while the copy waits to start or to be retried, `Running`, or `Completed`.'
                    enum:
                    - Pending
                    - Running
                    - Completed
                    - Failed
                    type: string
                type: object
              failureTolerance:
                description: Number of Kubernetes nodes that can fail without a loss of the quorum. Absent without a leader.
                format: int32
                nullable: true
                type: integer
              flagged:
                description: Node name of the server that runs with `-bootstrap`, if there is one.
                maxLength: 253
                nullable: true
                type: string
              foreign:
                description: Servers of other clusters in the same gossip pool. They are never added as peers.
                items:
                  description: A server of another cluster in the same gossip pool.
                  properties:
                    address:
                      description: Gossip address.
                      maxLength: 253
                      type: string
                    clusterID:
                      description: ID of the cluster that it belongs to.
                      maxLength: 36
                      nullable: true
                      type: string
                    name:
                      description: Consul node name.
                      maxLength: 253
                      type: string
                  required:
                  - address
                  - name
                  type: object
                maxItems: 64
                type: array
              image:
                description: Image of a server that runs `version`.
                maxLength: 1024
                nullable: true
                type: string
              lastBackup:
                description: Latest verified snapshot.
                nullable: true
                properties:
                  index:
                    description: Raft index of the snapshot.
                    format: int64
                    type: integer
                  name:
                    description: Name of the ConsulSnapshot.
                    maxLength: 253
                    nullable: true
                    type: string
                  sizeBytes:
                    description: Size in bytes.
                    format: int64
                    type: integer
                  time:
                    description: Time of the verification.
                    format: date-time
                    type: string
                required:
                - index
                - sizeBytes
                - time
                type: object
              lastLogIndex:
                description: |-
                  Last Raft log index of the leader when the status was written. The value can lag, because a new
                  index does not trigger a status update.
                format: int64
                nullable: true
                type: integer
              leader:
                description: Node name of the Raft leader.
                maxLength: 253
                nullable: true
                type: string
              lostServers:
                description: The servers whose node is unreachable or gone. Only with `spec.recovery.replaceLostServerAfterSeconds`.
                items:
                  description: A server whose node is unreachable or gone.
                  properties:
                    node:
                      description: The Kubernetes node.
                      type: string
                    server:
                      description: Consul node name of the server.
                      type: string
                    since:
                      description: When the node became unreachable, or the operator found that it was deleted.
                      format: date-time
                      type: string
                  required:
                  - node
                  - server
                  - since
                  type: object
                type: array
              members:
                description: Servers of this cluster.
                items:
                  description: One server of this cluster.
                  properties:
                    address:
                      description: Advertised address of the server.
                      maxLength: 253
                      nullable: true
                      type: string
                    bootstrapFlag:
                      default: false
                      description: Whether the server runs with `-bootstrap`.
                      type: boolean
                    clusterID:
                      description: ID of the cluster that the server belongs to.
                      maxLength: 36
                      nullable: true
                      type: string
                    lastLogIndex:
                      description: |-
                        Last Raft log index when the status was written. The value can lag, because a new index does not
                        trigger a status update.
                      format: int64
                      nullable: true
                      type: integer
                    name:
                      description: Consul node name.
                      maxLength: 253
                      type: string
                    node:
                      description: The Kubernetes node that the server runs on, or ran on last.
                      maxLength: 253
                      nullable: true
                      type: string
                    nodeID:
                      description: Consul node ID.
                      maxLength: 36
                      nullable: true
                      type: string
                    pod:
                      description: Name of its pod.
                      maxLength: 253
                      nullable: true
                      type: string
                    podUID:
                      description: UID of its pod.
                      maxLength: 64
                      nullable: true
                      type: string
                    revision:
                      description: Hash of the configuration that the server runs with.
                      maxLength: 64
                      nullable: true
                      type: string
                    role:
                      description: Raft role. Absent while the server does not respond.
                      enum:
                      - leader
                      - voter
                      - learner
                      - left
                      - foreign
                      nullable: true
                      type: string
                    zone:
                      description: Zone of that node. Absent if the operator may not read nodes.
                      maxLength: 63
                      nullable: true
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              message:
                description: |-
                  Current step, or what the operator is waiting for. A long message is cut, and names the condition that has
                  the whole text.
                maxLength: 32768
                nullable: true
                type: string
              observedGeneration:
                description: Generation of the spec that this status is based on.
                format: int64
                nullable: true
                type: integer
              observedTime:
                description: When the operator last wrote this status. A running operator does so at least every 15 minutes.
                format: date-time
                nullable: true
                type: string
              operator:
                description: The pod of the operator that last changed this status.
                maxLength: 1024
                nullable: true
                type: string
              phase:
                description: Current phase.
                enum:
                - Adopting
                - Preparing
                - Bootstrapping
                - Expanding
                - Joining
                - Verifying
                - Rotating
                - Settling
                - Running
                - Healing
                - Repairing
                - Scaling
                - Updating
                - Hibernating
                - Hibernated
                - Waking
                - Paused
                - Stalled
                nullable: true
                type: string
              ready:
                description: '`readyServers` and `spec.servers`, for example `3/3`.'
                maxLength: 16
                nullable: true
                type: string
              readyServers:
                default: 0
                description: Number of voters that are caught up with the leader and could take part in a write.
                format: int32
                type: integer
              reason:
                description: |-
                  Why the cluster is not ready, in one word. For a stalled cluster, this is the reason of the condition
                  `Stalled`. Absent while the cluster is ready.
                maxLength: 1024
                nullable: true
                type: string
              remedies:
                description: |-
                  Changes of `spec.recovery` that would resolve the condition `Stalled` or an alarm. These changes
                  can lose data, so the operator leaves them to you.
                items:
                  description: A change of `spec.recovery` that ends a stall or an alarm.
                  properties:
                    message:
                      description: What is wrong, and when to make the change.
                      maxLength: 32768
                      type: string
                    moveAside:
                      description: Value for `spec.recovery.moveAside.server`. Set `moveAside.token` to any new value.
                      maxLength: 253
                      nullable: true
                      type: string
                    note:
                      description: Consequences of the change, and alternatives.
                      maxLength: 32768
                      type: string
                    reason:
                      description: Reason of the `Stalled` condition or alarm that this remedy resolves.
                      maxLength: 64
                      type: string
                    token:
                      description: Value for `spec.recovery.token`.
                      maxLength: 64
                      nullable: true
                      type: string
                  required:
                  - message
                  - note
                  - reason
                  type: object
                maxItems: 16
                type: array
              replacedClusterID:
                description: |-
                  In a cloned cluster, the ID of the original cluster. Set only if the original's status was
                  restored along with its volumes.
                maxLength: 36
                nullable: true
                type: string
              replacedServers:
                description: The last ten servers that the operator has replaced because their node was lost, oldest first.
                items:
                  description: A server that was replaced after `spec.recovery.replaceLostServerAfterSeconds`.
                  properties:
                    discardedVolume:
                      description: |-
                        The PersistentVolume whose claim was deleted. Its reclaim policy decides whether its data is kept.
                        Absent if the server has kept its volume.
                      nullable: true
                      type: string
                    node:
                      description: The Kubernetes node that was lost.
                      type: string
                    podUID:
                      description: UID of the pod that was deleted.
                      type: string
                    server:
                      description: Consul node name of the server.
                      type: string
                    time:
                      description: When the replacement began.
                      format: date-time
                      type: string
                  required:
                  - node
                  - podUID
                  - server
                  - time
                  type: object
                type: array
              restored:
                description: Progress of `spec.restoreFrom`.
                nullable: true
                properties:
                  by:
                    description: Name of the ConsulRestore that does the work.
                    maxLength: 253
                    nullable: true
                    type: string
                  message:
                    description: Progress, result or error.
                    maxLength: 32768
                    nullable: true
                    type: string
                  phase:
                    default: Pending
                    description: Phase of the restore.
                    enum:
                    - Pending
                    - Running
                    - Completed
                    - Failed
                    type: string
                type: object
              security:
                description: State of gossip encryption, TLS and ACLs. Absent if none of them was ever enabled.
                nullable: true
                properties:
                  acl:
                    default: Disabled
                    description: Access control lists.
                    enum:
                    - Disabled
                    - Prepared
                    - Outgoing
                    - Full
                    type: string
                  certificatesEnd:
                    description: Earliest expiry of the certificates in use.
                    format: date-time
                    nullable: true
                    type: string
                  gossip:
                    default: Disabled
                    description: Gossip encryption.
                    enum:
                    - Disabled
                    - Prepared
                    - Outgoing
                    - Full
                    type: string
                  message:
                    description: |-
                      Describes the security change that is being rolled out, or a problem with a Secret. Absent if
                      everything matches the spec.
                    maxLength: 1024
                    nullable: true
                    type: string
                  tls:
                    default: Disabled
                    description: TLS.
                    enum:
                    - Disabled
                    - Prepared
                    - Outgoing
                    - Full
                    type: string
                type: object
              selector:
                description: Label selector of the server pods, for the scale subresource.
                maxLength: 1024
                nullable: true
                type: string
              servers:
                default: 0
                description: Number of server pods.
                format: int32
                type: integer
              version:
                description: Oldest agent version that a server runs.
                maxLength: 64
                nullable: true
                type: string
              voters:
                default: 0
                description: Number of voters in the Raft configuration.
                format: int32
                type: integer
            type: object
            x-kubernetes-validations:
            - message: restored.phase cannot change after it is Completed or Failed
              rule: '!has(oldSelf.restored) || !(oldSelf.restored.phase in [''Completed'', ''Failed'']) || (has(self.restored) && self.restored.phase == oldSelf.restored.phase)'
            - message: clusterID cannot change once it is set
              rule: '!has(oldSelf.clusterID) || (has(self.clusterID) && (self.clusterID == oldSelf.clusterID || (has(self.replacedClusterID) && self.replacedClusterID == oldSelf.clusterID)))'
            - message: copied.phase cannot change after it is Completed
              rule: '!has(oldSelf.copied) || oldSelf.copied.phase != ''Completed'' || (has(self.copied) && self.copied.phase == ''Completed'')'
        required:
        - spec
        title: ConsulCluster
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at most 40 characters, because pod and Service names contain it
          rule: size(self.metadata.name) <= 40
        - message: metadata.name must start with a letter and have no dots, because it is the name of a Service
          rule: has(self.status) || self.metadata.name.matches('^[a-z][-a-z0-9]*$')
        - message: 'spec.restoreFrom can only be set or changed while the cluster waits for its first restore: create a ConsulRestore to replace the data of this cluster'
          rule: '!has(self.spec.restoreFrom) || (has(oldSelf.spec.restoreFrom) && self.spec.restoreFrom == oldSelf.spec.restoreFrom) || (has(oldSelf.status) && has(oldSelf.status.restored) ? oldSelf.status.restored.phase in [''Pending'', ''Running''] : has(oldSelf.spec.restoreFrom))'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.servers
        statusReplicasPath: .status.servers
      status: {}
