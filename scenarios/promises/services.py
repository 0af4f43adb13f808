"""The applications under test. Each has a server behind a sidecar of `reviews`, and a client, in every cluster."""

import asyncio
import contextlib
import random
import socket
import struct
import time
from collections.abc import Iterable, Sequence

from scenarios.harness import CLUSTERS, EAST, NAMESPACE, JsonObject
from scenarios.promises.history import Call, Delivery, History
from scenarios.promises.mesh import Mesh

Reader = asyncio.StreamReader
Writer = asyncio.StreamWriter
BROKEN = (OSError, EOFError, TimeoutError)
DNS_PORT = 15053
INGRESS_PORT = 8080
INGRESS_HEALTH_PORT = 15021


class Service:
    """A service whose calls are lines over TCP: the number of the call, and in return the name of the cluster."""

    protocol = "tcp"
    # The time after which a client gives up.
    patience = 1.5

    def __init__(self, mesh: Mesh, history: History, name: str, port: int) -> None:
        self.mesh = mesh
        self.history = history
        self.name = name
        self.port = port
        self.host = f"{name}.{NAMESPACE}.svc.clusterset.local"
        # The script of `--promote` writes the name of the primary there. Without that file, all servers are equal.
        self.primary_file = mesh.state / f"primary-of-{name}"

    def primary(self) -> str | None:
        return self.primary_file.read_text().strip() if self.primary_file.exists() else None

    def export(self, clusters: Iterable[str] = CLUSTERS) -> None:
        spec = {"selector": {"app": "reviews"}, "ports": [{"name": self.protocol, "port": self.port}]}
        self.mesh.apply(clusters, "Service", self.name, spec)
        self.mesh.apply(clusters, "ServiceExport", self.name, {})

    def apply_policy(self, clusters: Iterable[str], spec: JsonObject, suffix: str = "") -> None:
        self.mesh.apply(clusters, "FailoverPolicy", self.name + suffix, {"services": {"names": [self.name]}, **spec})

    def make_single_active(self) -> None:
        self.primary_file.write_text(EAST)
        self.history.single_active.add(self.name)
        self.apply_policy(CLUSTERS, {"singleActive": {"initialCluster": EAST}})

    async def listen(self, cluster: str) -> asyncio.Server:
        async def serve(reader: Reader, writer: Writer) -> None:
            with contextlib.closing(writer), contextlib.suppress(*BROKEN, asyncio.CancelledError):
                await self.answer(cluster, reader, writer)

        listener = self.mesh.listen(cluster, self.mesh.address(cluster, "reviews"), self.port)
        return await asyncio.start_server(serve, sock=listener)

    def deliver(self, number: int, cluster: str) -> None:
        self.history.deliveries.append(Delivery(number, cluster, self.primary() in (None, cluster)))

    async def answer(self, cluster: str, reader: Reader, writer: Writer) -> None:
        self.deliver(int(await reader.readuntil()), cluster)
        writer.write(f"{cluster}\n".encode())

    async def ask(self, number: int, reader: Reader, writer: Writer) -> str | None:
        writer.write(f"{number}\n".encode())
        return (await reader.readuntil()).decode().strip()

    async def call(self, cluster: str, patience: float) -> str | None:
        """Makes one call on a new connection, and returns the cluster that has confirmed it."""
        call = Call(self.name, cluster)
        number = len(self.history.calls)
        self.history.calls.append(call)
        with contextlib.suppress(*BROKEN):
            async with asyncio.timeout(patience):
                reader, writer = await self.connect(cluster)
                call.has_entered = True
                with contextlib.closing(writer):
                    call.server = await self.ask(number, reader, writer)
        call.ended = time.monotonic()
        return call.server

    async def keep_calling(self, cluster: str) -> None:
        while True:
            await self.call(cluster, self.patience)
            await asyncio.sleep(0.5)

    async def connect(self, cluster: str) -> tuple[Reader, Writer]:
        return await asyncio.open_connection(await self.resolve(cluster), self.port)

    async def resolve(self, cluster: str) -> str:
        name = b"".join(bytes([len(label)]) + label.encode() for label in self.host.split("."))
        with socket.socket(type=socket.SOCK_DGRAM) as resolver:
            resolver.setblocking(False)
            resolver.connect((self.mesh.address(cluster, "curl"), DNS_PORT))
            resolver.send(struct.pack(f">6H{len(name) + 1}s2H", 0, 0x0100, 1, 0, 0, 0, name, 1, 1))
            response = await asyncio.get_running_loop().sock_recv(resolver, 512)
        if struct.unpack_from(">H", response, 6) == (0,):
            raise OSError(f"{self.host} has no address")
        return socket.inet_ntoa(response[-4:])


class HttpService(Service):
    """A service whose calls are POSTs. A part of them fails, which is a reason for the mesh to try another cluster."""

    protocol = "http"
    failure_ratio = 0.0
    # While it is set, all clusters answer with this status. 0 stands for no answer.
    broken_status: int | None = None

    async def answer(self, cluster: str, reader: Reader, writer: Writer) -> None:
        while True:
            await reader.readuntil(b"\r\n\r\n")
            self.deliver(int(await reader.readexactly(8)), cluster)
            status = 500 if cluster == EAST and random.random() < self.failure_ratio else 200
            if self.broken_status == 0:
                await reader.read()
                return
            status = self.broken_status or status
            writer.write(f"HTTP/1.1 {status} \r\ncontent-length: {len(cluster) + 1}\r\n\r\n{cluster}\n".encode())

    async def ask(self, number: int, reader: Reader, writer: Writer) -> str | None:
        writer.write(f"POST / HTTP/1.1\r\nhost: {self.host}\r\ncontent-length: 8\r\n\r\n{number:08}".encode())
        head = await reader.readuntil(b"\r\n\r\n")
        return (await reader.readuntil()).decode().strip() if head.startswith(b"HTTP/1.1 200") else None


class PublicService(HttpService):
    """A service whose clients are outside the mesh, and call the ingress of their cluster."""

    def __init__(self, mesh: Mesh, history: History, name: str, port: int) -> None:
        super().__init__(mesh, history, name, port)
        self.destination = self.host
        self.host = f"{name}.{NAMESPACE}.test"

    def publish(self, clusters: Sequence[str] = CLUSTERS) -> None:
        server = {"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": [self.host]}
        self.mesh.apply(clusters, "Gateway", self.name, {"selector": {"istio": "ingressgateway"}, "servers": [server]})
        rule = {"route": [{"destination": {"host": self.destination, "port": {"number": self.port}}}]}
        self.mesh.apply(clusters, "VirtualService", self.name, {"hosts": [self.host], "gateways": [self.name], "http": [rule]})

    async def connect(self, cluster: str) -> tuple[Reader, Writer]:
        return await asyncio.open_connection(self.mesh.ingress(cluster), INGRESS_PORT)

    async def passes_health_check(self, cluster: str) -> bool:
        """Returns whether a load balancer would send this host's clients to the cluster."""
        with contextlib.suppress(*BROKEN):
            async with asyncio.timeout(10):
                reader, writer = await asyncio.open_connection(self.mesh.ingress(cluster), INGRESS_HEALTH_PORT)
                with contextlib.closing(writer):
                    writer.write(f"GET /healthz/serving?host={self.host} HTTP/1.1\r\nhost: balancer\r\n\r\n".encode())
                    return (await reader.readuntil()).startswith(b"HTTP/1.1 200")
        return False


class StreamService(Service):
    """A service that sends a stream of lines for some seconds, and then the name of its cluster."""

    patience = 20
    LINES = 20

    async def answer(self, cluster: str, reader: Reader, writer: Writer) -> None:
        self.deliver(int(await reader.readuntil()), cluster)
        for line in range(self.LINES):
            writer.write(f"{line}\n".encode())
            await writer.drain()
            await asyncio.sleep(0.2)
        writer.write(f"{cluster}\n".encode())

    async def ask(self, number: int, reader: Reader, writer: Writer) -> str | None:
        writer.write(f"{number}\n".encode())
        lines = (await reader.read()).decode().split()
        if lines[:-1] == [str(line) for line in range(self.LINES)]:
            return lines[-1]
        if lines:
            self.history.cut_streams.append(number)
        return None
