# The versions of the test bed's programs.
# shellcheck shell=bash disable=SC2034

# The newest version on conda-forge. The provider `bare` compiles every other version, which takes minutes.
kubernetes_packaged=1.34.3
kubernetes_newest=1.38.0

helm_3=3.19.0
helm_4=4.3.3
kind=0.34.0
kubeconform=0.8.0

# From conda-forge.
coredns=1.8.4
etcd=3.4.16
