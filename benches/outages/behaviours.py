"""What a pod does with a request, when it is sound and when it is not."""

import asyncio

from benches.outages.pods import OK, WORK, Behaviour, Pod, Reply
from benches.outages.traffic import Request

# Longer than any trial.
FOREVER = 86_400


async def works(pod: Pod, request: Request) -> Reply:
    await pod.work(request)
    return OK


async def hangs(pod: Pod, request: Request) -> Reply:
    await asyncio.sleep(FOREVER)
    return OK


def is_slow(slowness: float) -> Behaviour:
    async def behaviour(pod: Pod, request: Request) -> Reply:
        await pod.work(request, slowness)
        return OK

    return behaviour


def fails(status: int, share: float = 1.0, is_in_trailers: bool = False) -> Behaviour:
    """Fails a share of the attempts at once. That makes the pod look idle to a balancer that counts open requests."""

    async def behaviour(pod: Pod, request: Request) -> Reply:
        if pod.dice.random() < share:
            return Reply(status, is_in_trailers)
        return await works(pod, request)

    return behaviour


async def refuses_when_full(pod: Pod, request: Request) -> Reply:
    if pod.backlog() > WORK:
        return Reply(429)
    return await works(pod, request)


async def has_failing_database(pod: Pod, request: Request) -> Reply:
    """Fails 30 % of the requests after their work. The same requests fail at every pod, so a retry only adds load."""
    await pod.work(request)
    return Reply(500) if request.lot < 0.3 else OK


async def has_lossy_network(pod: Pod, request: Request) -> Reply:
    """Loses its backend in 30 % of the attempts. It notices half of the losses at once, and the others after 3 s."""
    lot = pod.dice.random()
    if lot >= 0.3:
        return await works(pod, request)
    if lot < 0.15:
        await asyncio.sleep(3)
    return Reply(500)


async def warms_up(pod: Pod, request: Request) -> Reply:
    """Begins three times as slow, and reaches its full speed after 15 requests for each slot."""
    coldness = max(0.0, 1 - pod.served / (15 * len(pod.free_at)))
    await pod.work(request, 1 + 2 * coldness)
    return OK
