"""An emulated link between two clusters, which clients cross through the mesh or with plain TCP."""

import contextlib
import json
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from scenarios.harness import EAST, PROXY_PORT, WEST, Failed, LocalMesh, metrics, temporary_mesh
from scenarios.harness.load import wait_for_services
from scenarios.harness.namespaces import entered

SERVER = [sys.executable, str(Path(__file__).with_name("server.py"))]
# The emulator forwards only the public ports of a cluster, so the plain server has the gateway's port at an address of its own.
PLAIN_PORT = 15443
TIMEOUT_SECONDS = 10
# Plain TCP gets buffers that fill the long link, and finds a smaller MTU without ICMP.
TCP_SETTINGS = {"tcp_rmem": "4096 131072 33554432", "tcp_wmem": "4096 16384 33554432", "tcp_mtu_probing": "1"}


@dataclass(frozen=True)
class Target:
    """The place to which a client connects, and the network namespace of the client."""

    namespace: str
    address: str
    port: int

    def connect(self) -> socket.socket:
        with entered(self.namespace):
            return socket.create_connection((self.address, self.port), TIMEOUT_SECONDS)


class Network:
    """Servers are in EAST, and clients in WEST."""

    def __init__(self, mesh: LocalMesh) -> None:
        self.mesh = mesh
        self.server_namespace = mesh.network_namespace(EAST)
        self.client_namespace = mesh.network_namespace(WEST)
        self.plain_address = f"{mesh.network(EAST)}.250.1"
        self.client_gateway = mesh.processes("gateway")[WEST]["address"]

    def set_link(self, settings: str) -> None:
        self.mesh.isthmus("link", "set", EAST, WEST, *settings.split())

    def replace_tunnels(self) -> None:
        """The first tunnels have seen the emulator's initial round trip, which would add a step of delay to every row."""
        self.mesh.restart_gateways()

    def through_mesh(self) -> Target:
        clusters = self.mesh.query("status")["clusters"]
        processes = next(cluster["processes"] for cluster in clusters if cluster["name"] == WEST)
        proxy = next(process["address"] for process in processes if process["name"].endswith(".sidecar"))
        wait_for_services(proxy)
        return Target(self.client_namespace, proxy, PROXY_PORT)

    def leave_to_tcp(self) -> None:
        """Stops all but the emulator, and tunes the kernel. A mesh always runs with the kernel's defaults."""
        for cluster in (EAST, WEST):
            self.mesh.kill_processes(cluster)
        for namespace in (self.server_namespace, self.client_namespace):
            with entered(namespace):
                for name, value in TCP_SETTINGS.items():
                    Path("/proc/sys/net/ipv4", name).write_text(value)

    @contextlib.contextmanager
    def plain_tcp(self, controller: str) -> Iterator[Target]:
        with entered(self.server_namespace):
            server = subprocess.Popen([*SERVER, self.plain_address, str(PLAIN_PORT), controller], stdout=subprocess.PIPE)
        with server:
            try:
                if not server.stdout or not server.stdout.readline():
                    raise Failed(
                        f"the server for {controller} has not started; if the kernel lacks it, run `modprobe tcp_{controller}`"
                    )
                yield Target(self.client_namespace, self.plain_address, PLAIN_PORT)
            finally:
                server.kill()

    def transports(self) -> list[str]:
        """Returns the transport that the client's gateway has chosen, or none while it has no path."""
        metric = "isthmus_gateway_path_transport_since_seconds"
        return [name for name in ("quic", "tcp") if metrics.total(self.client_gateway, metric, f'transport="{name}"')]

    def warnings(self) -> dict[str, str]:
        """Returns the texts of the status by the kind of problem."""
        problems = (self.mesh.query("status")["summary"] or {}).get("problems", [])
        # Every mesh of two clusters has a single voter.
        return {problem["kind"]: problem["text"] for problem in problems if problem["kind"] != "singleVoter"}


def mesh_file() -> str:
    """Describes only three pods, to save CPU time. `echo` serves downloads, `ratings` small requests."""
    # Each program has a network namespace of its own, so the ports do not collide.
    command = [*SERVER, "127.0.0.1", "9080"]
    server = {"namespace": "bookinfo", "clusters": [EAST], "command": command, "ports": ["9080/http"], "export": True}
    client = {"name": "client", "namespace": "bookinfo", "clusters": [WEST], "command": ["sleep", "600"]}
    programs = [{"name": "echo", **server}, {"name": "ratings", **server}, client]
    return json.dumps({"clusters": [{"name": EAST}, {"name": WEST}], "programs": programs})


@contextlib.contextmanager
def emulated(binary: Path, number: int, seed: int, has_pods: bool) -> Iterator[Network]:
    """The clusters take the addresses of `number` and of the next number."""
    with tempfile.TemporaryDirectory(prefix="links-") as folder:
        file = Path(folder, "mesh.yaml")
        file.write_text(mesh_file())
        clusters = ["--file", str(file)] if has_pods else ["--clusters=2", "--no-workloads"]
        with temporary_mesh(binary, *clusters, "--seed", seed, first_number=number, emulates_wan=True) as mesh:
            yield Network(mesh)
