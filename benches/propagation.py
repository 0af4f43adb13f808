#!/usr/bin/env -S sh -c 'exec "${0%/*}/../scenarios/python" "$0" "$@"'
"""Measures the time until a change in one cluster is in force in all others.

It starts a mesh without workloads on loopback, exports a service in one cluster after the other, and asks the control of
every cluster until it lists the service. The clusters are asked in turn, so each figure is an upper bound.
"""

import argparse
import http.client
import statistics
import sys
import time
from pathlib import Path

from scenarios.harness import ADMIN_PORT, Failed, LocalMesh, holds_within, temporary_mesh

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


def measure(mesh: LocalMesh, cluster: str, service: str) -> float:
    """Returns the seconds from writing an export until the last control lists it."""
    waiting = [http.client.HTTPConnection(mesh.control(name), ADMIN_PORT, timeout=TIMEOUT_SECONDS) for name in mesh.plan]
    start = time.monotonic()
    mesh.write_config([cluster], service, EXPORT.replace("NAME", service))
    for control in waiting:
        if not holds_within(lambda: lists(control, service), start + TIMEOUT_SECONDS - time.monotonic()):
            raise Failed(f"{service} has not reached the control at {control.host} within {TIMEOUT_SECONDS} s")
        control.close()
    return time.monotonic() - start


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the isthmus program, built with --release")
    parser.add_argument("--clusters", type=int, default=30, help="the number of clusters")
    parser.add_argument("--changes", type=int, default=10, help="the number of changes")
    parser.add_argument("--first-number", type=int, default=1, help="as for `isthmus up`")
    options = parser.parse_args()
    start = time.monotonic()
    with temporary_mesh(
        options.binary, "--no-workloads", "--clusters", options.clusters, first_number=options.first_number
    ) as mesh:
        print(f"{options.clusters} clusters form a mesh in {time.monotonic() - start:.1f} s")
        clusters = sorted(mesh.plan)
        times = []
        for change in range(options.changes):
            time.sleep(PAUSE_SECONDS)
            times.append(measure(mesh, clusters[change % len(clusters)], f"change-{change}"))
        print(f"a change reaches all in {statistics.median(times):.2f} s (median), {max(times):.2f} s at most")


if __name__ == "__main__":
    try:
        main()
    except Failed as failure:
        sys.exit(f"FAILED: {failure}")
