{{- if .Values.crds.install }}
{{- range list "consulclusters" "consulsnapshots" "consulsnapshotschedules" "consulrestores" "consulconfigentries" "consulaclpolicies" "consulaclroles" "consulacltokens" "consulauthmethods" "consulcatalogsyncs" }}
{{- $crd := $.Files.Get (printf "files/%s.yaml" .) | fromYaml }}
{{- if $.Values.crds.keep }}
{{- $annotations := merge (dict "helm.sh/resource-policy" "keep") ($crd.metadata.annotations | default dict) }}
{{- $_ := set $crd.metadata "annotations" $annotations }}
{{- end }}
{{- $_ := set $crd.metadata "labels" (include "operator.labels" $ | fromYaml) }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
