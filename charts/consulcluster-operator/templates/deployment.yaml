apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "operator.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  # The old pod releases the Lease when it ends, so a second one would not help during an update.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      {{- include "operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "operator.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "operator.serviceAccountName" . }}
      securityContext:
        {{- include "operator.podSecurityContext" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # The operator has 20 s to finish its work, and then releases the Lease.
      terminationGracePeriodSeconds: 30
      containers:
        - name: operator
          image: {{ include "operator.image" (list .Values.image .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [run, --lease-name, {{ include "operator.fullname" . }}]
          env:
            - name: OPERATOR_AGENT_IMAGE
              value: {{ include "operator.image" (list .Values.agentImage .Chart.AppVersion) | quote }}
            {{- with .Values.watchNamespace }}
            - name: OPERATOR_NAMESPACE
              value: {{ . | quote }}
            {{- end }}
            {{- $sync := .Values.catalogSync | default dict }}
            {{- if $sync.enabled }}
            - name: OPERATOR_CATALOG_SYNC
              value: "true"
            {{- with $sync.trustedNamespaces }}
            - name: OPERATOR_CATALOG_SYNC_TRUSTED_NAMESPACES
              value: {{ join "," . | quote }}
            {{- end }}
            {{- end }}
            - name: OPERATOR_LEADER_ELECT
              value: "true"
            - name: OPERATOR_LOG
              value: {{ .Values.logFilter | quote }}
            - name: OPERATOR_POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: OPERATOR_POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
          ports:
            - name: http
              containerPort: 8080
          # Does not depend on the API server, because a restart of the operator would not help.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
          securityContext:
            {{- include "operator.securityContext" . | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations:
        {{- include "operator.tolerations" . | nindent 8 }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
