"""The bounds on the times that the scenarios of `scenarios/tests/it` report. They hold for a release build on an idle machine."""

# Seconds, in addition to the highest latency of the scenario's control load.
BOUNDS = {
    "slowest request": 1.0,
    "slowest new stream": 0.5,
    "disturbed time": 0.6,
    "last request to a failed cluster": 2.0,
    # Gateways probe every 0.25 s, and miss a response after 0.4 s. The path must then stay lost for 2 s, and control decides
    # every 0.5 s. Publishing and polling the decision take 0.3 s.
    "ejection": 0.25 + 0.4 + 2.0 + 0.5 + 0.3,
    "return of traffic": 8.0,
    "ramp to the full share": 30.0,
    "status of a lost control": 5.0,
    # New streams move within 2 s. The gateway's report and the polling add to that.
    "fallback to TCP": 3.0,
    # An idle gateway stops at once, so two restarts take less than two deadlines of a drain.
    "restart of two gateways": 10.0,
}


def violation(line: str) -> str | None:
    """Returns what is wrong if a line `TIME|BOUND|MILLISECONDS|MILLISECONDS OF THE CONTROL LOAD` exceeds its bound."""
    _, name, time_ms, stall_ms = line.split("|")
    seconds = int(time_ms) / 1000
    stall = int(stall_ms) / 1000
    if seconds < BOUNDS[name] + stall:
        return None
    return f"{name}: {seconds:.2f} s, but the bound is {BOUNDS[name]:.2f} s plus {stall:.2f} s of the control load"
