"""Requests at a constant rate, sent by vegeta from a pod with a sidecar, and a report of their responses."""

import collections
import json

from scenarios.harness import ROOT, Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster

NAMESPACE = "bookinfo"
RESULTS = "/tmp/results"
# Seconds. Three clusters and everything else share two cores, and responses may wait for them; what takes longer has failed.
TIMEOUT = 30


def deploy(cluster: Cluster, image: str) -> None:
    """Starts the pod that sends."""
    cluster.apply((ROOT / "scenarios/kubernetes/load.yaml").read_text().replace("IMAGE", image))
    cluster.wait_rollout(NAMESPACE, "deployment/load")


class Load:
    """Requests to one URL, from the constructor until `finish`."""

    def __init__(self, cluster: Cluster, url: str, rate: int) -> None:
        self.cluster, self.rate = cluster, rate
        self.cpu_before = self.cpu()
        # The container's first process reaps no children, so a file tells that vegeta has ended.
        self.shell(
            f"echo 'GET {url}' >/tmp/target; rm -f {RESULTS} /tmp/ended; "
            f"{{ vegeta attack -rate={rate} -duration=0 -timeout={TIMEOUT}s -max-body=0 -targets=/tmp/target "
            f"-output={RESULTS} & echo $! >/tmp/attack; wait; touch /tmp/ended; }} >/tmp/log 2>&1 &"
        )
        self.wait_requests(rate)

    def shell(self, script: str, timeout: float = 60) -> str:
        return self.cluster.exec(NAMESPACE, "deploy/load", "load", "sh", "-c", script, timeout=timeout)

    def wait_requests(self, more: int) -> None:
        """Waits until this many more requests were sent."""

        # vegeta may be in the middle of writing a line; then the report is no JSON, and is asked for again.
        def count() -> int:
            return int(json.loads(self.shell(f"vegeta report -type=json {RESULTS} 2>/dev/null"))["requests"])

        until = eventually("the load runs", count) + more
        eventually("the load continues", lambda: count() >= until)

    def cpu(self) -> dict[tuple[str, str], int]:
        """Returns the nanoseconds of CPU that each container has used, as the kubelets count them."""
        used = {}
        for node in self.cluster.get("nodes")["items"]:
            path = f"/api/v1/nodes/{node['metadata']['name']}/proxy/stats/summary"
            for pod in json.loads(self.cluster.kubectl("get", "--raw", path))["pods"]:
                if pod["podRef"]["namespace"] == NAMESPACE:
                    for container in pod.get("containers", []):
                        key = pod["podRef"]["name"], container["name"]
                        used[key] = container.get("cpu", {}).get("usageCoreNanoSeconds", 0)
        return used

    def finish(self, allowed_failures: int = 0) -> None:
        """Stops sending, prints a report, and fails if more requests failed than allowed."""
        self.shell("kill -INT $(cat /tmp/attack); until [ -e /tmp/ended ]; do sleep 0.1; done", timeout=60 + TIMEOUT)
        report = json.loads(self.shell(f"vegeta report -type=json {RESULTS}"))
        failed = report["requests"] - report["status_codes"].get("200", 0)
        latencies = report["latencies"]
        print(
            f"   {report['requests']} requests at {report['rate']:.0f}/s, {failed} failed, max {latencies['max'] / 1e9:.2f} s, "
            f"p99 {latencies['99th'] / 1e6:.0f} ms; {self.cpu_per_request(report['requests'])}",
            flush=True,
        )
        if failed > allowed_failures:
            raise Failed(f"{failed} of {report['requests']} requests failed: {self.failures()}")
        if report["rate"] < 0.9 * self.rate:
            raise Failed(f"{report['rate']:.0f} requests/s were sent, not {self.rate}: this machine is too busy")

    def cpu_per_request(self, requests: int) -> str:
        """Returns the CPU time of the sender's sidecar for a request."""
        now = self.cpu()
        used = {key: now[key] - before for key, before in self.cpu_before.items() if key in now}
        sidecar = sum(nanos for (pod, container), nanos in used.items() if pod.startswith("load-") and container == "isthmus-proxy")
        return f"{sidecar / max(requests, 1) / 1e3:.0f} µs of CPU a request in the sender's sidecar"

    def failures(self) -> str:
        """Returns the number of failures of each kind, and when the first ones happened."""
        lines = self.shell(f"vegeta encode -to=json {RESULTS} | grep -v '\"code\":200' || true").splitlines()
        failures: list[Json] = [json.loads(line) for line in lines]
        kinds = collections.Counter((one["code"], one["error"]) for one in failures)
        first = [f"{one['timestamp']} +{one['latency'] / 1e6:.0f} ms" for one in failures[:5]]
        return f"{dict(kinds)}; the first at {', '.join(first)}"
