# Exposes the HTTP API of three-servers to the outside, through its HTTPS port. Requests still need a token.
#
# The annotations are those of ingress-nginx: it speaks HTTPS to the servers and checks their certificate. Create the
# Secret first, from the cluster's ca.crt, and replace "default" by the namespace of both:
#   kubectl create secret generic three-servers-ca --from-file=ca.crt
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: three-servers
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: HTTPS
    nginx.ingress.kubernetes.io/proxy-ssl-secret: default/three-servers-ca
    nginx.ingress.kubernetes.io/proxy-ssl-verify: "on"
    nginx.ingress.kubernetes.io/proxy-ssl-name: server.dc1.consul
    # Blocking queries wait for up to ten minutes.
    nginx.ingress.kubernetes.io/proxy-read-timeout: "660"
spec:
  ingressClassName: nginx
  tls:
    - hosts: [consul.example.com]
      secretName: consul-example-com
  rules:
    - host: consul.example.com
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: three-servers
                port:
                  name: https
