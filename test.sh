#!/usr/bin/env bash
# Runs the tests, and first installs what they need. The last lines count what passed, and what was skipped for each reason.
#   ./test.sh                      the quick tests of all crates, and five end-to-end tests
#   ./test.sh --all                also the slow tests, all end-to-end tests, and the dashboard in Chromium
#   ./test.sh [--all] ARGUMENTS    those Rust tests of either form that the arguments of `cargo nextest run` select
[ -n "${BASH_VERSION:-}" ] || exec bash "$0" "$@"
set -euo pipefail
cd "$(dirname "$(realpath "$0")")"
. .ci/tools.sh

tier=
packages=()
arguments=()
while [ $# -gt 0 ]; do
    case $1 in
    --all) tier=--all ;;
    -h | --help) exec sed -n '2,5s/^# //p' test.sh ;;
    # Beside --workspace, Cargo would ignore this option.
    -p | --package)
        packages+=("--package=${2:?$1 needs the name of a crate}")
        shift
        ;;
    --package=*) packages+=("$1") ;;
    -p?*) packages+=("--package=${1#-p}") ;;
    *) arguments+=("$1") ;;
    esac
    shift
done
if [ -n "${ISTHMUS_BIN:-}" ] && ! [[ -f $ISTHMUS_BIN && -x $ISTHMUS_BIN ]]; then
    echo "ISTHMUS_BIN names $ISTHMUS_BIN, which is not a program. Name an \`isthmus\`, or unset the variable." >&2
    exit 2
fi

.ci/test-tools $tier

ISTHMUS_RELEASES=$(scenarios/tests/releases/binaries directory)
export ISTHMUS_RELEASES
[ -n "$tier" ] || export ISTHMUS_SEEDS=${ISTHMUS_SEEDS:-2}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# A summary would count the tests that the signal has ended as failures, and would leave out those that never began.
trap 'echo "The tests were interrupted." >&2; exit 130' INT
report=target/nextest/default/junit.xml
skipped=target/nextest/skipped.txt
mkdir -p "$(dirname "$skipped")"
# A test adds a line to this file if a stall of the machine keeps it from making one of its checks.
export ISTHMUS_SKIPPED_FILE=$PWD/$skipped
# The report of an earlier run must not be taken for this run's.
rm -f "$report"

# Without --tests, Cargo would also build the examples, which no test needs.
tests=(--workspace --tests --locked --run-ignored all)
cargo-nextest nextest list "${tests[@]}" --message-format json >"$work/tests.json"
.ci/select-tests write "$work/nextest.toml" $tier "${packages[@]}" <"$work/tests.json" >"$skipped"

# End-to-end tests start the program that was just built.
target=$(python3 -c 'import json, sys; print(json.load(sys.stdin)["rust-build-meta"]["target-directory"])' <"$work/tests.json")
export ISTHMUS_BIN=${ISTHMUS_BIN:-$target/debug/isthmus}
# All downloads are done. The tests call only servers of their own, which a company's proxy does not reach.
unset {http,https,all,no}_proxy {HTTP,HTTPS,ALL,NO}_PROXY
# While the kernel writes out the build, every write of a test would wait for seconds.
sync --file-system "$target"

status=0
cargo-nextest nextest run "${tests[@]}" --tool-config-file "select-tests:$work/nextest.toml" "${arguments[@]}" || status=$?
# Nextest has said why it could not start.
[ -f "$report" ] || exit "$status"

selection=("${packages[@]}" "${arguments[@]}")
if [ "${#selection[@]}" -gt 0 ]; then
    dashboard="SKIPPED the dashboard's tests in Chromium, and all tests that the arguments do not select: ${selection[*]}"
elif [ -z "$tier" ]; then
    dashboard="SKIPPED the dashboard's tests in Chromium: use ./test.sh --all"
elif .ci/dashboard test; then
    dashboard="PASSED  the dashboard's tests in Chromium"
else
    dashboard="FAILED  the dashboard's tests in Chromium"
    status=1
fi

echo
.ci/test-report summary "$report" "$skipped" || status=$?
echo "$dashboard"
echo "This took $((SECONDS / 60)) min $((SECONDS % 60)) s. $skipped names the skipped tests."
exit "$status"
