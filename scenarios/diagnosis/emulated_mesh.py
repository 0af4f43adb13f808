"""A mesh of `isthmus up --emulate-wan`, with the means to load it and to break it."""

import contextlib
import http.client
import json
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

CLUSTERS = EAST, WEST, EUROPE = "us-east", "us-west", "eu-west"
PROXY_PORT = 15080
SERVICE_PORT = 9080


def wait_until(check: Callable[[], bool], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not check():
        if time.monotonic() > deadline:
            return False
        time.sleep(1)
    return True


def host_of(service: str) -> str:
    return f"{service}.bookinfo.svc.clusterset.local:{SERVICE_PORT}"


@contextlib.contextmanager
def in_background(work: Callable[[threading.Event], None]) -> Iterator[None]:
    """Runs `work` in a thread until the block ends. The event tells it to stop."""
    stop = threading.Event()
    thread = threading.Thread(target=work, args=(stop,))
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


class Mesh:
    def __init__(self, binary: Path, first_number: int, clusters: int) -> None:
        self.binary = binary
        self.first_number = first_number
        self.clusters = CLUSTERS[:clusters]
        self.state = Path(tempfile.mkdtemp(prefix="diagnosis-"))
        self.addresses: dict[tuple[str, str], str] = {}

    def start(self) -> None:
        self.isthmus(f"up --detach --no-ingress --emulate-wan --clusters {len(self.clusters)} --first-number {self.first_number}")
        for cluster in self.status()["clusters"]:
            self.addresses |= {(cluster["name"], process["name"]): process["address"] for process in cluster["processes"]}

    def stop(self) -> None:
        with contextlib.suppress(RuntimeError):
            self.isthmus("down")
        shutil.rmtree(self.state, ignore_errors=True)

    def directory(self, cluster: str) -> Path:
        return self.state / "clusters" / cluster

    def isthmus(self, line: str) -> str:
        command = [str(self.binary), *line.split(), "--state-dir", str(self.state)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        if done.returncode != 0:
            raise RuntimeError(f"isthmus {line}: {done.stderr.strip()}")
        return done.stdout

    def status(self) -> Any:
        return json.loads(self.isthmus("status -o json"))

    def summary(self) -> Any:
        return self.status()["summary"] or {"headline": "No control plane answers.", "problems": []}

    def is_healthy(self) -> bool:
        summary = self.summary()
        return summary["headline"].endswith("are healthy.") and all(one["kind"] == "singleVoter" for one in summary["problems"])

    def get(self, cluster: str, service: str, path: str = "/") -> int:
        """Returns the status of a request by the client of a cluster, or 0 without a response."""
        with contextlib.closing(
            http.client.HTTPConnection(self.addresses[cluster, "curl.sidecar"], PROXY_PORT, timeout=8)
        ) as client:
            try:
                client.request("GET", f"http://{host_of(service)}{path}")
                response = client.getresponse()
                response.read()
            except (OSError, http.client.HTTPException):
                return 0
            return response.status

    def load(self, cluster: str, service: str, path: str = "/", rate: int = 5) -> contextlib.AbstractContextManager[None]:
        """Starts requests at a rate, whether or not earlier ones are answered."""

        def work(stop: threading.Event) -> None:
            with ThreadPoolExecutor(10 * rate) as pool:
                while not stop.wait(1 / rate):
                    pool.submit(self.get, cluster, service, path)

        return in_background(work)

    def in_cluster(self, cluster: str, *command: str, stdin: str = "") -> None:
        namespace = f"isthmus-{self.first_number + CLUSTERS.index(cluster)}-{cluster}"
        subprocess.run(["ip", "netns", "exec", namespace, *command], input=stdin, text=True, check=True, stdout=subprocess.DEVNULL)

    @contextlib.contextmanager
    def link(self, change: str) -> Iterator[None]:
        self.isthmus(f"link {change}")
        try:
            yield
        finally:
            self.isthmus("link heal")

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
        metadata = {"name": name, "namespace": "bookinfo"}
        spec = {"selector": {"app": app}, "ports": [{"name": "http", "port": port, "targetPort": SERVICE_PORT}]}
        service = {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}
        export = {"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceExport", "metadata": metadata}
        unfinished = self.directory(cluster) / "config" / name
        unfinished.write_text(f"{json.dumps(service)}\n---\n{json.dumps(export)}\n")
        file = unfinished.rename(unfinished.with_suffix(".yaml"))
        try:
            yield
        finally:
            file.unlink()

    @contextlib.contextmanager
    def small_disk(self, cluster: str) -> Iterator[None]:
        """Restarts a cluster with its state on a tmpfs that a failure may fill. The state is lost afterwards."""
        directory = self.directory(cluster)
        self.isthmus(f"cluster kill {cluster}")
        saved = directory.rename(directory.with_suffix(".saved"))
        directory.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=48m", "tmpfs", directory], check=True)
        try:
            subprocess.run(["cp", "-a", f"{saved}/.", directory], check=True)
            self.isthmus(f"cluster start {cluster}")
            yield
        finally:
            subprocess.run(["umount", "--lazy", directory], check=True)

    def move_gateways(self, *clusters: str) -> None:
        """Restarts clusters with other gateway addresses, as load balancers that are made anew have them."""
        for cluster in clusters:
            self.isthmus(f"cluster kill {cluster} --only gateway --only control --only federation")
        for cluster in clusters:
            old = self.addresses[cluster, "gateway"]
            for role in ("gateway", "control", "federation"):
                file = self.directory(cluster) / "run" / f"{role}.yaml"
                file.write_text(file.read_text().replace(old, old[:-1] + "9"))
            self.isthmus(f"cluster start {cluster}")
