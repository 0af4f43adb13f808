"""Open TCP, WebSocket and gRPC streams from a pod to the echo application, which notice when they are cut.

`nc` in the pod makes each connection, and this process speaks the protocol through `kubectl exec`. So the pod needs no client for
WebSocket or gRPC."""

import contextlib
import os
import select
import subprocess
import threading
from collections.abc import Iterator, Sequence

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.stories.ambient_setup import AmbientNamespace
from scenarios.kubernetes.stories.node_setup import TCP_PORT
from scenarios.kubernetes.stories.workload_namespace import PORT

# A stream that is silent for this long counts as cut.
SILENCE_SECONDS = 30
PAUSE_SECONDS = 0.5


class Stream:
    """One connection. A thread sends a message twice a second, and expects its echo."""

    port = PORT

    def __init__(self, command: Sequence[str], host: str) -> None:
        self.authority = f"{host}:{self.port}"
        self.echoes = 0
        self.error: str | None = None
        self.is_closing = threading.Event()
        self.process = subprocess.Popen([*command, "nc", host, str(self.port)], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.thread = threading.Thread(target=self.keep_talking, daemon=True)
        self.thread.start()

    def greet(self) -> None:
        """Does what the protocol needs before the first message."""
        raise NotImplementedError

    def exchange(self, message: bytes) -> bytes:
        """Sends a message of at most 125 bytes, and returns the response."""
        raise NotImplementedError

    def keep_talking(self) -> None:
        try:
            self.greet()
            while not self.is_closing.is_set():
                message = f"message {self.echoes}".encode()
                if message not in (response := self.exchange(message)):
                    raise Failed(f"{message!r} came back as {response!r}")
                self.echoes += 1
                self.is_closing.wait(PAUSE_SECONDS)
        except (Failed, OSError, ValueError) as error:
            self.error = f"{error}, after {self.echoes} echoes"

    def write(self, data: bytes) -> None:
        assert self.process.stdin
        os.write(self.process.stdin.fileno(), data)

    def read(self, count: int) -> bytes:
        assert self.process.stdout
        data = b""
        while len(data) < count:
            if not select.select([self.process.stdout], [], [], SILENCE_SECONDS)[0]:
                raise Failed(f"the connection has been silent for {SILENCE_SECONDS} s")
            if not (more := os.read(self.process.stdout.fileno(), count - len(data))):
                raise Failed("the connection was closed")
            data += more
        return data

    def read_until(self, end: bytes) -> bytes:
        data = b""
        while not data.endswith(end):
            data += self.read(1)
        return data

    def expect_open(self) -> None:
        """Waits for the echo of a message that is sent after this call."""
        # The next echo may answer an earlier message.
        wanted = self.echoes + 2
        eventually("an echo", lambda: self.error or self.echoes >= wanted, 2 * SILENCE_SECONDS)
        if self.error:
            raise Failed(self.error)

    def close(self) -> None:
        """Ends the input of `nc`, which then closes the connection. If only kubectl ended, `nc` might stay in the pod."""
        assert self.process.stdin and self.process.stdout
        self.is_closing.set()
        self.thread.join(2)
        self.process.stdin.close()
        try:
            self.process.wait(5)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.process.stdout.close()


class Tcp(Stream):
    port = TCP_PORT

    def greet(self) -> None:
        self.read_until(b"\n")

    def exchange(self, message: bytes) -> bytes:
        self.write(message)
        return self.read(len(message))


class WebSocket(Stream):
    """RFC 6455."""

    def greet(self) -> None:
        upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
        self.write(f"GET / HTTP/1.1\r\nHost: {self.authority}\r\n{upgrade}Sec-WebSocket-Key: {'A' * 22}==\r\n\r\n".encode())
        if not (head := self.read_until(b"\r\n\r\n")).startswith(b"HTTP/1.1 101"):
            raise Failed(f"the upgrade was answered with {head!r}")
        self.read_message()

    def exchange(self, message: bytes) -> bytes:
        # This is a final text frame. A client must mask it, and the mask of four zeros changes nothing.
        self.write(bytes([0x81, 0x80 | len(message)]) + bytes(4) + message)
        return self.read_message()

    def read_message(self) -> bytes:
        length = self.read(2)[1]
        # This value says that the length is in the next two bytes.
        return self.read(int.from_bytes(self.read(2)) if length == 126 else length)


class Grpc(Stream):
    """One call of Echo.Chat, with as much of HTTP/2 (RFC 9113) as one stream needs."""

    DATA, HEADERS, RST_STREAM, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
    END_STREAM, ACK, END_HEADERS = 1, 1, 4
    CONNECTION, CALL = 0, 1

    def greet(self) -> None:
        headers = {
            ":method": "POST",
            ":scheme": "http",
            ":authority": self.authority,
            ":path": "/isthmus.demo.v1.Echo/Chat",
            "content-type": "application/grpc",
            "te": "trailers",
        }
        # In HPACK, a zero begins a field whose name and value both follow as their length and their text.
        fields = [bytes([0, len(name), *name.encode(), len(value), *value.encode()]) for name, value in headers.items()]
        self.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.write_frame(self.SETTINGS, 0, self.CONNECTION, b"")
        self.write_frame(self.HEADERS, self.END_HEADERS, self.CALL, b"".join(fields))

    def exchange(self, message: bytes) -> bytes:
        # The message is field 1 of an EchoRequest. gRPC puts a flag for compression and four bytes of length before that.
        request = bytes([0x0A, len(message)]) + message
        self.write_frame(self.DATA, 0, self.CALL, b"\0" + len(request).to_bytes(4) + request)
        response = b""
        while len(response) < 5 + int.from_bytes(response[1:5]):
            response += self.read_data()
        return response

    def write_frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.write(len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload)

    def read_data(self) -> bytes:
        """Handles one frame, and returns its data if it has any. GOAWAY is ignored, because it lets an open call go on."""
        head = self.read(9)
        kind = head[3]
        flags = head[4]
        payload = self.read(int.from_bytes(head[:3]))
        if kind == self.RST_STREAM or (kind in (self.DATA, self.HEADERS) and flags & self.END_STREAM):
            raise Failed(f"the call has ended with a frame of type {kind}: {payload!r}")
        if kind in (self.SETTINGS, self.PING) and not flags & self.ACK:
            self.write_frame(kind, self.ACK, self.CONNECTION, payload if kind == self.PING else b"")
        if kind != self.DATA or not payload:
            return b""
        for stream in [self.CONNECTION, self.CALL]:
            self.write_frame(self.WINDOW_UPDATE, 0, stream, len(payload).to_bytes(4))
        return payload


ALL_PROTOCOLS = (Tcp, WebSocket, Grpc)


class Streams:
    """Streams of one client that were opened at the same time."""

    def __init__(self, own: AmbientNamespace, title: str, streams: list[Stream]) -> None:
        self.own = own
        self.title = title
        self.streams = streams

    def expect_open(self, when: str) -> None:
        """Checks each stream. A stream that was cut is reported once."""
        for stream in list(self.streams):
            try:
                stream.expect_open()
            except Failed as failed:
                self.own.record(f"the {type(stream).__name__} stream {self.title} is open {when}", failed)
                self.streams.remove(stream)
                stream.close()

    def close(self) -> None:
        while self.streams:
            self.streams.pop().close()


@contextlib.contextmanager
def open_streams(
    own: AmbientNamespace, title: str, client: str = "client", host: str = "echo", protocols: Sequence[type[Stream]] = ALL_PROTOCOLS
) -> Iterator[Streams]:
    """Keeps streams open for the time of a `with` block. `title` tells them from others, such as `from before the label`."""
    command = ["kubectl", "--kubeconfig", str(own.cluster.kubeconfig), "-n", own.name, "exec", "-i", client, "-c", "app", "--"]
    with contextlib.closing(Streams(own, title, [protocol(command, host) for protocol in protocols])) as streams:
        streams.expect_open("at first")
        yield streams
