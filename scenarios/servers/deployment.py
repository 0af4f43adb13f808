"""One server as the pods of a service, and once more outside the mesh.

The instance outside the mesh shows what is right. It is a process of its own, so that the mesh's connections cannot slow it down."""

import contextlib
import os
import random
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from scenarios.harness import DOMAIN, EUROPE, WEST, Failed, Program, ProgramMesh, eventually, run
from scenarios.servers.calls import Client, Reuse, Route, page
from scenarios.servers.programs import Server

PORT = 8000
# `isthmus run` takes a workload as ready while its first port is open.
READY_PORT = 8001
# A rolling update counts a new pod after this time, as with `minReadySeconds`.
MIN_READY_SECONDS = 1
ROUND_TRIP_SECONDS = 0.14
STOP_SECONDS = 60
POD = Path(__file__).with_name("pod.py")


def start_mesh(mesh: ProgramMesh) -> None:
    mesh.start_clusters(emulates_wan=True)
    mesh.isthmus("link", "set", WEST, EUROPE, "--delay", f"{ROUND_TRIP_SECONDS * 500:.0f}ms", "--jitter", "0ms")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def wait_until_served(route: Route) -> None:
    def check() -> bool:
        with Client(route, Reuse.CLOSE) as client:
            answer = client.call(page(random.Random(), "GET"))
        if answer.status != 200:
            raise Failed(str(answer))
        return True

    eventually(f"the {route.name} client is served by {route.host}", check, seconds=60)


class Deployment:
    def __init__(self, mesh: ProgramMesh, server: Server, site: Path, cleanup: contextlib.ExitStack) -> None:
        self.mesh = mesh
        self.server = server
        self.site = site
        self.cleanup = cleanup
        self.host = f"{server.name}.{DOMAIN}"
        self.direct = self.start_outside()
        self.pods = [self.start_pod()]
        self.routes = [self.start_client("near", WEST, 0), self.start_client("far", EUROPE, ROUND_TRIP_SECONDS)]
        for route in [self.direct, *self.routes]:
            wait_until_served(route)

    def start_outside(self) -> Route:
        port = free_port()
        with (self.mesh.folder / f"{self.server.name}-direct.err").open("w") as log:
            process = subprocess.Popen(self.server.instance(self.site, port), stdout=log, stderr=log, process_group=0)
        self.cleanup.callback(process.terminate)
        return Route("direct", f"/proc/{os.getpid()}/ns/net", ("127.0.0.1", port), f"{self.host}:{PORT}")

    def start_program(self, cluster: str, name: str, command: list[object], ports: list[int]) -> Program:
        """Returns once the program has printed its first line."""
        program = self.mesh.start(cluster, name, command, ports, protocol="http")
        self.cleanup.callback(program.kill)
        eventually(f"{name} starts in {cluster}", program.lines, seconds=60, pause=0.1)
        return program

    def start_pod(self) -> Program:
        command = [sys.executable, POD, READY_PORT, PORT, self.server.stop_signal.name, *self.server.instance(self.site, PORT)]
        return self.start_program(WEST, self.server.name, command, [READY_PORT, PORT])

    def start_client(self, name: str, cluster: str, round_trip_seconds: float) -> Route:
        """Starts a workload that only lends its network namespace, so that one process can alternate between all routes."""
        pid = self.start_program(cluster, name, ["sh", "-c", "echo ready; exec sleep infinity"], []).process.pid
        lookup = ["nsenter", "--target", pid, "--net", "--mount", "getent", "ahostsv4", self.host]
        address = eventually(f"{self.host} has an address in {cluster}", lambda: run(lookup), seconds=60).split()[0]
        return Route(name, f"/proc/{pid}/ns/net", (address, PORT), f"{self.host}:{PORT}", round_trip_seconds)

    def scale_up_to(self, replicas: int) -> None:
        while len(self.pods) < replicas:
            self.pods.append(self.start_pod())
            time.sleep(MIN_READY_SECONDS)

    def replace_oldest_pod(self) -> None:
        """Starts a pod and then stops one, as a rolling update does."""
        self.scale_up_to(len(self.pods) + 1)
        oldest = self.pods.pop(0).process
        oldest.terminate()
        try:
            oldest.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise Failed(f"a pod of {self.server.name} has not stopped within {STOP_SECONDS} s") from error


@contextlib.contextmanager
def deployed(mesh: ProgramMesh, server: Server, site: Path) -> Iterator[Deployment]:
    server.compile(site)
    with contextlib.ExitStack() as cleanup:
        yield Deployment(mesh, server, site, cleanup)
