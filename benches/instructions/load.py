"""The traffic of each path. It has one request at a time, so that the scheduler does not decide what is sent together."""

import contextlib
import http.client
import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass

from scenarios.harness import PATIENCE, Failed, run

# Sends this many requests, and fails unless each one gets its whole response.
Send = Callable[[int], None]


@contextlib.contextmanager
def http1_client(address: str, port: int, size: int) -> Iterator[Send]:
    """Keeps one connection for all rounds, because a new one on a TCP port costs a TLS handshake."""
    connection = http.client.HTTPConnection(address, port, timeout=PATIENCE)

    def send(requests: int) -> None:
        for _ in range(requests):
            try:
                connection.request("GET", f"/bytes/{size}")
                response = connection.getresponse()
                body = response.read()
            except (OSError, http.client.HTTPException) as error:
                raise Failed(f"a request to port {port} failed: {error!r}") from error
            if response.status != 200 or len(body) != size:
                raise Failed(f"a request to port {port} got {response.status} and {len(body)} bytes: {body[:200]!r}")

    with contextlib.closing(connection):
        yield send


@contextlib.contextmanager
def http2_client(address: str, port: int, size: int) -> Iterator[Send]:
    """Opens a connection to the client's sidecar for each round. The connection between the sidecars stays."""

    def send(requests: int) -> None:
        report = run(["h2load", "-c1", "-m1", f"-n{requests}", f"http://{address}:{port}/bytes/{size}"])
        # h2load exits with 0 even if every request fails.
        if f"status codes: {requests} 2xx" not in report or f"({requests * size}) data" not in report:
            summary = "; ".join(re.findall(r"^(?:requests|status codes|traffic): .*", report, re.MULTILINE))
            raise Failed(f"not all requests to port {port} got {size} bytes: {summary}")

    yield send


@dataclass(frozen=True)
class DataPath:
    """A way through the proxies, and the requests that take it."""

    name: str
    # What one request stands for.
    unit: str
    client: Callable[[str, int, int], AbstractContextManager[Send]]
    # A port of the Service in `counted_mesh`.
    port: int
    response_bytes: int
    rounds: int
    requests_per_round: int

    def connect(self, address: str) -> AbstractContextManager[Send]:
        return self.client(address, self.port, self.response_bytes)


PATHS = [
    DataPath("http1", "request", http1_client, port=9080, response_bytes=300, rounds=5, requests_per_round=10),
    DataPath("http2", "request", http2_client, port=9081, response_bytes=300, rounds=5, requests_per_round=10),
    DataPath("tcp", "MB", http1_client, port=9082, response_bytes=1_000_000, rounds=3, requests_per_round=1),
]
