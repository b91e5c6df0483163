{{/* RBAC rules for every watched namespace, as `operator rbac` prints them. */}}
{{- define "operator.rules" -}}
- apiGroups: [consulcluster.dev]
  resources: [consulclusters]
  verbs: [get, list, watch]
- apiGroups: [consulcluster.dev]
  resources: [consulclusters/status, consulclusters/finalizers]
  verbs: [update]
# Snapshots. Schedules create snapshots and delete old ones; restoreFrom creates a restore.
# Only the pods of the Jobs read the credentials of the storage.
- apiGroups: [consulcluster.dev]
  resources: [consulsnapshots]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [consulcluster.dev]
  resources: [consulsnapshotschedules]
  verbs: [get, list, watch]
- apiGroups: [consulcluster.dev]
  resources: [consulrestores]
  verbs: [get, list, watch, create, delete]
- apiGroups: [consulcluster.dev]
  resources:
    - consulsnapshots/status
    - consulsnapshotschedules/status
    - consulrestores/status
    - consulsnapshots/finalizers
    - consulrestores/finalizers
  verbs: [update]
# Config entries and ACL objects. Their finalizers are part of the resource itself.
- apiGroups: [consulcluster.dev]
  resources: [consulconfigentries, consulaclpolicies, consulaclroles, consulacltokens, consulauthmethods]
  verbs: [get, list, watch, patch]
- apiGroups: [consulcluster.dev]
  resources:
    - consulconfigentries/status
    - consulaclpolicies/status
    - consulaclroles/status
    - consulacltokens/status
    - consulauthmethods/status
    - consulacltokens/finalizers
  verbs: [update]
# spec.catalogSync creates a sync. Without catalogSync.enabled, its status says what is missing.
- apiGroups: [consulcluster.dev]
  resources: [consulcatalogsyncs]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [consulcluster.dev]
  resources: [consulcatalogsyncs/status]
  verbs: [update]
{{- if (.Values.catalogSync | default dict).enabled }}
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [ingresses]
  verbs: [list, watch]
{{- end }}
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [apps]
  resources: [statefulsets, daemonsets]
  verbs: [get, list, watch, create, patch, delete]
# `currentRevision` is what a pod comes back with before its turn in a rollout.
- apiGroups: [apps]
  resources: [statefulsets/status]
  verbs: [patch]
# Servers are resized in place, and then relabeled.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, patch, delete]
# The status quotes the last log lines of a container that a change has crashed.
- apiGroups: [""]
  resources: [pods/log]
  verbs: [get]
- apiGroups: [""]
  resources: [pods/resize]
  verbs: [patch]
# Servers are replaced by eviction, which counts against the same disruption budget as a node drain.
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
# Only deleted to replace a lost server, if the spec allows that.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, list, watch, create, patch, delete]
# Secrets of the clusters, and those that a spec refers to. Never listed or watched.
- apiGroups: [""]
  resources: [secrets]
  # On OpenShift, changing an owner reference requires the delete permission.
  verbs: [get, create, patch, delete]
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
# Events say why the StatefulSet controller failed to create pods.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end -}}

{{- define "operator.nodeRules" -}}
# Whether the node of a server is lost, and whether its volume can move.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list]
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get]
{{- end }}
