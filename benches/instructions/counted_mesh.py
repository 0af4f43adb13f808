"""A mesh of two clusters in which the four proxies between one client and one server run under Callgrind."""

import contextlib
import http.client
import json
import re
import shutil
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from callgrind import CountedProcess, counted
from commands import TIMEOUT_SECONDS, MeasurementError, output_of
from slow_clock import SlowClock

T = TypeVar("T")

# The client's cluster has no echo, so each request crosses both gateways.
CLIENT_CLUSTER = "us-west"
SERVER_CLUSTER = "us-east"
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
        connection = http.client.HTTPConnection(self.address, 15020, timeout=TIMEOUT_SECONDS)
        try:
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise MeasurementError(f"{self.counter.name} does not show its metrics: {error}") from error
        finally:
            connection.close()


class CountedMesh:
    """The mesh, with its state in a directory."""

    def __init__(self, binary: Path, directory: Path) -> None:
        self.binary = binary
        self.directory = directory
        self.state = directory / "mesh"
        self.clock = SlowClock(directory)
        self.proxies: list[Proxy] = []

    def isthmus(self, *arguments: str) -> str:
        return output_of(self.binary, "--state-dir", self.state, *arguments)

    @contextlib.contextmanager
    def running(self, first_number: int, configuration: list[Path]) -> Iterator[None]:
        """Starts the mesh with these additional YAML files in both clusters, and replaces its proxies."""
        with contextlib.ExitStack() as stack:
            stack.callback(self.stop)
            self.isthmus("up", "--detach", "--clusters=2", "--no-ingress", f"--first-number={first_number}")
            (self.state / "clusters" / SERVER_CLUSTER / "config" / "counted.yaml").write_text(SERVICE)
            self.publish_only_udp()
            replaced = []
            for cluster in json.loads(self.isthmus("status", "-o", "json"))["clusters"]:
                for file in configuration:
                    shutil.copy(file, self.state / "clusters" / cluster["name"] / "config")
                proxies = [process for process in cluster["processes"] if process["role"] in ROLES]
                # The name of a workload stands for its sidecar and its application.
                self.kill(cluster["name"], [process["name"].removesuffix(".sidecar") for process in proxies])
                replaced += [process for process in proxies if (cluster["name"], process["name"]) in COUNTED]
            self.isthmus("cluster", "start", SERVER_CLUSTER, f"--only={SERVER}.app")
            if len(replaced) != len(COUNTED):
                raise MeasurementError(f"`isthmus up` no longer starts all of {COUNTED}; change COUNTED in {__file__}")
            self.proxies = [stack.enter_context(self.counted_proxy(process)) for process in replaced]
            yield

    def publish_only_udp(self) -> None:
        """Leaves the gateways no tunnel over TCP. While they start under Valgrind, QUIC can fall silent several times, and
        streams would stay on TCP for up to 160 s."""
        for cluster in (CLIENT_CLUSTER, SERVER_CLUSTER):
            config = self.state / "clusters" / cluster / "run" / "control.yaml"
            config.write_text(TCP_ADDRESSES.sub("  tcp: []\n", config.read_text()))
            self.kill(cluster, ["control"])
            self.isthmus("cluster", "start", cluster, "--only=control")

        def check_published() -> None:
            addresses = [address for one in json.loads(self.isthmus("clusters", "-o", "json")) for address in one["gateways"]]
            if len(addresses) != 2 or not all(address.endswith("/udp") for address in addresses):
                raise MeasurementError(f"the clusters publish {addresses} instead of one UDP address each")

        self.eventually(check_published)

    def stop(self) -> None:
        # If `up` has failed, there may be no mesh to stop, and the error of `up` is the useful one.
        with contextlib.suppress(MeasurementError):
            self.isthmus("down")

    def kill(self, cluster: str, names: list[str]) -> None:
        self.isthmus("cluster", "kill", cluster, *(f"--only={name}" for name in names))

    @contextlib.contextmanager
    def counted_proxy(self, process: dict[str, Any]) -> Iterator[Proxy]:
        name = f"{process['name']}@{process['cluster']}"
        config = self.state / "clusters" / process["cluster"] / "run" / f"{process['name']}.yaml"
        command = [str(self.binary), process["role"], "--config", str(config)]
        with counted(name, command, self.clock.environment(), self.directory / name) as counter:
            yield Proxy(ROLES[process["role"]], process["address"], counter)

    def eventually(self, attempt: Callable[[], T]) -> T:
        """Repeats the attempt while it fails, unless a proxy has exited."""
        deadline = time.monotonic() + START_SECONDS
        while True:
            for proxy in self.proxies:
                proxy.counter.check_running()
            try:
                return attempt()
            except MeasurementError as error:
                if time.monotonic() > deadline:
                    raise MeasurementError(f"the mesh is not ready after {START_SECONDS} s: {error}") from error
            time.sleep(0.3)

    def service_address(self) -> str:
        """Asks the client's sidecar, which listens on the address that it returns."""
        client = next(proxy for proxy in self.proxies if proxy.counter.name == f"{CLIENT}.sidecar@{CLIENT_CLUSTER}")
        answer = output_of("dig", "+short", "+time=1", "+tries=1", f"@{client.address}", "-p", "15053", HOST).strip()
        if not re.fullmatch(r"127(\.\d+){3}", answer):
            raise MeasurementError(f"{client.counter.name} resolves {HOST} to {answer!r}, which is no loopback address")
        return answer

    def check_tunnels(self) -> None:
        for gateway in (proxy for proxy in self.proxies if proxy.role == "gateways"):
            metrics = gateway.metrics()
            if not (PATH_IS_UP.search(metrics) and USES_QUIC.search(metrics)):
                raise MeasurementError(f"{gateway.counter.name} has no path that is up and uses QUIC")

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
                self.kill(cluster, [name])
        self.clock.slow_down()
