"""A trial is one situation on one way: a calm time, the fault, and the measurement."""

import asyncio
import dataclasses
import itertools
import random
import time
from collections import Counter
from collections.abc import Sequence

from benches.outages.pods import OK, Behaviour, Pod, Reply, Service
from benches.outages.results import STEP_SECONDS, Cell, Settings
from benches.outages.situation import Situation
from benches.outages.traffic import BROKEN, GAVE_UP, Request, arrivals
from benches.outages.way import Deployment, Way


class Trial:
    def __init__(self, situation: Situation, way: str, has_delay: bool, settings: Settings) -> None:
        self.situation = situation
        self.way = way
        self.has_delay = has_delay
        self.settings = settings
        self.reset()

    def reset(self) -> None:
        """Draws the requests and makes the pods, so that nothing of an earlier run is left."""
        situation, settings = self.situation, self.settings
        seed = f"{settings.seed} {situation.name}"
        dice = random.Random(seed)
        self.calm = arrivals(situation.calm, 0, settings.calm_seconds, dice)
        self.measured = arrivals(situation.load or situation.calm, settings.calm_seconds, settings.seconds, dice)
        name = f"{situation.name}-{self.way}" + ("-delay" if self.has_delay else "")
        self.chain = [
            Service(f"{name}-{link}", situation.protocol, situation.slots, situation.behaviour, seed)
            for link in range(situation.chain_length)
        ]

    def deployments(self) -> list[Deployment]:
        """The callers of the first service are those of the situation. The pods of each service call the next one."""
        callers = tuple(dict.fromkeys(request.caller for request in self.calm + self.measured))
        deployments = []
        for service in self.chain:
            deployments.append(Deployment(service, callers, self.way, self.has_delay, self.situation.config))
            callers = tuple(pod.workload for pod in service.pods)
        return deployments

    async def run(self, way: Way) -> None:
        for service, next_service in itertools.pairwise(self.chain):
            for pod in service.pods:
                pod.behaviour = calls(way, next_service)
        began = time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.break_service(way))
            for request in self.calm + self.measured:
                if (wait := began + request.at - time.monotonic()) > 0:
                    await asyncio.sleep(wait)
                tasks.create_task(call(way, self.chain[0], request))

    async def break_service(self, way: Way) -> None:
        await asyncio.sleep(self.settings.calm_seconds)
        service = self.chain[-1]
        pod_count = len(service.pods)
        if self.situation.fault:
            self.situation.fault(service)
        if len(service.pods) != pod_count:
            way.publish(service)

    def cell(self, batch: int) -> Cell:
        start = self.settings.calm_seconds
        steps = [list(step) for _, step in itertools.groupby(self.measured, lambda request: (request.at - start) // STEP_SECONDS)]
        latencies = sorted(request.seconds for request in self.measured)
        deliveries = sum(len(request.deliveries) for request in self.chain[-1].requests if request.at >= start)
        names = {GAVE_UP: "gave up", BROKEN: "broken"}
        statuses = Counter(names.get(request.status, str(request.status)) for request in self.measured)
        is_grpc = self.situation.protocol == "grpc"
        posts = [request for request in self.measured if is_grpc or request.method == "POST"]
        return Cell(
            situation=self.situation.name,
            way=self.way,
            has_delay=self.has_delay,
            batch=batch,
            goodput=goodput(self.measured),
            p99_seconds=round(latencies[len(latencies) * 99 // 100], 2),
            abroad=abroad(self.measured),
            load_factor=round(deliveries / len(self.measured), 2),
            repeated_posts=sum(len(request.deliveries) > 1 for request in posts),
            statuses=dict(sorted(statuses.items())),
            calm_goodput=goodput(self.calm),
            calm_abroad=abroad(self.calm),
            goodput_by_step=[round(goodput(step)) for step in steps],
            abroad_by_step=[round(abroad(step)) for step in steps],
        )


async def call(way: Way, service: Service, request: Request) -> None:
    service.register(request)
    sent = time.monotonic()
    try:
        async with asyncio.timeout(request.route.deadline):
            request.status = await way.send(service, request)
    except TimeoutError:
        request.status = GAVE_UP
    except EOFError:
        request.status = BROKEN
    request.seconds = time.monotonic() - sent


def calls(way: Way, service: Service) -> Behaviour:
    """A pod that calls the service once for each request, and passes a failure on as 503."""

    async def behaviour(pod: Pod, request: Request) -> Reply:
        onward = dataclasses.replace(request, caller=pod.workload, deliveries=[])
        await call(way, service, onward)
        return OK if onward.status == 200 else Reply(503)

    return behaviour


def goodput(requests: Sequence[Request]) -> float:
    return round(100 * sum(request.is_good for request in requests) / len(requests), 1)


def abroad(requests: Sequence[Request]) -> float:
    return round(100 * sum(request.went_abroad for request in requests) / len(requests), 1)
