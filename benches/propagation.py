#!/usr/bin/env python3
"""Measures the time until a change in one cluster is in force in all others.

It starts a mesh without workloads on loopback, exports a service in one cluster after the other, and asks the control of
every cluster until it lists the service. The clusters are asked in turn, so each figure is an upper bound.
"""

import argparse
import http.client
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

ADMIN_PORT = 15000
TIMEOUT_SECONDS = 30
# Lets the traffic of the start or of the last change end.
PAUSE_SECONDS = 3
EXPORT = """\
apiVersion: v1
kind: Service
metadata: {name: NAME, namespace: bookinfo}
spec: {selector: {app: NAME}, ports: [{name: http, port: 9080}]}
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: NAME, namespace: bookinfo}
"""


def lists(control: http.client.HTTPConnection, service: str) -> bool:
    control.request("GET", "/api/services")
    return f'"bookinfo/{service}"'.encode() in control.getresponse().read()


def measure(config: Path, service: str, numbers: range) -> float:
    """Returns the seconds from writing an export until the last control lists it."""
    waiting = [http.client.HTTPConnection(f"127.{number}.1.1", ADMIN_PORT, timeout=TIMEOUT_SECONDS) for number in numbers]
    draft = config / service
    draft.write_text(EXPORT.replace("NAME", service))
    start = time.monotonic()
    draft.rename(draft.with_suffix(".yaml"))
    for control in waiting:
        while not lists(control, service):
            if time.monotonic() - start > TIMEOUT_SECONDS:
                raise SystemExit(f"{service} has not reached the control at {control.host} within {TIMEOUT_SECONDS} s")
            time.sleep(0.01)
        control.close()
    return time.monotonic() - start


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the isthmus program, built with --release")
    parser.add_argument("--clusters", type=int, default=30, help="the number of clusters")
    parser.add_argument("--changes", type=int, default=10, help="the number of changes")
    parser.add_argument("--first-number", type=int, default=1, help="as for `isthmus up`")
    options = parser.parse_args()
    numbers = range(options.first_number, options.first_number + options.clusters)
    with tempfile.TemporaryDirectory(prefix="isthmus-") as state:
        isthmus = [options.binary, "--state-dir", state]
        size = [f"--clusters={options.clusters}", f"--first-number={options.first_number}"]
        try:
            start = time.monotonic()
            subprocess.run([*isthmus, "up", "--detach", "--no-workloads", *size], check=True, stdout=subprocess.DEVNULL)
            print(f"{options.clusters} clusters form a mesh in {time.monotonic() - start:.1f} s")
            configs = sorted(Path(state).glob("clusters/*/config"))
            times = []
            for change in range(options.changes):
                time.sleep(PAUSE_SECONDS)
                times.append(measure(configs[change % len(configs)], f"change-{change}", numbers))
            print(f"a change reaches all in {statistics.median(times):.2f} s (median), {max(times):.2f} s at most")
        finally:
            subprocess.run([*isthmus, "down"], check=False, stdout=subprocess.DEVNULL)


if __name__ == "__main__":
    main()
