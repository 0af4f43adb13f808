#!/usr/bin/env bash
# Runs the tests, and first installs what they need. The last lines count what passed, and what was skipped for each reason.
#   ./test.sh                      the quick tests of all crates, and five end-to-end tests
#   ./test.sh --all                also the slow tests, all end-to-end tests, and the dashboard in Chromium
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

ISTHMUS_RELEASES=$(scenarios/tests/releases/binaries directory)
export ISTHMUS_RELEASES
[ -n "$tier" ] || export ISTHMUS_SEEDS=${ISTHMUS_SEEDS:-2}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
report=target/nextest/default/junit.xml
skipped=target/nextest/skipped.txt
mkdir -p "$(dirname "$skipped")"
# The report of an earlier run must not be taken for this run's.
rm -f "$report"

# Without --tests, Cargo would also build the examples, which no test needs.
tests=(--workspace --tests --locked --run-ignored all)
cargo-nextest nextest list "${tests[@]}" --message-format json >"$work/tests.json"
.ci/select-tests write "$work/nextest.toml" $tier <"$work/tests.json" >"$skipped"

# End-to-end tests start the program that was just built.
target=$(python3 -c 'import json, sys; print(json.load(sys.stdin)["rust-build-meta"]["target-directory"])' <"$work/tests.json")
export ISTHMUS_BIN=${ISTHMUS_BIN:-$target/debug/isthmus}
# All downloads are done. The tests call only servers of their own, which a company's proxy does not reach.
unset {http,https,all,no}_proxy {HTTP,HTTPS,ALL,NO}_PROXY
# While the kernel writes out the build, every write of a test would wait for seconds.
sync --file-system "$target"

status=0
cargo-nextest nextest run "${tests[@]}" --no-fail-fast --tool-config-file "select-tests:$work/nextest.toml" "${arguments[@]}" || status=$?
# Nextest has said why it could not start.
[ -f "$report" ] || exit "$status"

if [ "${#arguments[@]}" -gt 0 ]; then
    dashboard="SKIPPED the dashboard's tests in Chromium, and all tests that the arguments do not select: ${arguments[*]}"
elif [ -z "$tier" ]; then
    dashboard="SKIPPED the dashboard's tests in Chromium: use ./test.sh --all"
elif .ci/dashboard test; then
    dashboard="PASSED  the dashboard's tests in Chromium"
else
    dashboard="FAILED  the dashboard's tests in Chromium"
    status=1
fi

echo
.ci/test-report summary "$report" "$skipped"
echo "$dashboard"
echo "This took $((SECONDS / 60)) min $((SECONDS % 60)) s. $skipped names the skipped tests."
exit "$status"
