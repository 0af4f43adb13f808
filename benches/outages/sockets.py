"""Connects pods and callers to a proxy: a server for each pod, and a client for each caller of each service."""

import asyncio
import contextlib
import socket

import http1
import http2
from pods import Endpoint, Service
from topology import Workload
from traffic import Request


class ClosingProtocol(asyncio.StreamReaderProtocol):
    """Closes a connection as soon as the peer has closed its half."""

    def eof_received(self) -> bool:
        super().eof_received()
        return False


class Sockets:
    """The servers and clients of one way.

    A pod keeps a connection until it has answered, because the proxy may only have half-closed it. If the proxy never does
    that, `closes_with_peer` spares the file descriptors of thousands of abandoned requests.
    """

    def __init__(self, closes_with_peer: bool = False) -> None:
        self.protocol = ClosingProtocol if closes_with_peer else asyncio.StreamReaderProtocol
        self.servers: list[asyncio.Server] = []
        self.conversations: set[asyncio.Task[None]] = set()
        self.hosts: dict[tuple[Service, Workload], str] = {}
        self.pools: dict[tuple[Service, Workload], http1.Pool] = {}
        self.channels: dict[tuple[Service, Workload], http2.Channel] = {}

    async def listen(self, endpoint: Endpoint, listener: socket.socket) -> None:
        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            # asyncio sets this only on sockets that it has created itself.
            writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            conversation = asyncio.create_task(converse(endpoint, reader, writer))
            self.conversations.add(conversation)
            conversation.add_done_callback(self.conversations.discard)

        loop = asyncio.get_running_loop()
        server = await loop.create_server(lambda: self.protocol(asyncio.StreamReader(), accept), sock=listener, backlog=1024)
        self.servers.append(server)

    def connect(self, service: Service, caller: Workload, proxy: http1.Address, host: str) -> None:
        """Lets the caller reach the service as `host` through this proxy."""
        self.hosts[service, caller] = host
        self.pools[service, caller] = http1.Pool(proxy)
        if service.protocol == "grpc":
            self.channels[service, caller] = http2.Channel(proxy)

    async def is_ready(self, service: Service, caller: Workload) -> bool:
        with contextlib.suppress(OSError, EOFError):
            async with asyncio.timeout(5):
                return await self.pools[service, caller].send("GET", self.hosts[service, caller], http1.READY) == 200
        return False

    async def send(self, service: Service, request: Request) -> int:
        key = (service, request.caller)
        if service.protocol == "grpc":
            return await self.channels[key].call(self.hosts[key], request.number)
        return await self.pools[key].send(request.method, self.hosts[key], f"{request.route.path}?number={request.number}")

    async def close(self) -> None:
        for server in self.servers:
            server.close()
        for pool in self.pools.values():
            pool.close()
        for channel in self.channels.values():
            channel.close()
        for conversation in self.conversations:
            conversation.cancel()
        await asyncio.gather(*self.conversations, return_exceptions=True)


async def converse(endpoint: Endpoint, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
        head = await reader.readuntil(http1.END_OF_HEAD)
        if head == http2.PREFACE_HEAD:
            await http2.serve(endpoint, reader, writer)
        else:
            await http1.serve(endpoint, head, reader, writer)
