"""Requests, and the clients that send them.

Every application has the path /STATUS/SIZE. It waits for `wait` milliseconds, and answers with that status and that many bytes,
which repeat the method, the target and the digest of the request's body. With `stream=1` it does not announce the length. With
`stray=1` it writes the body even if the response must have none.

At /login a connection logs in, with the three messages of NTLM or the one of Negotiate. The application then answers every request
on that connection with the token of the login, and on all other connections with 401."""

import contextlib
import enum
import http.client
import random
import select
import socket
import time
from dataclasses import dataclass, field

from scenarios.harness.namespaces import entered

METHODS = ("GET", "HEAD", "POST", "PUT", "DELETE")
STATUSES = (200, 204, 304, 404, 500)
RESPONSE_SIZES = (0, 1, 200, 16_384, 70_000, 600_000)
REQUEST_SIZES = (0, 1, 200, 16_384, 70_000, 300_000)
# Only a call that hangs reaches this time.
TIMEOUT_SECONDS = 20


class Reuse(enum.Enum):
    """How a client treats its connection."""

    KEEP_ALIVE = "keep-alive"
    # It connects for each request, and says `Connection: close`.
    CLOSE = "close"
    # It connects for each request, and closes without notice, as curl does.
    ONE_SHOT = "one-shot"


@dataclass(frozen=True)
class Request:
    method: str
    target: str
    body: bytes | None = None
    is_chunked: bool = False
    authorization: str | None = None

    def __str__(self) -> str:
        body = f" with {len(self.body)} bytes{' in chunks' if self.is_chunked else ''}" if self.body else ""
        return f"{self.method} {self.target}{body}"


@dataclass(frozen=True)
class Answer:
    """Two answers are equal if a client cannot tell them apart. Without a response, the status is 0 and the body has the error."""

    status: int
    body: bytes
    challenge: str | None = None
    seconds: float = field(default=0, compare=False)

    def __str__(self) -> str:
        if self.status == 0:
            return f"no response ({self.body.decode()})"
        challenge = f", the challenge {self.challenge!r}" if self.challenge else ""
        return f"{self.status}{challenge} and {len(self.body)} bytes {self.body[:200]!r}"


def page(dice: random.Random, method: str, status: int = 200, size: int = 200, wait: int = 0, stray: bool = False) -> Request:
    """Returns a small request. Its number shows if it gets the response to another request."""
    target = f"/{status}/{size}?number={dice.getrandbits(32)}&wait={wait}&stream=0{'&stray=1' if stray else ''}"
    return Request(method, target, dice.randbytes(200) if method in ("POST", "PUT") else None)


def random_request(dice: random.Random, method: str, status: int) -> Request:
    has_response_body = status not in (204, 304)
    size = dice.choice(RESPONSE_SIZES) if has_response_body else 0
    is_streamed = has_response_body and dice.random() < 0.3
    target = f"/{status}/{size}?number={dice.getrandbits(32)}&wait=0&stream={int(is_streamed)}"
    if method not in ("POST", "PUT"):
        return Request(method, target)
    return Request(method, target, dice.randbytes(dice.choice(REQUEST_SIZES)), is_chunked=dice.random() < 0.3)


@dataclass(frozen=True)
class Route:
    """One way to a server."""

    name: str
    # The file of the client's network namespace.
    namespace: str
    address: tuple[str, int]
    host: str
    round_trip_seconds: float = 0


class Client:
    """A client that never repeats a request."""

    def __init__(self, route: Route, reuse: Reuse) -> None:
        self.route = route
        self.reuse = reuse
        self.connection = http.client.HTTPConnection(route.host)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def call(self, request: Request) -> Answer:
        began = time.monotonic()
        try:
            self.connect()
            self.send(request)
            response = self.connection.getresponse()
            answer = Answer(response.status, response.read(), response.getheader("WWW-Authenticate"), time.monotonic() - began)
        except (OSError, http.client.HTTPException) as error:
            answer = Answer(0, repr(error).encode(), seconds=time.monotonic() - began)
        if answer.status == 0 or self.reuse is not Reuse.KEEP_ALIVE:
            self.connection.close()
        return answer

    def connect(self) -> None:
        # Like the common libraries, the client notices that the server has closed an idle connection.
        if self.connection.sock and select.select([self.connection.sock], [], [], 0)[0]:
            self.connection.close()
        if not self.connection.sock:
            with entered(self.route.namespace):
                self.connection.sock = socket.socket()
            self.connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.connection.sock.settimeout(TIMEOUT_SECONDS)
            self.connection.sock.connect(self.route.address)

    def send(self, request: Request) -> None:
        headers = {}
        if self.reuse is Reuse.CLOSE:
            headers["Connection"] = "close"
        if request.authorization:
            headers["Authorization"] = request.authorization
        body = iter([request.body]) if request.is_chunked and request.body else request.body
        # A server may answer and close before it has read the body. Its response is still there to read.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            self.connection.request(request.method, request.target, body, headers)
