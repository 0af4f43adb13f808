"""A mesh of `isthmus up --emulate-wan`, with the means to load it and to break it."""

import contextlib
import json
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from scenarios.harness import CLUSTERS, Json, LocalMesh, load, manifest
from scenarios.harness.load import SERVICE_PORT


class Mesh(LocalMesh):
    def __init__(self, binary: Path, clusters: int) -> None:
        super().__init__(binary, Path(tempfile.mkdtemp(prefix="diagnosis-")), emulates_wan=True)
        self.clusters = CLUSTERS[:clusters]
        self.addresses: dict[tuple[str, str], str] = {}

    def start(self, first_number: int) -> None:
        self.up("--no-ingress", "--clusters", len(self.clusters), first_number=first_number)
        for cluster in self.query("status")["clusters"]:
            self.addresses |= {(cluster["name"], process["name"]): process["address"] for process in cluster["processes"]}

    def stop(self) -> None:
        self.clean_up()
        shutil.rmtree(self.state, ignore_errors=True)

    def summary(self) -> Json:
        return self.query("status")["summary"] or {"headline": "No control plane answers.", "problems": []}

    def is_healthy(self) -> bool:
        summary = self.summary()
        return summary["headline"].endswith("are healthy.") and all(one["kind"] == "singleVoter" for one in summary["problems"])

    def get(self, cluster: str, service: str, path: str = "/") -> int:
        """Returns the status of a request by the client of a cluster, or 0 without a response."""
        return load.status_of(self.addresses[cluster, "curl.sidecar"], service, path)

    def calling(self, cluster: str, service: str, path: str = "/", rate: int = 5) -> contextlib.AbstractContextManager[None]:
        """Lets the client of a cluster call a service until the block ends."""
        return load.calling(self.addresses[cluster, "curl.sidecar"], service, path, rate)

    def in_cluster(self, cluster: str, *command: str, stdin: str = "") -> None:
        namespace = self.network_namespace(cluster)
        subprocess.run(["ip", "netns", "exec", namespace, *command], input=stdin, text=True, check=True, stdout=subprocess.DEVNULL)

    @contextlib.contextmanager
    def link(self, change: str) -> Iterator[None]:
        self.isthmus("link", *change.split())
        try:
            yield
        finally:
            self.isthmus("link", "heal")

    @contextlib.contextmanager
    def firewall(self, cluster: str, *packets: str) -> Iterator[None]:
        """Drops the packets that arrive in a cluster and match one of these expressions of nft."""
        rules = "".join(f"{match} drop\n" for match in packets)
        table = f"table ip diagnosis {{\nchain arriving {{\ntype filter hook input priority 0\n{rules}}}\n}}\n"
        self.in_cluster(cluster, "nft", "-f", "-", stdin=table)
        try:
            yield
        finally:
            self.in_cluster(cluster, "nft", "delete", "table", "ip", "diagnosis")

    @contextlib.contextmanager
    def application_fault(self, cluster: str, workload: str, fault: dict[str, float]) -> Iterator[None]:
        url = f"http://{self.addresses[cluster, workload]}:{SERVICE_PORT}/fault"
        self.in_cluster(cluster, "curl", "-sSf", "--noproxy", "*", "-d", json.dumps(fault), url)
        try:
            yield
        finally:
            self.in_cluster(cluster, "curl", "-sSf", "--noproxy", "*", "-d", "{}", url)

    @contextlib.contextmanager
    def export(self, cluster: str, name: str, app: str, port: int = SERVICE_PORT) -> Iterator[None]:
        spec = {"selector": {"app": app}, "ports": [{"name": "http", "port": port, "targetPort": SERVICE_PORT}]}
        self.write_objects([cluster], name, [manifest("Service", name, spec), manifest("ServiceExport", name, {})])
        try:
            yield
        finally:
            self.remove_config([cluster], name)

    @contextlib.contextmanager
    def small_disk(self, cluster: str) -> Iterator[None]:
        """Restarts a cluster with its state on a tmpfs that a failure may fill. The state is lost afterwards."""
        directory = self.path(cluster)
        self.kill_processes(cluster)
        saved = directory.rename(directory.with_suffix(".saved"))
        directory.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=48m", "tmpfs", directory], check=True)
        try:
            subprocess.run(["cp", "-a", f"{saved}/.", directory], check=True)
            self.start_processes(cluster)
            yield
        finally:
            subprocess.run(["umount", "--lazy", directory], check=True)

    def move_gateways(self, *clusters: str) -> None:
        """Restarts clusters with other gateway addresses, as load balancers that are made anew have them."""
        for cluster in clusters:
            self.kill_processes(cluster, "gateway", "control", "federation")
        for cluster in clusters:
            old = self.addresses[cluster, "gateway"]
            for role in ("gateway", "control", "federation"):
                file = self.path(cluster, "run", f"{role}.yaml")
                file.write_text(file.read_text().replace(old, old[:-1] + "9"))
            self.start_processes(cluster)
