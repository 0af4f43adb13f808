"""Keeps transfers open during a fault, and records each transfer that does not arrive whole."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

from scenarios.harness import PATIENCE, Failed, eventually_async
from scenarios.promises.history import History
from scenarios.promises.transfers import Pace, Transfer, TransferService

# In this time, the senders fill the buffers in front of the slow and the stalled readers.
FILL_SECONDS = 2


@dataclass(frozen=True)
class Kind:
    service: TransferService
    is_upload: bool
    pace: Pace

    def __str__(self) -> str:
        return f"the {self.service.protocol} {'upload' if self.is_upload else 'download'} with a {self.pace} reader"


@dataclass(frozen=True)
class Stream:
    kind: Kind
    transfer: Transfer
    client: asyncio.Task[str | None]

    def failure(self) -> str | None:
        reason = self.client.result() if self.client.done() else f"has not ended {PATIENCE} s after the fault"
        return reason and f"{self.kind} {reason}, at {self.transfer.received} of {self.transfer.sent} bytes"


def record(history: History, streams: list[Stream], fault: str) -> None:
    """A fault makes one violation, with an example of each kind of stream, so that it does not hide the other violations."""
    history.whole_transfers += [stream.transfer.received for stream in streams if not stream.failure()]
    if broken := [stream for stream in streams if stream.failure()]:
        examples = {stream.kind: f"\n     {stream.failure()}" for stream in broken}
        history.broken_transfers.append(
            f"{fault} broke {len(broken)} of {len(streams)} streams:{''.join(sorted(examples.values()))}"
        )


@contextlib.asynccontextmanager
async def open_streams(history: History, cluster: str, kinds: list[Kind], fault: str) -> AsyncIterator[None]:
    """The block begins when every reader has its first bytes."""
    finishing = asyncio.Event()
    streams: list[Stream] = []

    async def begin(kind: Kind) -> None:
        # The previous step may still keep a stream from opening. The promise is only about streams that are open.
        async def attempt() -> None:
            streams.append(await open_stream(cluster, kind, finishing))

        await eventually_async(f"{kind} begins", attempt)

    try:
        await asyncio.gather(*(begin(kind) for kind in kinds))
        await asyncio.sleep(FILL_SECONDS)
        yield
        finishing.set()
        await asyncio.wait([stream.client for stream in streams], timeout=PATIENCE)
        record(history, streams, fault)
    finally:
        finishing.set()
        for stream in streams:
            stream.client.cancel()


async def open_stream(cluster: str, kind: Kind, finishing: asyncio.Event) -> Stream:
    transfer = kind.service.add(kind.is_upload, kind.pace, finishing)
    client = asyncio.create_task(kind.service.run_client(cluster, transfer))
    beginning = asyncio.create_task(transfer.has_begun.wait())
    await asyncio.wait([client, beginning], timeout=30, return_when=asyncio.FIRST_COMPLETED)
    beginning.cancel()
    if not transfer.has_begun.is_set():
        client.cancel()
        raise Failed(f"it {client.result() if client.done() else 'hangs'}")
    return Stream(kind, transfer, client)
