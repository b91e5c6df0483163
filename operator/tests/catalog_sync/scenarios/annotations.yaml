fact: Annotations set name, port, tags, meta and weight.
spec: {toConsul: {prefix: k8s-}}
kubernetes:
  - kind: Service
    metadata:
      name: web
      annotations:
        consul.hashicorp.com/service-name: " store "
        consul.hashicorp.com/service-port: admin
        consul.hashicorp.com/service-tags: 'a, b\,c,,'
        consul.hashicorp.com/service-meta-team: red
        consul.hashicorp.com/service-weight: "5"
    spec: {ports: [{name: http, port: 80}, {name: admin, port: 90}]}
  - kind: EndpointSlice
    metadata: {name: web-a, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: admin, port: 9090}, {name: http, port: 8080}]
    endpoints:
      - {addresses: [10.0.0.1]}
  - kind: Service
    metadata:
      name: api
      annotations:
        consul.hashicorp.com/service-port: "81"
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
expect:
  instances:
    - k8s-api-shop 192.0.2.1:81
    - store 10.0.0.1:9090 passing
  fields:
    store-e790916cacc1: {Tags: [k8s, a, 'b,c'], Meta: {team: red}, Weights: {Passing: 5}}
---
fact: A bad annotation is reported, and holds up no other Service.
spec: {toConsul: {}}
kubernetes:
  - kind: Service
    metadata:
      name: a
      annotations:
        consul.hashicorp.com/service-name: ""
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: b
      annotations:
        consul.hashicorp.com/service-name: consul
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: c
      annotations:
        consul.hashicorp.com/service-port: htpp
        consul.hashicorp.com/service-sync: "yes"
        consul.hashicorp.com/service-weight: "0"
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: d
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
expect:
  instances:
    - c-shop 192.0.2.1:80
    - d-shop 192.0.2.1:80
  failures:
    - 'shop/a: annotation consul.hashicorp.com/service-name'
    - belongs to the servers
    - 'service-port is "htpp"'
    - 'service-sync is "yes"'
    - 'service-weight is "0"'
---
fact: Of two Services with one name and address, the second is told that its port is missing.
spec: {toConsul: {}}
kubernetes:
  - kind: Service
    metadata:
      name: a
      annotations:
        consul.hashicorp.com/service-name: web
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - kind: Service
    metadata:
      name: b
      annotations:
        consul.hashicorp.com/service-name: web
    spec: {type: LoadBalancer, ports: [{port: 81}]}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
expect:
  instances:
    - web 192.0.2.1:80
  failures:
    - 'Service shop/b: Service shop/a has the same name'
---
fact: Meta that Consul forbids takes no service out of the catalog.
spec: {toConsul: {}}
kubernetes:
  - kind: Service
    metadata:
      name: web
      annotations: {consul.hashicorp.com/service-meta-a.b: x, consul.hashicorp.com/service-meta-team: shop}
    spec: {externalIPs: [10.0.0.1], ports: [{port: 80}]}
expect:
  instances: [web-shop 10.0.0.1:80]
  fields: {web-shop-eb33e6c8b9a8: {Meta: {team: shop}}}
  failures: ['the meta "a.b" is left out']
