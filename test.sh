#!/usr/bin/env bash
# Runs the tests, and first installs what they need. The last lines name what did not run, with the reason.
#   ./test.sh                      the tests of all crates, and an end-to-end test of each feature
#   ./test.sh --all                also the long tests, those with earlier releases, conformance suites, and the dashboard in Chromium
#   ./test.sh [--all] ARGUMENTS    those Rust tests of either form that the arguments of `cargo nextest run` select
set -euo pipefail
cd "$(dirname "$0")"
. .ci/tools.sh

tier=
arguments=()
for argument in "$@"; do
    case $argument in
    --all) tier=--all ;;
    -h | --help) exec sed -n '2,5s/^# //p' test.sh ;;
    *) arguments+=("$argument") ;;
    esac
done

.ci/test-tools $tier
# A machine that cannot run some tests runs the others.
.ci/select-tests check || true

ISTHMUS_RELEASES=$(scenarios/tests/releases/binaries directory)
export ISTHMUS_RELEASES
[ -n "$tier" ] || export ISTHMUS_SEEDS=${ISTHMUS_SEEDS:-10}

work=$(mktemp -d)
touch "$work/skipped"
trap 'cat "$work/skipped"; rm -rf "$work"' EXIT
tests=(--workspace --locked --run-ignored all)
cargo-nextest nextest list "${tests[@]}" --message-format json >"$work/tests.json"
.ci/select-tests write "$work/nextest.toml" $tier <"$work/tests.json" >"$work/skipped"

# End-to-end tests start the program that was just built.
target=$(python3 -c 'import json, sys; print(json.load(sys.stdin)["rust-build-meta"]["target-directory"])' <"$work/tests.json")
export ISTHMUS_BIN=${ISTHMUS_BIN:-$target/debug/isthmus}
# All downloads are done. The tests call only servers of their own, which a company's proxy does not reach.
unset {http,https,all,no}_proxy {HTTP,HTTPS,ALL,NO}_PROXY
# While the kernel writes out the build, every write of a test would wait for seconds.
sync --file-system "$target"

status=0
cargo-nextest nextest run "${tests[@]}" --no-fail-fast --tool-config-file "select-tests:$work/nextest.toml" "${arguments[@]}" || status=$?
if [ "${#arguments[@]}" -gt 0 ]; then
    echo "SKIPPED the dashboard's tests in Chromium, and all tests that the arguments do not select: ${arguments[*]}" >>"$work/skipped"
elif [ -n "$tier" ]; then
    .ci/dashboard test || status=$?
fi
exit "$status"
