{{- /* One policy protects all clusters, so it comes and stays with the custom resource definitions. */}}
{{- $create := (.Values.deletionProtection | default dict).create }}
{{- $isServed := .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy" }}
{{- if or $create (and (kindIs "invalid" $create) .Values.crds.install $isServed) }}
{{- $name := printf "%s-%s-deletion-protection" (include "operator.fullname" .) .Release.Namespace }}
{{- range .Files.Get "files/deletion-protection.yaml" | splitList "\n---\n" }}
{{- $object := fromYaml . }}
{{- $_ := set $object.metadata "name" $name }}
{{- $_ := merge $object.metadata.labels (include "operator.labels" $ | fromYaml) }}
{{- if $object.spec.policyName }}
{{- $_ := set $object.spec "policyName" $name }}
{{- end }}
{{- if $.Values.crds.keep }}
{{- $_ := set $object.metadata "annotations" (dict "helm.sh/resource-policy" "keep") }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
