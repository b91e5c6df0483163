fact: A pod gets the ID, tag, meta and ports that consul-k8s gives it.
spec: {toConsul: {namespaces: [default]}}
kubernetes:
  - kind: Service
    metadata:
      name: web
      namespace: default
    spec: {ports: [{name: http, port: 80}, {name: admin, port: 90}]}
  - kind: EndpointSlice
    metadata: {name: web-a, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: admin, port: 9090}, {name: http, port: 8080}]
    endpoints:
      - {addresses: [10.0.0.7], nodeName: n1, zone: a, targetRef: {kind: Pod, name: web-1}}
      - {addresses: [10.0.0.8], conditions: {ready: false}}
expect:
  instances:
    - web-default 10.0.0.7:8080 passing
    - web-default 10.0.0.8:8080 critical
  fields:
    web-default-a9ad0f20a849:
      Tags: [k8s]
      Ports: [{Name: http, Port: 8080, Default: true}, {Name: admin, Port: 9090, Default: false}]
      Meta:
        external-source: kubernetes
        external-k8s-ns: default
        external-k8s-ref-kind: Pod
        external-k8s-ref-name: web-1
        external-k8s-node-name: n1
        external-k8s-topology-zone: a
        port-http: "80"
        port-admin: "90"
---
fact: An address in two slices counts once, and is ready if one says so.
spec: {toConsul: {}}
kubernetes:
  - kind: Service
    metadata:
      name: web
    spec: {ports: [{port: 80}]}
  - kind: EndpointSlice
    metadata: {name: web-a, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1], conditions: {ready: false}}
  - kind: EndpointSlice
    metadata: {name: web-b, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1]}
      - {addresses: [10.0.0.2]}
expect:
  instances:
    - web-shop 10.0.0.1:8080 passing
    - web-shop 10.0.0.2:8080 passing
---
fact: Load balancers, external IPs and external names have no check.
spec: {toConsul: {}}
kubernetes:
  - kind: Service
    metadata:
      name: lb
    spec: {type: LoadBalancer, ports: [{port: 443}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}, {hostname: lb.example.com}, {ip: 192.0.2.1}]}}
  - kind: EndpointSlice
    metadata: {name: lb-a, labels: {kubernetes.io/service-name: lb}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1]}
  - kind: Service
    metadata:
      name: pending
    spec: {type: LoadBalancer, ports: [{port: 443}]}
  - kind: Service
    metadata:
      name: fixed
    spec: {externalIPs: [192.0.2.2], ports: [{port: 80}]}
  - kind: EndpointSlice
    metadata: {name: fixed-a, labels: {kubernetes.io/service-name: fixed}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.2]}
  - kind: Service
    metadata:
      name: db
    spec: {type: ExternalName, externalName: db.example.com.}
expect:
  instances:
    - db-shop db.example.com:0
    - fixed-shop 192.0.2.2:80
    - lb-shop 192.0.2.1:443
    - lb-shop lb.example.com:443
---
fact: The pods of a load balancer are registered on request.
spec: {toConsul: {loadBalancerEndpoints: true}}
kubernetes:
  - kind: Service
    metadata:
      name: lb
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: EndpointSlice
    metadata: {name: lb-a, labels: {kubernetes.io/service-name: lb}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1]}
expect:
  instances:
    - lb-shop 10.0.0.1:8080 passing
---
fact: A NodePort instance has the address of its node, and the ID and meta of its pod.
spec: {toConsul: {}}
kubernetes:
  - kind: Service
    metadata:
      name: web
    spec: {type: NodePort, ports: [{port: 80, nodePort: 30080}]}
  - kind: EndpointSlice
    metadata: {name: web-a, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1], nodeName: n1, zone: a, targetRef: {kind: Pod, name: web-1}}
      - {addresses: [10.0.0.2], nodeName: n2, conditions: {ready: false}}
  - {kind: Node, metadata: {name: n1}, status: {addresses: [{type: InternalIP, address: 172.16.0.1}, {type: ExternalIP, address: 192.0.2.1}]}}
  - {kind: Node, metadata: {name: n2}, status: {addresses: [{type: InternalIP, address: 172.16.0.2}]}}
expect:
  instances:
    - web-shop 172.16.0.2:30080 critical
    - web-shop 192.0.2.1:30080 passing
  fields:
    web-shop-eb33e6c8b9a8:
      Address: 192.0.2.1
      Meta: {external-k8s-ref-kind: Pod, external-k8s-ref-name: web-1, external-k8s-node-name: n1, external-k8s-topology-zone: a}
---
fact: ExternalOnly leaves out nodes without an external address.
spec: {toConsul: {nodePortAddress: ExternalOnly}}
kubernetes:
  - kind: Service
    metadata:
      name: web
    spec: {type: NodePort, ports: [{port: 80, nodePort: 30080}]}
  - kind: EndpointSlice
    metadata: {name: web-a, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1], nodeName: n1}
      - {addresses: [10.0.0.2], nodeName: n2, conditions: {ready: false}}
  - {kind: Node, metadata: {name: n1}, status: {addresses: [{type: InternalIP, address: 172.16.0.1}, {type: ExternalIP, address: 192.0.2.1}]}}
  - {kind: Node, metadata: {name: n2}, status: {addresses: [{type: InternalIP, address: 172.16.0.2}]}}
expect:
  instances:
    - web-shop 192.0.2.1:30080 passing
---
fact: An Ingress stands for the Service of its path /.
spec: {toConsul: {ingress: Host}}
kubernetes:
  - kind: Service
    metadata:
      name: web
    spec: {ports: [{port: 80}]}
  - kind: EndpointSlice
    metadata: {name: web-a, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1], conditions: {ready: false}}
      - {addresses: [10.0.0.2]}
  - kind: Service
    metadata:
      name: api
    spec: {ports: [{port: 80}]}
  - kind: EndpointSlice
    metadata: {name: api-a, labels: {kubernetes.io/service-name: api}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.3]}
  - kind: Ingress
    metadata: {name: shop}
    spec:
      tls: [{hosts: [shop.example.com]}]
      rules:
        - {host: without-http.example.com}
        - {host: static.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {resource: {kind: Bucket, name: b}}}]}}
        - host: shop.example.com
          http:
            paths:
              - {path: /api, pathType: Prefix, backend: {service: {name: api}}}
              - {path: /, pathType: Prefix, backend: {service: {name: web}}}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.9}]}}
expect:
  instances:
    - api-shop 10.0.0.3:8080 passing
    - web-shop shop.example.com:443 passing
---
fact: An Ingress can be registered by its load balancer.
spec: {toConsul: {ingress: LoadBalancer}}
kubernetes:
  - kind: Service
    metadata:
      name: web
    spec: {ports: [{port: 80}]}
  - kind: EndpointSlice
    metadata: {name: web-a, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1], conditions: {ready: false}}
      - {addresses: [10.0.0.2]}
  - kind: Service
    metadata:
      name: api
    spec: {ports: [{port: 80}]}
  - kind: EndpointSlice
    metadata: {name: api-a, labels: {kubernetes.io/service-name: api}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.3]}
  - kind: Ingress
    metadata: {name: shop}
    spec:
      tls: [{hosts: [shop.example.com]}]
      rules:
        - {host: without-http.example.com}
        - {host: static.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {resource: {kind: Bucket, name: b}}}]}}
        - host: shop.example.com
          http:
            paths:
              - {path: /api, pathType: Prefix, backend: {service: {name: api}}}
              - {path: /, pathType: Prefix, backend: {service: {name: web}}}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.9}]}}
expect:
  instances:
    - api-shop 10.0.0.3:8080 passing
    - web-shop 192.0.2.9:443 passing
