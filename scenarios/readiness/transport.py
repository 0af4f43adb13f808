"""The HTTP that the applications speak. On a TCP port they speak it too, but the mesh does not read it."""

import asyncio
import contextlib
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

BROKEN = (OSError, EOFError, TimeoutError)
END_OF_HEAD = b"\r\n\r\n"
SUCCESS = b"HTTP/1.1 200"
PROXY_PORT = 15080
HEALTH_PORT = 15021
TIMEOUT = 10


@dataclass
class Request:
    path: str = "/"
    method: str = "GET"
    headers: dict[str, str] = field(default_factory=dict)

    def head(self, authority: str, origin: str = "") -> str:
        headers = {"host": authority, "content-length": "0", **self.headers}
        lines = [f"{name}: {value}" for name, value in headers.items()]
        return "\r\n".join([f"{self.method} {origin}{self.path} HTTP/1.1", *lines])


async def exchange(connection: Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]], *heads: str) -> bool:
    """Sends requests in turn, and returns true if all of them get 200."""
    with contextlib.suppress(*BROKEN):
        async with asyncio.timeout(TIMEOUT):
            reader, writer = await connection
            with contextlib.closing(writer):
                for head in heads:
                    writer.write(head.encode() + END_OF_HEAD)
                    if not (await reader.readuntil(END_OF_HEAD)).startswith(SUCCESS):
                        return False
                return True
    return False


async def call(sidecar: str, authority: str, protocol: str, request: Request) -> bool:
    connection = asyncio.open_connection(sidecar, PROXY_PORT)
    if protocol == "tcp":
        return await exchange(connection, f"CONNECT {authority} HTTP/1.1\r\nhost: {authority}", request.head(authority))
    return await exchange(connection, request.head(authority, f"http://{authority}"))


async def visit(ingress: str, host: str, roots: str, request: Request) -> bool:
    """Calls an ingress, with TLS if there are roots to trust."""
    if not roots:
        return await exchange(asyncio.open_connection(ingress, 8080), request.head(host))
    context = ssl.create_default_context(cadata=roots)
    return await exchange(asyncio.open_connection(ingress, 8443, ssl=context, server_hostname=host), request.head(host))


async def is_serving(ingress: str, host: str) -> bool:
    return await exchange(asyncio.open_connection(ingress, HEALTH_PORT), Request(f"/healthz/serving?host={host}").head(ingress))


async def serve(address: str, port: int, succeeds: Callable[[str], Awaitable[bool]], body: str = "") -> asyncio.Server:
    """Answers each request by its path. A failure is a 424, so that the mesh neither retries it nor ejects the pod."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(*BROKEN, asyncio.CancelledError):
            while True:
                path = (await reader.readuntil(END_OF_HEAD)).split()[1].decode()
                status = 200 if await succeeds(path) else 424
                writer.write(f"HTTP/1.1 {status} \r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())

    return await asyncio.start_server(answer, address, port)
