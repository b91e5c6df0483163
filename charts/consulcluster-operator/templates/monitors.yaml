{{- with .Values.metrics }}
{{- if .serviceMonitor.enabled }}
# The operator's own metrics.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "operator.fullname" $ }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "operator.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "operator.selector" $ | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .interval }}
      # The namespace of a cluster, not that of the operator.
      honorLabels: true
---
{{- end }}
{{- if .podMonitor.enabled }}
{{- if and .podMonitor.tokenSecret (not .podMonitor.caConfigMap) }}
{{- fail "metrics.podMonitor.tokenSecret needs metrics.podMonitor.caConfigMap, because any pod with the agents' labels could otherwise collect the token: name a ConfigMap in this release's namespace whose ca.crt is the cluster's CA, such as NAME-ca-bundle (docs/kubernetes/monitoring.md)" }}
{{- end }}
# The agents' metrics. They need telemetry.prometheus_retention_time in the cluster's spec.config.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "operator.fullname" $ }}-agents
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "operator.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- if $.Values.watchNamespace }}
  namespaceSelector:
    matchNames: [{{ $.Values.watchNamespace }}]
  {{- else }}
  namespaceSelector:
    any: true
  {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/managed-by: consul-operator
    matchExpressions:
      - key: consulcluster.dev/role
        operator: Exists
  podMetricsEndpoints:
    {{- /* A pod has one of the two ports, or both while TLS is being turned on. */}}
    {{- range $port := list "http" "https" }}
    - port: {{ $port }}
      path: /v1/agent/metrics
      params:
        format: [prometheus]
      interval: {{ $.Values.metrics.interval }}
      {{- if eq $port "https" }}
      scheme: https
      tlsConfig:
        {{- with $.Values.metrics.podMonitor.caConfigMap }}
        ca:
          configMap: {name: {{ . | quote }}, key: ca.crt}
        # The only name that the certificates of both servers and clients contain.
        serverName: localhost
        {{- else }}
        insecureSkipVerify: true
        {{- end }}
      {{- with $.Values.metrics.podMonitor.tokenSecret }}
      authorization:
        credentials:
          name: {{ .name }}
          key: {{ .key | default "token" }}
      {{- end }}
      {{- end }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_consulcluster_dev_cluster]
          targetLabel: cluster
        - sourceLabels: [__meta_kubernetes_pod_label_consulcluster_dev_role]
          targetLabel: role
    {{- end }}
---
{{- end }}
{{- if .rules.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "operator.fullname" $ }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "operator.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $.Files.Get "files/rules.yaml" | nindent 2 }}
---
{{- end }}
{{- if .dashboard.enabled }}
# Grafana's sidecar finds it by its label.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "operator.fullname" $ }}-dashboard
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "operator.labels" $ | nindent 4 }}
    {{- toYaml .dashboard.labels | nindent 4 }}
data:
  consulclusters.json: |-
    {{- $.Files.Get "files/dashboard.json" | nindent 4 }}
---
{{- end }}
{{- end }}
