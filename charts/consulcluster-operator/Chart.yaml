apiVersion: v2
name: consulcluster-operator
description: Kubernetes operator that bootstraps Consul-compatible clusters and keeps them healthy
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.29.0-0"
keywords: [consul, raft, operator]
