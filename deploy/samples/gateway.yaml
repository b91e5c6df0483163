# Exposes the HTTP API of three-servers through a Gateway called "public". Needs the Gateway API 1.4 or later. Requests still
# need a token.
#
# The Gateway speaks HTTPS to the servers and checks their certificate. Create the ConfigMap first, from the cluster's ca.crt:
#   kubectl create configmap three-servers-ca --from-file=ca.crt
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: three-servers
spec:
  parentRefs:
    - name: public
  hostnames: [consul.example.com]
  rules:
    - backendRefs:
        - name: three-servers
          port: 8501
      # Blocking queries wait for up to ten minutes.
      timeouts:
        request: 660s
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata:
  name: three-servers
spec:
  targetRefs:
    - group: ""
      kind: Service
      name: three-servers
      sectionName: https
  validation:
    hostname: server.dc1.consul
    caCertificateRefs:
      - group: ""
        kind: ConfigMap
        name: three-servers-ca
