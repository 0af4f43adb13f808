"""A mesh of `isthmus up`, and the loads with which its links are measured."""

import argparse
import contextlib
import http.client
import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# Clients are in WEST, which has neither echo nor ratings.
EAST, WEST = "us-east", "us-west"
ADMIN_PORT = 15000


@dataclass
class Mesh:
    """A mesh of `isthmus up`."""

    binary: Path
    state_dir: str

    def run(self, command: str) -> str:
        arguments = [str(self.binary), *command.split(), "--state-dir", self.state_dir]
        done = subprocess.run(arguments, capture_output=True, text=True, timeout=120)
        if done.returncode:
            sys.exit(f"isthmus {command} failed: {done.stderr.strip()}")
        return done.stdout

    def query(self, command: str) -> Any:
        return json.loads(self.run(f"{command} -o json"))

    def processes(self, name: str) -> dict[str, Any]:
        """Returns the process of this name in each cluster."""
        clusters = self.query("status")["clusters"]
        return {cluster["name"]: one for cluster in clusters for one in cluster["processes"] if one["name"] == name}

    def proxy(self) -> str:
        """Returns the address of the client's sidecar."""
        return str(self.processes("curl.sidecar")[WEST]["address"])


@contextlib.contextmanager
def running(options: argparse.Namespace, arguments: str) -> Iterator[Mesh]:
    with tempfile.TemporaryDirectory(prefix="isthmus-") as state_dir:
        mesh = Mesh(options.binary.resolve(), state_dir)
        try:
            mesh.run(f"up --detach --no-ingress --first-number {options.first_number} {arguments}")
            yield mesh
        finally:
            subprocess.run([mesh.binary, "down", "--state-dir", state_dir], capture_output=True, timeout=60)


def connection(proxy: str, timeout: float = 5) -> http.client.HTTPConnection:
    return http.client.HTTPConnection(proxy, 15080, timeout=timeout)


def request(client: http.client.HTTPConnection, service: str, path: str) -> http.client.HTTPResponse:
    client.request("GET", f"http://{service}.bookinfo.svc.clusterset.local:9080{path}")
    return client.getresponse()


def timed(client: http.client.HTTPConnection, service: str = "ratings", path: str = "/ratings/0") -> float | None:
    """Returns the milliseconds until the last byte of the response, or None if the request failed."""
    began = time.monotonic()
    try:
        response = request(client, service, path)
        response.read()
    except (OSError, http.client.HTTPException):
        client.close()
        return None
    return (time.monotonic() - began) * 1000 if response.status == 200 else None


def small_requests(proxy: str, seconds: int) -> list[float | None]:
    """Starts 20 requests a second on open connections, whether or not earlier ones were answered."""
    own = threading.local()

    def send() -> float | None:
        if not hasattr(own, "client"):
            own.client = connection(proxy)
        return timed(own.client)

    began = time.monotonic()
    started = []
    with ThreadPoolExecutor(100) as pool:
        for index in range(20 * seconds):
            time.sleep(max(0, began + index / 20 - time.monotonic()))
            started.append(pool.submit(send))
    return [one.result() for one in started]


def describe(results: list[float | None]) -> str:
    times = sorted(result for result in results if result is not None)
    failed = f"{len(results) - len(times)} of {len(results)} failed"
    return f"p50 {times[len(times) // 2]:.0f} ms, p99 {times[len(times) * 99 // 100]:.0f} ms, {failed}" if times else failed


def wait_for(check: Callable[[], object], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if check():
            return True
        time.sleep(0.01)
    return False


def wait_for_service(proxy: str) -> None:
    if not wait_for(lambda: timed(connection(proxy)) and timed(connection(proxy), "echo", "/"), 30):
        sys.exit(f"{EAST} does not answer {WEST}")


def cpu_seconds(pid: int) -> float:
    return sum(int(task.read_text().split()[0]) for task in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def metric_sum(address: str, name: str, label: str = "") -> float:
    """Returns the sum of the series of a process that have this text among their labels."""
    with contextlib.closing(http.client.HTTPConnection(address, ADMIN_PORT, timeout=5)) as admin:
        admin.request("GET", "/metrics")
        lines = admin.getresponse().read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name + "{") and label in line)


def restart_gateways(mesh: Mesh) -> None:
    """Afterwards no tunnel remembers an earlier round trip."""
    for action in ("kill", "start"):
        for cluster in (EAST, WEST):
            mesh.run(f"cluster {action} {cluster} --only gateway")
    wait_for_service(mesh.proxy())
    small_requests(mesh.proxy(), 3)


@contextlib.contextmanager
def downloading(proxy: str, count: int) -> Iterator[list[int]]:
    """Runs downloads until the block ends. The list has the bytes that each has received."""
    received = [0] * count
    done = threading.Event()

    def download(index: int) -> None:
        with contextlib.closing(connection(proxy, 20)) as client:
            while not done.is_set():
                response = request(client, "echo", "/bytes/60000000")
                if response.status != 200:
                    sys.exit(f"a download got {response.status}")
                while not done.is_set() and (chunk := response.read(65536)):
                    received[index] += len(chunk)
                if response.length and not done.is_set():
                    sys.exit("a download was cut")

    with ThreadPoolExecutor(count) as pool:
        downloads = [pool.submit(download, index) for index in range(count)]
        try:
            yield received
        finally:
            done.set()
        for one in downloads:
            one.result()
