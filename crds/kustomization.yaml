apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - consulclusters.consulcluster.dev.yaml
  - consulsnapshots.consulcluster.dev.yaml
  - consulsnapshotschedules.consulcluster.dev.yaml
  - consulrestores.consulcluster.dev.yaml
  - consulconfigentries.consulcluster.dev.yaml
  - consulaclpolicies.consulcluster.dev.yaml
  - consulaclroles.consulcluster.dev.yaml
  - consulacltokens.consulcluster.dev.yaml
  - consulauthmethods.consulcluster.dev.yaml
  - consulcatalogsyncs.consulcluster.dev.yaml
