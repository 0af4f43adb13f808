"""What every story gets: the clusters, the command-line options, and a client in each cluster."""

import argparse
import re

from scenarios.harness import ROOT, Failed, Skipped
from scenarios.kubernetes.kube import Cluster, Isthmus
from scenarios.kubernetes.load import Load

SYSTEM, SHOP = "isthmus-system", "bookinfo"
BOOKINFO = ROOT / "deploy/examples/kubernetes"
SERVICES = ["details", "ratings", "reviews"]


class Mesh:
    """The clusters under test."""

    def __init__(self, clusters: list[Cluster], isthmus: Isthmus, options: argparse.Namespace) -> None:
        self.clusters, self.isthmus, self.options = clusters, isthmus, options
        self.image: str = options.image
        self.client: str = options.client
        self.fault: str | None = options.fault
        self.first = clusters[0]
        # `isthmus join` installs this cluster, and Helm installs the others.
        self.last = clusters[-1]
        # The metrics of each replica of control, by the UID of its pod.
        self.control_metrics: dict[str, str] = {}

    @property
    def second(self) -> Cluster:
        if len(self.clusters) < 2:
            raise Skipped("needs two clusters")
        return self.clusters[1]

    @property
    def third(self) -> Cluster:
        if len(self.clusters) < 3:
            raise Skipped("needs three clusters")
        return self.clusters[2]

    def storage_arguments(self) -> list[str]:
        """Returns the installation's arguments for clusters where volumes are made by hand."""
        return ["--set", "federation.persistence.storageClass=-"] if self.options.volumes else []

    def need_environments(self) -> None:
        """Skips a story about proxies, restricted namespaces or changed values, unless these were asked for."""
        if not self.options.environments:
            raise Skipped("needs --environments")

    def need_restarts(self) -> None:
        """Skips a story that replaces many pods under load, unless these stories were asked for."""
        if not self.options.restarts:
            raise Skipped("needs --restarts")

    def need_workloads(self) -> None:
        """Skips a story about the forms that workloads have, unless these stories were asked for."""
        if not self.options.workloads:
            raise Skipped("needs --workloads")

    def need_clusterset(self) -> None:
        """Skips a story about the zone clusterset.local and the cluster proxy, unless these stories were asked for."""
        if not self.options.clusterset:
            raise Skipped("needs --clusterset")

    def need_ambient(self) -> None:
        """Skips a long story about ambient mode, unless these stories or this one were asked for."""
        if not self.options.ambient and not self.options.only:
            raise Skipped("needs --ambient")

    def domain(self, cluster: Cluster) -> str:
        """Returns the cluster domain, which the kubelet has written into the search list of the client."""
        found = re.search(r"\ssvc\.(\S+)", cluster.exec(SHOP, "deploy/curl", "curl", "cat", "/etc/resolv.conf"))
        if not found:
            raise Failed(f"the search list of the client in {cluster.name} has no cluster domain")
        return found.group(1)

    def dump(self) -> None:
        """Prints pods, logs and Events after a failure."""
        for cluster in self.clusters:
            for what in [
                ["get", "pods", "-A", "-o", "wide"],
                ["-n", SYSTEM, "logs", "deploy/isthmus-control", "--tail=20"],
                ["-n", SHOP, "get", "events", "--sort-by=.lastTimestamp"],
            ]:
                try:
                    print(f"== {cluster.name}: {' '.join(what)}\n{cluster.kubectl(*what)[-3000:]}")
                except Failed as failed:
                    print(f"== {cluster.name}: {failed}")

    def request(self, cluster: Cluster, url: str, timeout: int = 5) -> tuple[int, str]:
        """Sends a request from the client in a cluster; returns status and body."""
        command = ["curl", "-sS", "-m", str(timeout), "-w", r"\n%{http_code}", url]
        body, _, status = cluster.exec(SHOP, "deploy/curl", "curl", *command).rpartition("\n")
        return int(status), body

    def served_by(
        self, cluster: Cluster, service: str, host: str | None = None, owners: dict[str, str] | None = None
    ) -> tuple[str, str]:
        """Returns the pod that answers and its cluster. `owners` is for when not every API server answers."""
        status, body = self.request(cluster, f"http://{host or service}:9080/{service}/0")
        if status != 200:
            raise Failed(f"{service} of {cluster.name} answers {status}: {body[:200]}")
        pods = re.findall(rf'"({service}-v\d-[^"]+)"', body)
        if not pods:
            raise Failed(f"the answer of {service} of {cluster.name} names no pod: {body[:200]}")
        return pods[0], (owners or self.owners())[pods[0]]

    def load(self, cluster: Cluster, service: str) -> Load:
        """Begins to send requests for a service at the rate of the command line."""
        return Load(cluster, f"http://{service}:9080/{service}/0", self.options.rate)

    def owners(self) -> dict[str, str]:
        """Returns the cluster of each pod."""
        return {
            pod["metadata"]["name"]: cluster.name for cluster in self.clusters for pod in cluster.get("-n", SHOP, "pods")["items"]
        }
