fact: The node of consul-k8s is not touched unasked.
spec: {toConsul: {}}
registered:
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {external-source: kubernetes}}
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
  blocked: set adoptExisting to true
---
fact: Switching from consul-k8s rewrites no instance that is right.
spec: {toConsul: {}, adoptExisting: true}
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
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {external-source: kubernetes}}
  services:
    - ID: web-shop-eb33e6c8b9a8
      Service: web-shop
      Address: 10.0.0.1
      Port: 8080
      Tags: [k8s]
      Meta: {external-source: kubernetes, external-k8s-ns: shop, port-: "80"}
    - ID: web-shop-861213a91a50
      Service: web-shop
      Address: 10.0.0.2
      Port: 8080
      Tags: [k8s]
      Meta: {external-source: kubernetes, external-k8s-ns: shop, port-: "80"}
  checks:
    - {CheckID: shop/web-shop-eb33e6c8b9a8, ServiceID: web-shop-eb33e6c8b9a8, Name: Kubernetes Readiness Check, Status: passing}
    - {CheckID: shop/web-shop-861213a91a50, ServiceID: web-shop-861213a91a50, Name: Kubernetes Readiness Check, Status: passing}
expect:
  instances:
    - web-shop 10.0.0.1:8080 passing
  operations:
    - cas Node
    - delete Service web-shop-861213a91a50
---
fact: The node of another Kubernetes cluster is never adopted.
spec: {toConsul: {}, adoptExisting: true}
registered:
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {external-source: kubernetes, external-k8s-sync-owner: other/shop/sync}}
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
  blocked: belongs to the sync other/shop/sync
---
fact: The node of an agent is never adopted.
spec: {toConsul: {}, adoptExisting: true}
registered:
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {}}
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
  blocked: was not registered by a catalog sync
---
fact: What others have registered on the node stays, whatever its tags.
spec: {toConsul: {}}
registered:
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {external-source: kubernetes, external-k8s-sync-owner: uid/shop/sync}}
  services:
    - ID: web-shop-eb33e6c8b9a8
      Service: web-shop
      Address: 10.0.0.1
      Port: 8080
      Tags: [k8s]
      Meta: {external-source: kubernetes, external-k8s-ns: shop, port-: "80"}
    - {ID: db, Service: db, Address: 10.1.0.1, Port: 5432, Tags: [k8s]}
  checks:
    - {CheckID: shop/web-shop-eb33e6c8b9a8, ServiceID: web-shop-eb33e6c8b9a8, Name: Kubernetes Readiness Check, Status: passing}
expect:
  instances:
    - db 10.1.0.1:5432
---
fact: A node with instances that the settings do not select is not adopted.
spec: {toConsul: {}, adoptExisting: true}
registered:
  node: {Node: k8s-sync, Address: 127.0.0.1, ModifyIndex: 7, Meta: {external-source: kubernetes}}
  services:
    - {ID: a, Service: a-bank, Address: 10.0.0.1, Port: 80, Tags: [k8s], Meta: {external-k8s-ns: bank}}
expect:
  instances: ["a-bank 10.0.0.1:80"]
  blocked: has instances of the namespace "bank"
