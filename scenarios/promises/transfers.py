"""Downloads and uploads that last as long as a fault does. Their readers are fast, slow or stalled, and check every byte."""

import asyncio
import contextlib
import enum
import random
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from scenarios.harness import Failed
from scenarios.promises.history import History
from scenarios.promises.mesh import Mesh
from scenarios.promises.services import BROKEN, Reader, Service, Writer

BLOCK_BYTES = 16384
# A slow reader takes 64 KiB a second, as a player of video does. The sender of a fast reader writes at the same rate.
BLOCK_SECONDS = 0.25
# The length is a prime, so that no lost or repeated buffer leaves the following bytes as they should be.
PERIOD = 1_000_003
PATTERN = random.Random(0).randbytes(PERIOD) * 2


class Pace(enum.StrEnum):
    FAST = "fast"
    SLOW = "slow"
    STALLED = "stalled"


@dataclass
class Transfer:
    """What both ends know of one stream."""

    number: int
    is_upload: bool
    pace: Pace
    # Once this is set, the sender ends the stream, and the reader takes the rest at full speed.
    finishing: asyncio.Event
    has_begun: asyncio.Event = field(default_factory=asyncio.Event)
    is_answered: bool = False
    sent: int = 0
    is_all_sent: bool = False
    received: int = 0
    # Set if the reader has got wrong bytes, or an orderly end too early.
    damage: str | None = None

    def content(self, offset: int, length: int) -> bytes:
        start = (self.number * 7919 + offset) % PERIOD
        return PATTERN[start : start + length]

    async def blocks(self) -> AsyncIterator[bytes]:
        while not self.finishing.is_set():
            yield self.content(self.sent, BLOCK_BYTES)
            self.sent += BLOCK_BYTES
            await asyncio.sleep(BLOCK_SECONDS if self.pace is Pace.FAST else 0)
        self.is_all_sent = True

    async def check(self, pieces: AsyncIterator[bytes]) -> None:
        async for piece in pieces:
            if not self.damage and piece != self.content(self.received, len(piece)):
                self.damage = f"has wrong bytes after byte {self.received}"
            self.received += len(piece)
            self.has_begun.set()
            if self.pace is Pace.STALLED:
                await self.finishing.wait()
            elif self.pace is Pace.SLOW and not self.finishing.is_set():
                await asyncio.sleep(BLOCK_SECONDS * len(piece) / BLOCK_BYTES)
        if not self.damage and (not self.is_all_sent or self.received != self.sent):
            self.damage = "was cut, and looked complete"


class TransferService(Service):
    """A service whose transfers are bytes over TCP, which end with a half-close."""

    def __init__(self, mesh: Mesh, history: History, name: str, port: int) -> None:
        super().__init__(mesh, history, name, port)
        self.transfers: list[Transfer] = []

    def add(self, is_upload: bool, pace: Pace, finishing: asyncio.Event) -> Transfer:
        self.transfers.append(Transfer(len(self.transfers), is_upload, pace, finishing))
        return self.transfers[-1]

    async def run_client(self, cluster: str, transfer: Transfer) -> str | None:
        """Returns what has gone wrong, or None if the transfer is whole."""
        try:
            reader, writer = await asyncio.open_connection(await self.resolve(cluster), self.port)
            with contextlib.closing(writer):
                writer.write(self.request_head(transfer))
                if transfer.is_upload:
                    await self.send(transfer, writer)
                if not (head := await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200"):
                    raise Failed(head.decode().splitlines()[0])
                if not transfer.is_upload:
                    await transfer.check(self.pieces(reader))
        except (*BROKEN, Failed) as error:
            return transfer.damage or f"was cut by {error!r}"
        return transfer.damage

    def request_head(self, transfer: Transfer) -> bytes:
        """Both protocols have the heads of HTTP. On a TCP port, the proxies do not read them."""
        method = "POST" if transfer.is_upload else "GET"
        framing = "transfer-encoding: chunked\r\n" if transfer.is_upload else ""
        return f"{method} /{transfer.number} HTTP/1.1\r\nhost: {self.host}\r\n{framing}\r\n".encode()

    async def answer(self, cluster: str, reader: Reader, writer: Writer) -> None:
        path = (await reader.readuntil(b"\r\n\r\n")).split()[1]
        transfer = self.transfers[int(path.rpartition(b"/")[2])]
        # The mesh may repeat a GET that has no response yet. Two senders cannot share the counts of one transfer.
        if transfer.is_answered:
            return
        transfer.is_answered = True
        if transfer.is_upload:
            await transfer.check(self.pieces(reader))
            writer.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
        else:
            writer.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n")
            await self.send(transfer, writer)

    async def send(self, transfer: Transfer, writer: Writer) -> None:
        # Bytes that wait in the sender's own socket test nothing, and take time at the end.
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8 * BLOCK_BYTES)
        async for block in transfer.blocks():
            self.write_block(writer, block)
            await writer.drain()
        self.write_end(writer)

    def write_block(self, writer: Writer, block: bytes) -> None:
        writer.write(block)

    def write_end(self, writer: Writer) -> None:
        writer.write_eof()

    async def pieces(self, reader: Reader) -> AsyncIterator[bytes]:
        while piece := await reader.read(BLOCK_BYTES):
            yield piece


class HttpTransferService(TransferService):
    """A service whose transfers are chunked bodies. They share connections between the sidecars."""

    protocol = "http"

    def write_block(self, writer: Writer, block: bytes) -> None:
        writer.write(b"%x\r\n%b\r\n" % (len(block), block))

    def write_end(self, writer: Writer) -> None:
        self.write_block(writer, b"")

    async def pieces(self, reader: Reader) -> AsyncIterator[bytes]:
        while length := int(await reader.readuntil(), 16):
            for offset in range(0, length, BLOCK_BYTES):
                yield await reader.readexactly(min(BLOCK_BYTES, length - offset))
            await reader.readuntil()
        await reader.readuntil()
