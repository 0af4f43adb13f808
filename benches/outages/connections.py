"""Connections that cost little to open.

In an overload every abandoned request costs a new connection, thousands a second in all. With the streams of asyncio that
fills a core, and the late event loop then makes more callers give up.
"""

import asyncio
import contextlib
import select
import socket
from collections.abc import Callable

# A host and a port, or the path of a Unix socket.
Address = tuple[str, int] | str

READ_BYTES = 16_384


class Poller:
    """An epoll instance within the event loop. It calls a function whenever a socket is ready."""

    def __init__(self) -> None:
        self.epoll = select.epoll()
        self.callbacks: dict[int, Callable[[], None]] = {}
        asyncio.get_running_loop().add_reader(self.epoll, self.dispatch)

    def add(self, sock: socket.socket, callback: Callable[[], None]) -> None:
        sock.setblocking(False)
        self.callbacks[sock.fileno()] = callback
        self.epoll.register(sock, select.EPOLLIN)

    def remove(self, sock: socket.socket) -> None:
        if self.callbacks.pop(sock.fileno(), None):
            self.epoll.unregister(sock)

    def dispatch(self) -> None:
        for descriptor, _ in self.epoll.poll(0):
            if callback := self.callbacks.get(descriptor):
                callback()

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self.epoll)
        self.callbacks.clear()
        self.epoll.close()


class Connection:
    """Reads raise EOFError once the connection has ended, for whatever reason. Writes never wait or fail."""

    def __init__(self, poller: Poller, sock: socket.socket, keeps_half_open: bool = False) -> None:
        self.poller = poller
        self.sock = sock
        self.keeps_half_open = keeps_half_open
        self.received = b""
        self.unsent = b""
        self.has_ended = False
        self.reader: asyncio.Future[None] | None = None
        poller.add(sock, self.handle_readiness)

    @staticmethod
    def to(poller: Poller, address: Address) -> Connection:
        sock = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET)
        if not isinstance(address, str):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = Connection(poller, sock)
        # A failure to connect shows as the end of the connection.
        sock.connect_ex(address)
        return connection

    def handle_readiness(self) -> None:
        if self.unsent:
            self.poller.epoll.modify(self.sock, select.EPOLLIN)
            self.write(b"")
        try:
            data = self.sock.recv(READ_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data:
            self.received += data
            self.wake_reader()
        elif self.keeps_half_open:
            self.stop_reading()
        else:
            self.close()

    def write(self, data: bytes) -> None:
        self.unsent += data
        # An error other than a full buffer means that the connection has ended, which the next read reports.
        with contextlib.suppress(OSError):
            self.unsent = self.unsent[self.sock.send(self.unsent, socket.MSG_NOSIGNAL) :]
        if self.unsent and not self.has_ended:
            self.poller.epoll.modify(self.sock, select.EPOLLIN | select.EPOLLOUT)

    async def read_until(self, separator: bytes) -> bytes:
        while (position := self.received.find(separator)) < 0:
            await self.wait_for_data()
        return self.take(position + len(separator))

    async def read_exactly(self, length: int) -> bytes:
        while len(self.received) < length:
            await self.wait_for_data()
        return self.take(length)

    def take(self, length: int) -> bytes:
        data = self.received[:length]
        self.received = self.received[length:]
        return data

    async def wait_for_data(self) -> None:
        if self.has_ended:
            raise EOFError
        self.reader = asyncio.get_running_loop().create_future()
        await self.reader

    def wake_reader(self) -> None:
        if self.reader and not self.reader.done():
            self.reader.set_result(None)

    def stop_reading(self) -> None:
        self.has_ended = True
        self.poller.remove(self.sock)
        self.wake_reader()

    def close(self) -> None:
        self.stop_reading()
        self.sock.close()
