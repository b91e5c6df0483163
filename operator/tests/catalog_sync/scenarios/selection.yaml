fact: By default only the own namespace is read.
spec: {toConsul: {}}
kubernetes:
  - kind: Service
    metadata:
      name: a
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: b
      namespace: bank
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: c
      namespace: kube-system
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
expect:
  instances:
    - a-shop 192.0.2.1:80
---
fact: All namespaces are all but those of Kubernetes itself.
spec: {toConsul: {namespaces: ["*"], namespaceSuffix: false}}
kubernetes:
  - kind: Service
    metadata:
      name: a
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: b
      namespace: bank
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: c
      namespace: kube-system
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
expect:
  instances:
    - a 192.0.2.1:80
    - b 192.0.2.1:80
---
fact: Services can opt in, but not past the type or the selector.
spec:
  toConsul:
    syncByDefault: false
    clusterIPServices: false
    selector: {matchExpressions: [{key: tier, operator: NotIn, values: [internal]}]}
kubernetes:
  - kind: Service
    metadata:
      name: a
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: b
      annotations:
        consul.hashicorp.com/service-sync: "true"
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: c
      labels: {tier: internal}
      annotations:
        consul.hashicorp.com/service-sync: "true"
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: d
      annotations:
        consul.hashicorp.com/service-sync: "true"
    spec: {ports: [{port: 80}]}
  - kind: EndpointSlice
    metadata: {name: d-a, labels: {kubernetes.io/service-name: d}}
    addressType: IPv4
    ports: [{port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1]}
expect:
  instances:
    - b-shop 192.0.2.1:80
---
fact: Services that opt out or come from a catalog are not registered.
spec: {toConsul: {}}
kubernetes:
  - kind: Service
    metadata:
      name: a
      annotations:
        consul.hashicorp.com/service-sync: "false"
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: b
      labels: {consulcluster.dev/catalog-sync: other}
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
expect:
  instances: []
---
fact: An alias of a service of the catalog is no instance of it.
spec: {toConsul: {namespaceSuffix: false}}
kubernetes:
  - {kind: Service, metadata: {name: db}, spec: {type: ExternalName, externalName: db.service.consul}}
expect:
  instances: []
