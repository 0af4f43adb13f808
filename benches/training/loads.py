"""The requests that train the compiler. Each load has a fixed number of them, so that its weight in the profile does not depend
on the speed of the machine."""

import struct
from dataclasses import dataclass

PORTS = {"http": 9080, "http2": 9081, "grpc": 9082, "tcp": 9083}


@dataclass(frozen=True)
class Load:
    # A key of PORTS.
    port: str
    requests: int
    path: str
    # Those of h2load.
    options: list[str]
    body: bytes = b""


def headers(*lines: str) -> list[str]:
    return [f"--header={line}" for line in lines]


def grpc_message(fields: bytes) -> bytes:
    """Returns a message that is not compressed, with its length before it."""
    return struct.pack(">BI", 0, len(fields)) + fields


def text_field(length: int) -> bytes:
    """Returns the field `text` of the echo's requests in protobuf. Its length takes two bytes, so it is 128 to 16,383."""
    return bytes([0x0A, 0x80 | length & 0x7F, length >> 7]) + b"t" * length


TRACE = "traceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00"
OF_SERVICE = headers("accept: application/json", "accept-encoding: gzip", "content-type: application/json", TRACE)
OF_GRPC = headers("content-type: application/grpc", "te: trailers", "grpc-timeout: 59S", "grpc-accept-encoding: gzip")

HTTP1 = ["--h1", "--clients=12", *OF_SERVICE]
HTTP2 = ["--clients=3", "--max-concurrent-streams=6"]
ONE_AT_A_TIME = ["--clients=1", "--max-concurrent-streams=1"]
# With one request for each client, every request has a new connection.
NEW_CONNECTIONS = 100

SAY = "/isthmus.demo.v1.Echo/Say"
REPEAT = "/isthmus.demo.v1.Echo/Repeat"
# The field `times` of a RepeatRequest.
TWENTY_TIMES = bytes([0x10, 20])

LOADS = [
    Load("http", 6000, "/bytes/700?item=42", HTTP1),
    Load("http", 1000, "/bytes/700", ["--h1", *ONE_AT_A_TIME]),
    Load("http", 3000, "/orders", HTTP1, body=b"o" * 500),
    Load("http", 600, "/bytes/40000", HTTP1),
    Load("http", 48, "/bytes/2000000", HTTP1),
    Load("http", 48, "/uploads", HTTP1, body=b"u" * 500_000),
    Load("http", NEW_CONNECTIONS, "/bytes/700", ["--h1", f"--clients={NEW_CONNECTIONS}"]),
    Load("http2", 6000, "/bytes/700?item=42", [*HTTP2, *OF_SERVICE]),
    Load("http2", 1000, "/bytes/700", ONE_AT_A_TIME),
    Load("http2", 2000, "/orders", [*HTTP2, *OF_SERVICE], body=b"o" * 500),
    Load("http2", 600, "/bytes/40000", HTTP2),
    Load("http2", 48, "/bytes/2000000", HTTP2),
    Load("http2", 48, "/uploads", HTTP2, body=b"u" * 500_000),
    Load("grpc", 6000, SAY, [*HTTP2, *OF_GRPC], body=grpc_message(text_field(200))),
    Load("grpc", 1000, SAY, [*ONE_AT_A_TIME, *OF_GRPC], body=grpc_message(text_field(200))),
    Load("grpc", 300, SAY, [*HTTP2, *OF_GRPC], body=grpc_message(text_field(12_000))),
    Load("grpc", 300, REPEAT, [*HTTP2, *OF_GRPC], body=grpc_message(text_field(2000) + TWENTY_TIMES)),
    Load("tcp", 4000, "/bytes/700", HTTP1),
    Load("tcp", 48, "/bytes/2000000", HTTP1),
    Load("tcp", NEW_CONNECTIONS, "/bytes/700", ["--h1", f"--clients={NEW_CONNECTIONS}"]),
]
