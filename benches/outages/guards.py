"""Situations in which no other pod would do better, so nothing should move, and the chain that should not multiply its load."""

import asyncio
import time

from benches.outages.behaviours import fails, works
from benches.outages.pods import OK, Pod, Reply, Service
from benches.outages.situation import Situation, everywhere, from_east, from_everywhere
from benches.outages.topology import callers
from benches.outages.traffic import ORDINARY, Request, Route, Source
from scenarios.harness import EAST

SEARCH = Route("/search", deadline=5)
POLL = Route("/poll", deadline=3, is_long_poll=True)
STREAM = Route("/stream", deadline=10)
FAST = Route("/fast")
REPORT = Route("/report", deadline=5)

# The requests a second that each caller may send to all pods together.
QUOTA = 15


async def has_heavy_tail(pod: Pod, request: Request) -> Reply:
    await asyncio.sleep(1 if request.lot < 0.05 else 0.05)
    return Reply(500) if request.lot > 0.97 else OK


async def serves_routes(pod: Pod, request: Request) -> Reply:
    """Only the ordinary route needs a slot. The others wait for something else."""
    if request.route is ORDINARY:
        return await works(pod, request)
    if request.route is STREAM:
        return Reply(200, chunks=10, pause=0.5 * request.size)
    seconds = {POLL: 10 * request.lot, FAST: 0.02 * request.size, REPORT: 1.5 * request.size}
    await asyncio.sleep(seconds[request.route])
    return OK


async def has_slow_dependency(pod: Pod, request: Request) -> Reply:
    await pod.work(request)
    await asyncio.sleep(0.6)
    return OK


def enforce_quotas(service: Service) -> None:
    """All pods share one token bucket for each caller, which holds the quota of a second."""
    empty_at = dict.fromkeys(callers(EAST), 0.0)

    async def behaviour(pod: Pod, request: Request) -> Reply:
        now = time.monotonic()
        next_token_at = max(empty_at[request.caller], now - 1) + 1 / QUOTA
        if next_token_at > now:
            return Reply(429)
        empty_at[request.caller] = next_token_at
        return await works(pod, request)

    everywhere(behaviour)(service)


def reads(route: Route, rate: float) -> Source:
    return Source(callers(EAST), rate, route, methods=("GET",))


GUARDS = (
    Situation(
        "bursts",
        "Bursts",
        "Bursts of 40 join 30 requests a second. Most requests take 50 ms, one in twenty takes a second, and 3 % fail.",
        behaviour=has_heavy_tail,
        calm=(Source(callers(EAST), 30, SEARCH),),
        load=(Source(callers(EAST), 30, SEARCH), Source(callers(EAST), 8, SEARCH, burst=40)),
    ),
    Situation(
        "long-polls",
        "Long polls that callers cancel",
        "A third of 30 requests a second are polls that wait up to 10 s for an event. Callers cancel them after 3 s.",
        behaviour=serves_routes,
        calm=(*from_east(20), reads(POLL, 10)),
    ),
    Situation(
        "streams",
        "Streams",
        "Beside 20 ordinary requests a second, responses that stream for about 5 s rise from 2 to 10 a second.",
        behaviour=serves_routes,
        calm=(*from_east(20), reads(STREAM, 2)),
        load=(*from_east(20), reads(STREAM, 10)),
    ),
    Situation(
        "mixed-routes",
        "Fast and slow routes",
        "One route takes 20 ms and gets 30 requests a second. Another takes 1.5 s, and its load rises from 4 to 10.",
        behaviour=serves_routes,
        calm=(reads(FAST, 30), reads(REPORT, 4)),
        load=(reads(FAST, 30), reads(REPORT, 10)),
    ),
    Situation(
        "quotas",
        "Quotas that answer 429",
        f"Each caller may send {QUOTA} requests a second to all clusters together. Three callers send 5, and one rises to 30.",
        calm=from_east(20),
        load=(*from_east(20), Source(callers(EAST)[:1], 25)),
        fault=enforce_quotas,
    ),
    Situation(
        "slow-dependency",
        "A dependency is slow everywhere",
        "The clusters get 40, 15 and 15 requests a second. Every request begins to wait 0.6 s more, without holding a slot.",
        calm=from_everywhere(40, 15, 15),
        fault=everywhere(has_slow_dependency),
    ),
)

CHAIN = Situation(
    "chain",
    "A failing chain of three",
    "Three services call each other for 4 GETs a second. The last one begins to answer 503 everywhere, and the others pass it on.",
    calm=(reads(ORDINARY, 4),),
    fault=everywhere(fails(503)),
    chain_length=3,
)
