"""The download and the small requests. Each runs in a thread for the length of a `with` block."""

import contextlib
import http.client
import threading
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import Self

from benches.links.network import Target
from scenarios.harness.load import request, timed

# A reader that wakes for every packet takes the CPU time that the emulator needs.
READ_PAUSE_SECONDS = 0.01
REQUEST_PAUSE_SECONDS = 0.1


class Connection(http.client.HTTPConnection):
    def __init__(self, target: Target) -> None:
        super().__init__(target.address, target.port)
        self.target = target

    def connect(self) -> None:
        self.sock = self.target.connect()


class Client(ABC):
    def __init__(self, target: Target) -> None:
        self.connection = Connection(target)
        self.done = threading.Event()
        self.thread = threading.Thread(target=self.run)

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.done.set()
        self.thread.join()
        self.connection.close()

    @abstractmethod
    def run(self) -> None: ...


class Download(Client):
    received = 0
    failure: str | None = None

    def run(self) -> None:
        try:
            with request(self.connection, "echo", "/download") as response:
                if response.status != 200:
                    raise OSError(f"status {response.status}")
                self.read_body()
        except (OSError, http.client.HTTPException) as error:
            self.failure = f"the download has failed: {error}"

    def read_body(self) -> None:
        buffer = bytearray(1 << 22)
        self.connection.sock.settimeout(0.5)
        while not self.done.wait(READ_PAUSE_SECONDS):
            # A stalled download is slow, but has not failed.
            with contextlib.suppress(TimeoutError):
                count = self.connection.sock.recv_into(buffer)
                if not count:
                    raise OSError("it was cut")
                self.received += count


@dataclass(frozen=True)
class Answer:
    ended: float
    # None if the request has failed.
    milliseconds: float | None


class SmallRequests(Client):
    """Sends one request after another on an open connection."""

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        self.answers: list[Answer] = []

    def run(self) -> None:
        while not self.done.wait(REQUEST_PAUSE_SECONDS):
            milliseconds = timed(self.connection)
            self.answers.append(Answer(time.monotonic(), milliseconds))
