"""Requests and their arrivals. A seed decides them, so every way gets the same requests at the same times."""

import random
from collections.abc import Iterable
from dataclasses import dataclass, field

from benches.outages.topology import Workload

# The status of a request whose caller has given up, and of one whose connection broke.
GAVE_UP = 0
BROKEN = 1


@dataclass(frozen=True)
class Route:
    path: str
    # The seconds after which the caller closes its connection or resets its stream.
    deadline: float = 2.0
    # The caller of a long poll has not failed if it ends the poll itself.
    is_long_poll: bool = False

    def target(self, number: int) -> str:
        """The pod reads the number of the request from the end of the target."""
        return f"{self.path}?number={number}"


ORDINARY = Route("/work")


@dataclass(frozen=True)
class Source:
    """Callers that send `rate` requests a second together, whatever became of their earlier requests."""

    callers: tuple[Workload, ...]
    rate: float
    route: Route = ORDINARY
    methods: tuple[str, ...] = ("GET", "POST")
    # The number of requests that one caller sends at the same moment.
    burst: int = 1


@dataclass(slots=True)
class Request:
    """Callers and pods share this object. Only its number crosses the network."""

    at: float
    caller: Workload
    method: str
    route: Route
    # Scales the work of the request, from 0.5 to 1.5.
    size: float
    # From 0 to 1. It decides what would happen to the request at any pod.
    lot: float
    number: int = 0
    # The pods whose application has got the request.
    deliveries: list[Workload] = field(default_factory=list)
    status: int = GAVE_UP
    seconds: float = 0.0

    @property
    def is_good(self) -> bool:
        if self.route.is_long_poll and self.status == GAVE_UP:
            return bool(self.deliveries)
        return self.status == 200

    @property
    def went_abroad(self) -> bool:
        return any(pod.cluster != self.caller.cluster for pod in self.deliveries)


def arrivals(sources: Iterable[Source], start: float, seconds: float, dice: random.Random) -> list[Request]:
    """Spreads the exact number of requests of each source at random over the time, and returns them in order."""
    requests = []
    for source in sources:
        for _ in range(round(source.rate * seconds / source.burst)):
            at = start + dice.uniform(0, seconds)
            caller = dice.choice(source.callers)
            for _ in range(source.burst):
                method = dice.choice(source.methods)
                requests.append(Request(at, caller, method, source.route, size=dice.uniform(0.5, 1.5), lot=dice.random()))
    return sorted(requests, key=lambda request: request.at)
