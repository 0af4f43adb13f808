# shellcheck shell=bash disable=SC2034  # The scripts that source this file use its variables.
# Every script of this directory sources this file. It names the releases of the programs, and says where their files are kept.
# docs/development/test-bed.md#flagger-and-argo-rollouts describes the installation.

. "$(dirname "${BASH_SOURCE[0]}")/../env.sh"
FLAGGER=github.com/fluxcd/flagger@v1.36.1
ARGO_ROLLOUTS=github.com/argoproj/argo-rollouts@v1.9.0
# This is Prometheus 2.42. Debian's build of it cannot discover the pods of Kubernetes.
PROMETHEUS=github.com/prometheus/prometheus@v0.42.0
HTTP_ECHO=github.com/hashicorp/http-echo@v1.0.0
ROLLOUTS=$STATE/rollouts

# source_of MODULE@VERSION downloads a Go module, and prints its directory in the module cache.
source_of() {
    go -C "$ROLLOUTS" mod download -json "$1" | jq -er .Dir
}
