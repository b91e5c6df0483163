{{- $scheme := .Values.token | empty | ternary "http" "https" }}
{{- $port := .Values.token | empty | ternary 8500 8501 }}
{{- if .Values.dns.enabled }}
apiVersion: v1
kind: Service
metadata: {name: consul-dns}
spec:
  selector: {app: consul, release: consul, hasDNS: "true"}
  ports:
    - {name: dns-tcp, port: 53, targetPort: dns-tcp}
    - {name: dns-udp, port: 53, targetPort: dns-udp, protocol: UDP}
{{- end }}
{{- if .Values.server.enabled }}
---
apiVersion: v1
kind: Service
metadata: {name: consul-server}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: consul, release: consul, component: server}
  ports:
    - {name: {{ $scheme }}, port: {{ $port }}}
    - {name: dns-tcp, port: 8600, targetPort: dns-tcp}
    - {name: dns-udp, port: 8600, targetPort: dns-udp, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata: {name: consul-ui}
spec:
  selector: {app: consul, release: consul, component: server}
  ports: [{name: {{ $scheme }}, port: {{ .Values.token | empty | ternary 80 443 }}, targetPort: {{ $port }}}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: consul-server}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: consul-server-config}
data:
  server.hcl: |
    server = true
    bootstrap_expect = 3
    data_dir = "/consul/data"
    client_addr = "0.0.0.0"
    retry_join = ["consul-server.{{ .Release.Namespace }}.svc:8301"]
    retry_interval = "2s"
    leave_on_terminate = true
    disable_update_check = true
    autopilot { min_quorum = 2 }
    connect { enabled = true }
    {{- with .Values.token }}
    primary_datacenter = "dc1"
    acl { enabled = true default_policy = "deny" tokens { master = "{{ . }}" agent = "{{ . }}" } }
    ports { http = -1 https = 8501 }
    verify_outgoing = true
    verify_incoming_rpc = true
    verify_server_hostname = true
    ca_file = "/consul/tls/ca/tls.crt"
    cert_file = "/consul/tls/server/tls.crt"
    key_file = "/consul/tls/server/tls.key"
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: consul-server}
spec:
  serviceName: consul-server
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels: &labels {app: consul, release: consul, component: server, hasDNS: "true"}
  template:
    metadata: {labels: *labels}
    spec:
      securityContext: {runAsUser: 100, fsGroup: 1000, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: consul
          image: localhost/consul:test
          command: [consul, agent, -config-dir=/consul/config]
          {{- if .Values.token }}
          env:
            - {name: CONSUL_HTTP_ADDR, value: "https://localhost:8501"}
            - {name: CONSUL_CACERT, value: /consul/tls/ca/tls.crt}
          {{- end }}
          ports:
            - {name: dns-tcp, containerPort: 8600}
            - {name: dns-udp, containerPort: 8600, protocol: UDP}
          readinessProbe:
            exec: {command: [sh, -c, "curl -sk {{ $scheme }}://127.0.0.1:{{ $port }}/v1/status/leader | grep :8300"]}
            initialDelaySeconds: 5
            periodSeconds: 3
            timeoutSeconds: 5
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data-{{ .Release.Namespace }}, mountPath: /consul/data}
            - {name: config, mountPath: /consul/config}
            - {name: ca, mountPath: /consul/tls/ca}
            - {name: certificate, mountPath: /consul/tls/server}
      volumes:
        - {name: config, configMap: {name: consul-server-config}}
        - {name: ca, secret: {secretName: consul-ca-cert, optional: true}}
        - {name: certificate, secret: {secretName: consul-server-cert, optional: true}}
  volumeClaimTemplates:
    - metadata: {name: data-{{ .Release.Namespace }}}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
{{- end }}
