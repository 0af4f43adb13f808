"""A mesh of two clusters in which the four proxies between one client and one server run under Callgrind."""

import contextlib
import re
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from benches.instructions.callgrind import CountedProcess, counted
from benches.instructions.slow_clock import SlowClock
from scenarios.harness import EAST, WEST, Failed, JsonObject, LocalMesh, eventually
from scenarios.harness.load import resolve
from scenarios.harness.metrics import scrape

T = TypeVar("T")

# The client's cluster has no echo, so each request crosses both gateways.
CLIENT_CLUSTER = WEST
SERVER_CLUSTER = EAST
CLIENT = "curl"
SERVER = "echo-v1-b"
COUNTED = [
    (CLIENT_CLUSTER, f"{CLIENT}.sidecar"),
    (CLIENT_CLUSTER, "gateway"),
    (SERVER_CLUSTER, "gateway"),
    (SERVER_CLUSTER, f"{SERVER}.sidecar"),
]
# The roles of `isthmus status`, and their names in counts and bounds.
ROLES = {"proxy": "sidecars", "gateway": "gateways"}
HOST = "counted.bookinfo.svc.clusterset.local"
# All ports lead to the echo's HTTP port. Their names tell the sidecars which protocol to use.
SERVICE = """\
apiVersion: v1
kind: Service
metadata: {name: counted, namespace: bookinfo}
spec:
  selector: {app: echo}
  ports:
    - {name: http, port: 9080, targetPort: 9080}
    - {name: http2, port: 9081, targetPort: 9080}
    - {name: tcp, port: 9082, targetPort: 9080}
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: counted, namespace: bookinfo}
"""
START_SECONDS = 90
# The list in `advertise_gateways` of control's configuration.
TCP_ADDRESSES = re.compile(r"^  tcp:\n(?: +- .*\n)+", re.MULTILINE)
# An attempt that is made twice would be counted twice.
REPEATED_ATTEMPTS = re.compile(r"^isthmus_proxy_(?:hedges|retries)_total\S* (\d+)", re.MULTILINE)
PATH_IS_UP = re.compile(r'^isthmus_gateway_path_state\{.*state="up".*\} 1$', re.MULTILINE)
USES_QUIC = re.compile(r'^isthmus_gateway_path_transport_since_seconds\{.*transport="quic".*\} [1-9]', re.MULTILINE)


@dataclass(frozen=True)
class Proxy:
    """A sidecar or a gateway under Callgrind."""

    role: str
    address: str
    counter: CountedProcess

    def metrics(self) -> str:
        return scrape(self.address)


class CountedMesh(LocalMesh):
    """The mesh, with its state in a directory."""

    def __init__(self, binary: Path, directory: Path) -> None:
        super().__init__(binary, directory / "mesh")
        self.directory = directory
        self.clock = SlowClock(directory)
        self.proxies: list[Proxy] = []

    @contextlib.contextmanager
    def counting(self, first_number: int, configuration: list[Path]) -> Iterator[None]:
        """Starts the mesh with these additional YAML files in both clusters, and replaces its proxies."""
        with contextlib.ExitStack() as stack:
            stack.callback(self.clean_up)
            self.up("--clusters=2", "--no-ingress", first_number=first_number)
            self.write_config([SERVER_CLUSTER], "counted", SERVICE)
            self.publish_only_udp()
            replaced = []
            for cluster in self.query("status")["clusters"]:
                for file in configuration:
                    shutil.copy(file, self.path(cluster["name"], "config"))
                proxies = [process for process in cluster["processes"] if process["role"] in ROLES]
                # The name of a workload stands for its sidecar and its application.
                self.kill_processes(cluster["name"], *(process["name"].removesuffix(".sidecar") for process in proxies))
                replaced += [process for process in proxies if (cluster["name"], process["name"]) in COUNTED]
            self.start_processes(SERVER_CLUSTER, f"{SERVER}.app")
            if len(replaced) != len(COUNTED):
                raise Failed(f"`isthmus up` no longer starts all of {COUNTED}; change COUNTED in {__file__}")
            self.proxies = [stack.enter_context(self.counted_proxy(process)) for process in replaced]
            yield

    def publish_only_udp(self) -> None:
        """Leaves the gateways no tunnel over TCP. While they start under Valgrind, QUIC can fall silent several times, and
        streams would stay on TCP for up to 160 s."""
        for cluster in (CLIENT_CLUSTER, SERVER_CLUSTER):
            config = self.path(cluster, "run", "control.yaml")
            config.write_text(TCP_ADDRESSES.sub("  tcp: []\n", config.read_text()))
            self.kill_processes(cluster, "control")
            self.start_processes(cluster, "control")

        def check_published() -> None:
            addresses = [address for one in self.query("clusters") for address in one["gateways"]]
            if len(addresses) != 2 or not all(address.endswith("/udp") for address in addresses):
                raise Failed(f"the clusters publish {addresses} instead of one UDP address each")

        self.until_ready(check_published)

    @contextlib.contextmanager
    def counted_proxy(self, process: JsonObject) -> Iterator[Proxy]:
        name = f"{process['name']}@{process['cluster']}"
        config = self.path(process["cluster"], "run", f"{process['name']}.yaml")
        command = [str(self.binary), process["role"], "--config", str(config)]
        with counted(name, command, self.clock.environment(), self.directory / name) as counter:
            yield Proxy(ROLES[process["role"]], process["address"], counter)

    def until_ready(self, attempt: Callable[[], T]) -> T:
        """Repeats the attempt while it fails, unless a proxy has exited."""

        def check_proxies() -> None:
            for proxy in self.proxies:
                proxy.counter.check_running()

        # The list is true even if the attempt returns nothing.
        return eventually("the mesh is ready", lambda: [attempt()], START_SECONDS, guard=check_proxies)[0]

    def service_address(self) -> str:
        """Asks the client's sidecar, which listens on the address that it returns."""
        client = next(proxy for proxy in self.proxies if proxy.counter.name == f"{CLIENT}.sidecar@{CLIENT_CLUSTER}")
        return resolve(client.address, HOST)

    def check_tunnels(self) -> None:
        for gateway in (proxy for proxy in self.proxies if proxy.role == "gateways"):
            metrics = gateway.metrics()
            if not (PATH_IS_UP.search(metrics) and USES_QUIC.search(metrics)):
                raise Failed(f"{gateway.counter.name} has no path that is up and uses QUIC")

    def repeated_attempts(self) -> int:
        sidecars = (proxy for proxy in self.proxies if proxy.role == "sidecars")
        return sum(int(count) for sidecar in sidecars for count in REPEATED_ATTEMPTS.findall(sidecar.metrics()))

    def silence(self) -> None:
        """Ends all work of the proxies that no request causes."""
        for proxy in self.proxies:
            self.clock.check_used_by(proxy.counter.process.pid)
        # Raft's heartbeats pass the gateways, and control would take slow proxies for dead. Proxies work on without both.
        for name in ("control", "federation"):
            for cluster in (CLIENT_CLUSTER, SERVER_CLUSTER):
                self.kill_processes(cluster, name)
        self.clock.slow_down()
