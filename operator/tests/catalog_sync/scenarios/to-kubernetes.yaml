fact: Services of the catalog become aliases, except those from Kubernetes.
spec: {toConsul: {}, toKubernetes: {prefix: vm-}}
catalog:
  DB: {tags: ['v1,2', primary]}
  db: {}
  web-shop: {tags: [k8s]}
expect:
  services:
    - vm-db db.service.consul
  fields:
    vm-db:
      metadata:
        labels: {consul: "true"}
        annotations: {consul.hashicorp.com/service-sync: "false", consulcluster.dev/catalog-tags: 'primary,v1\,2'}
---
fact: Names and a tag select services.
spec: {toKubernetes: {services: [a, b], tag: public}}
catalog:
  a: {tags: [public]}
  b: {}
  c: {tags: [public]}
expect:
  services:
    - a a.service.consul
---
fact: A ClusterIP Service has the instances that DNS would return.
spec: {toKubernetes: {serviceType: ClusterIP}}
catalog:
  db:
    instances: [10.1.0.1 5432 passing, 10.1.0.2 5433 warning, 10.1.0.3 5432 critical, 'fd00::1 5432 passing']
  down: {instances: [10.1.0.1 80 critical]}
expect:
  services:
    - db:5432 10.1.0.1:5432 10.1.0.2:5433 fd00::1:5432
    - down:80
---
fact: A Service gets the second address family when an instance has it.
spec: {toKubernetes: {serviceType: ClusterIP}, adoptExisting: true}
kubernetes:
  - kind: Service
    metadata: {name: both, labels: {consul: "true"}, annotations: {consul.hashicorp.com/service-sync: "false"}}
    spec: {type: ClusterIP, ipFamilies: [IPv4], ipFamilyPolicy: SingleStack, ports: [{name: default, port: 80}]}
  - kind: Service
    metadata: {name: other, labels: {consul: "true"}, annotations: {consul.hashicorp.com/service-sync: "false"}}
    spec: {type: ClusterIP, ipFamilies: [IPv6], ipFamilyPolicy: SingleStack, ports: [{name: default, port: 80}]}
  - kind: Service
    metadata: {name: same, labels: {consul: "true"}, annotations: {consul.hashicorp.com/service-sync: "false"}}
    spec: {type: ClusterIP, ipFamilies: [IPv4], ipFamilyPolicy: SingleStack, ports: [{name: default, port: 80}]}
catalog:
  both: {instances: [10.1.0.1 80 passing, 'fd00::1 80 critical']}
  other: {instances: [10.1.0.1 80 passing]}
  same: {instances: [10.1.0.1 80 passing]}
expect:
  services: [both:80 10.1.0.1:80, other:80 10.1.0.1:80, same:80 10.1.0.1:80]
  fields:
    both: {spec: {ipFamilyPolicy: PreferDualStack}}
    other: {spec: {ipFamilyPolicy: PreferDualStack}}
    same: {spec: {ipFamilyPolicy: SingleStack}}
---
fact: What Kubernetes cannot take is reported, and holds up nothing else.
spec: {toKubernetes: {serviceType: ClusterIP}}
kubernetes:
  - kind: Service
    metadata:
      name: taken
    spec: {ports: [{port: 80}]}
catalog:
  a_b: {instances: [10.1.0.1 80 passing]}
  hidden: {}
  mixed: {instances: [10.1.0.1 80 passing, 127.0.0.1 80 passing, db.example.com 80 passing]}
  portless: {instances: [10.1.0.1 0 passing]}
  taken: {instances: [10.1.0.1 81 passing]}
expect:
  services:
    - mixed:80 10.1.0.1:80
    - taken:80
  failures:
    - cannot be the name of a Service
    - no instance is visible
    - is left out
    - no instance has a port
    - does not belong to this sync
---
fact: The Services of consul-k8s are not touched unasked.
spec: {toKubernetes: {serviceType: ClusterIP}}
kubernetes:
  - kind: Service
    metadata: {name: db, labels: {consul: "true"}, annotations: {consul.hashicorp.com/service-sync: "false"}}
    spec: {type: ExternalName, externalName: db.service.consul}
  - kind: Service
    metadata: {name: gone, labels: {consul: "true"}, annotations: {consul.hashicorp.com/service-sync: "false"}}
    spec: {type: ExternalName, externalName: gone.service.consul}
catalog:
  db: {instances: [10.1.0.1 80 passing]}
expect:
  services:
    - db db.service.consul
    - gone gone.service.consul
  failures:
    - set adoptExisting to true
---
fact: Adopted Services are changed and deleted like the own ones.
spec: {toKubernetes: {serviceType: ClusterIP}, adoptExisting: true}
kubernetes:
  - kind: Service
    metadata: {name: db, labels: {consul: "true"}, annotations: {consul.hashicorp.com/service-sync: "false"}}
    spec: {type: ExternalName, externalName: db.service.consul}
  - kind: Service
    metadata: {name: gone, labels: {consul: "true"}, annotations: {consul.hashicorp.com/service-sync: "false"}}
    spec: {type: ExternalName, externalName: gone.service.consul}
  - kind: Service
    metadata:
      name: app
      labels: {consul: "true"}
    spec: {ports: [{port: 80}]}
catalog:
  db: {instances: [10.1.0.1 80 passing]}
expect:
  services:
    - app:80
    - db:80 10.1.0.1:80
---
fact: The names of the cluster's own Services stay free.
spec: {cluster: c, toKubernetes: {}}
catalog: {c-dns: {}, c-server-3: {}, c-serverless: {}, cart: {}}
expect:
  services: [c-serverless c-serverless.service.consul, cart cart.service.consul]
  failures: [needs the name c-dns, needs the name c-server-3]
