apiVersion: v2
name: consulcluster-operator
description: Kubernetes operator that bootstraps Consul-compatible clusters and keeps them healthy
type: application
version: 0.9.0
appVersion: "0.9.0"
kubeVersion: ">=1.29.0-0"
keywords: [consul, service-discovery, service-mesh, key-value, dns, raft, operator]
home: https://github.com/consulcluster/consulcluster
icon: https://raw.githubusercontent.com/consulcluster/consulcluster/HEAD/agent/api/ui/assets/icon.svg
sources:
  - https://github.com/consulcluster/consulcluster
annotations:
  artifacthub.io/category: networking
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Full Lifecycle
  artifacthub.io/links: |
    - name: Documentation
      url: https://github.com/consulcluster/consulcluster/blob/HEAD/docs/README.md
    - name: Changelog
      url: https://github.com/consulcluster/consulcluster/blob/HEAD/CHANGELOG.md
