"""Just enough HTTP/1.1 for pods and callers. A request names its number in the query, and has no body."""

import asyncio

from pods import OK, Endpoint, Reply

Address = tuple[str, int]
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]

END_OF_HEAD = b"\r\n\r\n"
# A pod answers this path without work.
READY = "/ready"


async def serve(endpoint: Endpoint, head: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answers the request with this head, and the later ones of its connection."""
    while True:
        target = head.split(b" ", 2)[1].decode()
        reply = OK if target.endswith(READY) else await endpoint.answer(int(target.rpartition("=")[2]))
        await write_reply(reply, writer)
        head = await reader.readuntil(END_OF_HEAD)


async def write_reply(reply: Reply, writer: asyncio.StreamWriter) -> None:
    if not reply.chunks:
        writer.write(b"HTTP/1.1 %d -\r\ncontent-length: 0\r\n\r\n" % reply.status)
        return
    writer.write(b"HTTP/1.1 %d -\r\ntransfer-encoding: chunked\r\n\r\n" % reply.status)
    for _ in range(reply.chunks):
        await asyncio.sleep(reply.pause)
        writer.write(b"5\r\nevent\r\n")
        await writer.drain()
    writer.write(b"0\r\n\r\n")


class Pool:
    """The connections of one caller to its proxy. A caller that gives up closes its connection."""

    def __init__(self, proxy: Address) -> None:
        self.proxy = proxy
        self.idle: list[Connection] = []

    async def send(self, method: str, host: str, path: str) -> int:
        reader, writer = await self.connection()
        length = "content-length: 0\r\n" if method == "POST" else ""
        try:
            writer.write(f"{method} http://{host}{path} HTTP/1.1\r\nhost: {host}\r\n{length}\r\n".encode())
            head = (await reader.readuntil(END_OF_HEAD)).lower()
            await skip_body(head, reader)
        except BaseException:
            writer.close()
            raise
        if b"\r\nconnection: close" in head:
            writer.close()
        else:
            self.idle.append((reader, writer))
        return int(head.split(b" ", 2)[1])

    async def connection(self) -> Connection:
        while self.idle:
            reader, writer = self.idle.pop()
            if not reader.at_eof() and not writer.is_closing():
                return reader, writer
            writer.close()
        return await asyncio.open_connection(*self.proxy)

    def close(self) -> None:
        for _, writer in self.idle:
            writer.close()


async def skip_body(head: bytes, reader: asyncio.StreamReader) -> None:
    if b"\r\ntransfer-encoding: chunked" in head:
        while size := int(await reader.readuntil(b"\r\n"), 16):
            await reader.readexactly(size + 2)
        await reader.readuntil(b"\r\n")
    elif length := head.partition(b"\r\ncontent-length:")[2].partition(b"\r")[0]:
        await reader.readexactly(int(length))
