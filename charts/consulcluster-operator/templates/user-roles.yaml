{{- /* They exist once in a Kubernetes cluster, as the custom resource definitions do. */}}
{{- $create := (.Values.userRoles | default dict).create }}
{{- if or $create (and (kindIs "invalid" $create) .Values.crds.install) }}
{{- $name := include "operator.fullname" . }}
# Kubernetes adds these rules to its own roles: view, edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    {{- include "operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [consulcluster.dev]
    resources:
      - consulclusters
      - consulsnapshots
      - consulsnapshotschedules
      - consulrestores
      - consulconfigentries
      - consulaclpolicies
      - consulaclroles
      - consulacltokens
      - consulauthmethods
      - consulcatalogsyncs
    verbs: [get, list, watch]
  - apiGroups: [consulcluster.dev]
    resources: [consulclusters/scale]
    verbs: [get]
---
# Includes restores, spec.recovery and ACL tokens: users with edit can already delete the volumes and read the
# management token.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    {{- include "operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [consulcluster.dev]
    resources:
      - consulclusters
      - consulsnapshots
      - consulsnapshotschedules
      - consulrestores
      - consulconfigentries
      - consulaclpolicies
      - consulaclroles
      - consulacltokens
      - consulauthmethods
      - consulcatalogsyncs
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [consulcluster.dev]
    resources: [consulclusters/scale]
    verbs: [update, patch]
{{- end }}
