fact: A pod that stops being ready changes its check alone.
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
registered:
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {external-source: kubernetes, external-k8s-sync-owner: uid/shop/sync}}
  services:
    - ID: web-shop-eb33e6c8b9a8
      Service: web-shop
      Address: 10.0.0.1
      Port: 8080
      Tags: [k8s]
      Meta: {external-source: kubernetes, external-k8s-ns: shop, port-: "80"}
  checks:
    - {CheckID: shop/web-shop-eb33e6c8b9a8, ServiceID: web-shop-eb33e6c8b9a8, Name: Kubernetes Readiness Check, Status: passing}
expect:
  instances:
    - web-shop 10.0.0.1:8080 critical
  operations:
    - set Check shop/web-shop-eb33e6c8b9a8
---
fact: A new pod is registered before the old one is removed.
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
      - {addresses: [10.0.0.2]}
registered:
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {external-source: kubernetes, external-k8s-sync-owner: uid/shop/sync}}
  services:
    - ID: web-shop-eb33e6c8b9a8
      Service: web-shop
      Address: 10.0.0.1
      Port: 8080
      Tags: [k8s]
      Meta: {external-source: kubernetes, external-k8s-ns: shop, port-: "80"}
  checks:
    - {CheckID: shop/web-shop-eb33e6c8b9a8, ServiceID: web-shop-eb33e6c8b9a8, Name: Kubernetes Readiness Check, Status: passing}
expect:
  instances:
    - web-shop 10.0.0.2:8080 passing
  operations:
    - set Service web-shop-861213a91a50
    - set Check shop/web-shop-861213a91a50
    - delete Service web-shop-eb33e6c8b9a8
---
fact: Nothing is removed before all lists are complete.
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
      - {addresses: [10.0.0.1]}
unlisted: [EndpointSlice]
registered:
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {external-source: kubernetes, external-k8s-sync-owner: uid/shop/sync}}
  services:
    - ID: web-shop-eb33e6c8b9a8
      Service: web-shop
      Address: 10.0.0.1
      Port: 8080
      Tags: [k8s]
      Meta: {external-source: kubernetes, external-k8s-ns: shop, port-: "80"}
  checks:
    - {CheckID: shop/web-shop-eb33e6c8b9a8, ServiceID: web-shop-eb33e6c8b9a8, Name: Kubernetes Readiness Check, Status: passing}
expect:
  instances:
    - web-shop 10.0.0.1:8080 passing
  operations: []
---
fact: An instance that Consul refuses holds up no other.
spec: {toConsul: {}}
kubernetes:
  - kind: Service
    metadata:
      name: a
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: web
    spec: {ports: [{port: 80}]}
  - kind: EndpointSlice
    metadata: {name: web-a, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1]}
      - {addresses: [10.0.0.2]}
  - kind: Service
    metadata:
      name: z
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
registered: {denied: web-shop}
expect:
  instances:
    - a-shop 192.0.2.1:80
    - z-shop 192.0.2.1:80
  failures:
    - 'Service shop/web: Consul refused the change: Permission denied'
---
fact: The check of the heartbeat goes with its setting.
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
      - {addresses: [10.0.0.1]}
registered:
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {external-source: kubernetes, external-k8s-sync-owner: uid/shop/sync}}
  services:
    - ID: web-shop-eb33e6c8b9a8
      Service: web-shop
      Address: 10.0.0.1
      Port: 8080
      Tags: [k8s]
      Meta: {external-source: kubernetes, external-k8s-ns: shop, port-: "80"}
  checks:
    - {CheckID: shop/web-shop-eb33e6c8b9a8, ServiceID: web-shop-eb33e6c8b9a8, Name: Kubernetes Readiness Check, Status: passing}
    - {CheckID: catalog-sync, Status: critical, Definition: {SessionName: catalog-sync-60s}}
expect:
  instances:
    - web-shop 10.0.0.1:8080 passing
  operations:
    - delete Check catalog-sync
---
fact: A Consul without named ports gets the default port alone.
spec: {toConsul: {}}
kubernetes:
  - {kind: Service, metadata: {name: web}, spec: {externalIPs: [192.0.2.1], ports: [{name: a, port: 80}, {name: b, port: 81}]}}
registered: {unknown: [Ports]}
expect:
  instances:
    - web-shop 192.0.2.1:80
