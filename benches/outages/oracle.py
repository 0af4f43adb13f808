"""The oracle knows the faults and the queues of all pods, and needs neither a proxy nor a socket."""

import asyncio
from collections.abc import Sequence

from benches.outages.pods import WORK, Pod, Service
from benches.outages.topology import Workload, distance, round_trip
from benches.outages.traffic import Request
from benches.outages.way import Deployment

# A pod has room while a request would wait at most this many seconds for a slot.
SHORT_WAIT = WORK
# If no pod has room, a request still waits this long. That keeps all slots busy, and leaves the caller enough time.
LONGEST_WAIT = 3 * WORK


def choose(service: Service, caller: Workload) -> Pod | None:
    sound = [pod for pod in service.pods if pod.is_sound]
    with_room = [pod for pod in sound if pod.backlog() <= SHORT_WAIT]
    if with_room:
        return min(with_room, key=lambda pod: (distance(caller, pod.workload), pod.free_at[0]))
    least_busy = min(sound, key=Pod.backlog, default=None)
    return least_busy if least_busy and least_busy.backlog() <= LONGEST_WAIT else None


class Oracle:
    def __init__(self) -> None:
        self.with_delay: set[Service] = set()

    async def start(self, deployments: Sequence[Deployment]) -> None:
        self.with_delay = {deployment.service for deployment in deployments if deployment.has_delay}

    async def send(self, service: Service, request: Request) -> int:
        pod = choose(service, request.caller)
        if pod is None:
            return 503
        reply = await pod.answer(request)
        # The whole round trip comes after the answer, so that the queues which the oracle sees include all its requests.
        delay = round_trip(request.caller, pod.workload) if service in self.with_delay else 0.0
        await asyncio.sleep(delay + reply.first_pause + reply.chunks * reply.pause)
        return reply.status

    def publish(self, service: Service) -> None:
        """The oracle reads the pods for each request."""

    async def stop(self) -> None:
        """The oracle has nothing to remove."""
