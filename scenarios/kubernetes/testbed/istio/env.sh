# shellcheck shell=bash disable=SC2034  # The scripts that source this file use its variables.
# Every script of this directory sources this file. It names the releases of Istio and Envoy, and says where their files are kept.
# docs/development/test-bed.md#a-real-istio describes the installation.

. "$(dirname "${BASH_SOURCE[0]}")/../env.sh"
# A commit of August 2026. Istio tags its releases without the "v" that Go needs, so the module has no other kind of version.
ISTIO_VERSION=v0.0.0-20260827124520-eed52ebb66ad
ENVOY_VERSION=1.40.0
ISTIO=$STATE/istio

# kubectl_in NAME ARGUMENTS... runs kubectl in a cluster.
kubectl_in() {
    kubectl --kubeconfig "$RUN/$1/kubeconfig" "${@:2}"
}

# helm_in NAME ARGUMENTS... runs Helm on Istio's namespace in a cluster.
helm_in() {
    helm --kubeconfig "$RUN/$1/kubeconfig" --namespace istio-system "${@:2}"
}
