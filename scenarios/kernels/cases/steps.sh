# shellcheck shell=bash
# Each case sources this file first. A case ends at the first command that fails, and then prints the logs of the guest.
set -Eeuo pipefail

if [[ ! -v BOOT || $PWD != /job ]]; then
    echo "A case reconfigures its machine, so it runs only in a guest. Start it with .ci/kernels." >&2
    exit 2
fi

# step FUNCTION ARGUMENT... prints the guest's time and the name of a step, and runs the step.
step() {
    echo "-- $SECONDS s: $*"
    "$@"
}

# eventually COMMAND... repeats a command until it succeeds. After a minute, a last attempt shows its output.
eventually() {
    local deadline=$((SECONDS + 60))
    while [ "$SECONDS" -lt "$deadline" ]; do
        if "$@" &>/dev/null; then return 0; fi
        sleep 1
    done
    "$@"
}

# prints PATTERN COMMAND... succeeds if the command succeeds, and its output matches the regular expression.
prints() {
    local output
    if output=$("${@:2}") && [[ $output =~ $1 ]]; then return 0; fi
    echo "expected /$1/ from \`${*:2}\`, which printed: $output" >&2
    return 1
}

AS_USER=(setpriv --reuid user --regid user --init-groups --reset-env env -C /home/user)
as_user() { "${AS_USER[@]}" "$@"; }

report_failure() {
    local failure="FAILED in ${FUNCNAME[*]:1}: $BASH_COMMAND"
    # The failure of a subshell is reported by its parent.
    [ "$BASH_SUBSHELL" = 0 ] || return 0
    shopt -s nullglob
    tail -n 8 /home/user/.local/state/isthmus*/logs/*.log /var/lib/isthmus/logs/*.log /job/bed/run/*/n1/*.log /tmp/*.log </dev/null |
        cut -c -400
    journalctl --lines 20
    echo "$failure"
}
trap report_failure ERR

echo "Linux $(uname -rm), boot $BOOT, $(ulimit -n) open files, $(sysctl net.core.rmem_max)"
