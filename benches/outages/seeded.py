"""Turns a situation of the simulator `isthmus-spilling` into one for real proxies.

The demo fixes the numbers of pods and callers. Requests have no bodies, and no ingress names their visitors."""

import asyncio
import dataclasses
import math
import random
from collections.abc import Iterator
from dataclasses import dataclass

from benches.outages.behaviours import FOREVER
from benches.outages.pods import OK, WORK, Behaviour, Pod, Reply, Service
from benches.outages.situation import Situation, east_stalls, everywhere, in_pods
from benches.outages.topology import POD_VERSION, callers
from benches.outages.traffic import Request, Route, Source
from scenarios.harness import CLUSTERS, EAST, JsonObject

VISITORS = 500
TOKENS = 10
# The `perTryTimeout` as a part of the caller's patience.
PER_TRY = 0.3
# The seconds between the bursts of a nuisance.
BURST_INTERVAL = 5
SILENT_BODY = Reply(200, chunks=1, first_pause=FOREVER)
UNUSABLE_STANDBYS = ("Denies", "RejectsAll", "RejectsRoute", "Flaky")


@dataclass(frozen=True)
class SeededRoute(Route):
    kind: str = "Numbers"
    # The seconds for which a request holds a slot on average.
    work: float = 0.0
    is_first: bool = False
    # True if it belongs to a nuisance, and fails everywhere. It counts for no figure.
    is_bad: bool = False
    has_slow_queries: bool = True

    def target(self, number: int) -> str:
        dice = random.Random(number)
        word = "".join(chr(ord("a") + int(digit)) for digit in str(int(10_000 ** dice.random())))
        rest = {"Words": f"/{word}", "Poll": f"/{word}/poll", "GraphQl": "", "Streamed": "", "IdleStream": ""}
        return f"{self.path}{rest.get(self.kind, f'/{number}')}?visitor={dice.randrange(VISITORS)}&number={number}"


class Seeded:
    def __init__(self, drawn: JsonObject) -> None:
        self.drawn = drawn
        self.fault: JsonObject = drawn["fault"] or {"kind": None}
        self.standbys = dict(zip(CLUSTERS, ["Alike", *drawn["standbys"]], strict=True))
        self.routes = {self.route(index, route): route["share"] for index, route in enumerate(drawn["routes"])}
        self.mean_work = sum(route.work * share for route, share in self.routes.items())

    @staticmethod
    def route(index: int, drawn: JsonObject) -> SeededRoute:
        path = "/" + ("shop", "users", "media", "news")[index]
        is_held = drawn["kind"] in ("Poll", "IdleStream")
        return SeededRoute(path, drawn["deadline"], is_held, drawn["kind"], drawn["work"], is_first=index == 0)

    def slots(self, cluster: str) -> int:
        home = self.drawn["rate"] * self.mean_work / self.drawn["utilisation"]
        return int(math.ceil((home / 5 if self.standbys[cluster] == "Small" else home) / pod_count(cluster)))

    def capacity(self, cluster: str) -> float:
        return float(self.slots(cluster) * pod_count(cluster) / self.mean_work)

    def sources(self, is_measured: bool) -> Iterator[Source]:
        rate = self.drawn["rate"]
        nuisance = self.drawn["nuisance"]
        is_overload = is_measured and self.fault["kind"] == "Overload"
        rates = {cluster: 0.7 * self.capacity(cluster) for cluster in CLUSTERS if self.standbys[cluster] == "Busy"}
        rates[EAST] = self.fault["factor"] * self.capacity(EAST) if is_overload else rate
        for cluster, total in rates.items():
            for route, share in self.routes.items():
                route = dataclasses.replace(route, has_slow_queries=is_measured or nuisance != "SlowQueries")
                yield Source(callers(cluster), total * share, route)
        if not is_measured:
            return
        first = next(iter(self.routes))
        if nuisance == "BadVisitor":
            yield Source(callers(EAST)[:1], 6 / BURST_INTERVAL, dataclasses.replace(first, is_bad=True), burst=6)
        elif nuisance == "BrokenRoute":
            yield Source(callers(EAST), rate / 10, SeededRoute("/report", kind="GraphQl", is_bad=True))
        elif nuisance == "Bursts":
            yield Source(callers(EAST), rate / 10, first, burst=int(rate / 2))

    def behaviour(self, fault: JsonObject) -> Behaviour:
        async def answer(pod: Pod, request: Request) -> Reply:
            route = request.route
            assert isinstance(route, SeededRoute)
            standby = self.standbys[pod.workload.cluster]
            has_early_head = route.kind in ("Streamed", "IdleStream")
            if fault["kind"] == "HangAfterHead" and has_early_head:
                return SILENT_BODY
            if fault["kind"] in ("Hang", "HangAfterHead"):
                await asyncio.sleep(FOREVER)
            if standby == "RejectsAll" or (standby == "RejectsRoute" and route.is_first):
                return Reply(404)
            # The same requests fail everywhere if a dependency is the cause.
            lot = request.lot if fault.get("reach") == "Everywhere" else pod.dice.random()
            is_lost = lot < fault.get("part", 0.5 if standby == "Flaky" else 0)
            if is_lost or route.is_bad or request.lot < self.drawn["errors"]:
                return Reply(500)
            if request.lot > 1 - self.drawn["rejections"]:
                return Reply(404)
            slowness = (fault["factor"] if fault["kind"] == "Slow" else 1) * (3 if standby == "Slow" else 1)
            return await serve(pod, request, route, slowness)

        return answer

    def begin_fault(self, service: Service) -> None:
        faulty = self.behaviour(self.fault)
        faults = {
            "Pod": in_pods(faulty, EAST, count=1),
            "Zone": in_pods(faulty, EAST, "a"),
            "Cluster": in_pods(faulty, EAST),
            "Everywhere": everywhere(faulty),
        }
        if "reach" in self.fault:
            faults[self.fault["reach"]](service)
        elif self.fault["kind"] == "Stall":
            east_stalls(self.fault["seconds"])(service)
        for pod in service.pods:
            pod.is_sound &= self.standbys[pod.workload.cluster] not in UNUSABLE_STANDBYS

    def config(self, name: str, port: int) -> Iterator[tuple[str, str, JsonObject]]:
        host = f"{name}.bookinfo.svc.clusterset.local"
        if self.drawn["has_sessions"]:
            balancer = {"consistentHash": {"httpQueryParameterName": "visitor"}}
            yield EAST, "DestinationRule", {"host": host, "trafficPolicy": {"loadBalancer": balancer}}
        if self.drawn["has_retries"]:
            forward = {"route": [{"destination": {"host": host}}]}
            rules = [retried(route) | forward for route in self.routes if route.kind != "Poll"]
            yield EAST, "VirtualService", {"hosts": [host], "http": [*rules, forward]}
        for cluster in CLUSTERS:
            if self.standbys[cluster] == "Denies":
                rule = {"from": [{"source": {"principals": [f"{EAST}.*"]}}], "to": [{"operation": {"ports": [str(port)]}}]}
                yield cluster, "AuthorizationPolicy", {"action": "DENY", "rules": [rule]}

    def situation(self) -> Situation:
        name = f"seed-{self.drawn['seed']}"
        return Situation(
            name,
            title=name,
            description="",
            calm=tuple(self.sources(is_measured=False)),
            load=tuple(self.sources(is_measured=True)),
            fault=self.begin_fault,
            slots={cluster: self.slots(cluster) for cluster in CLUSTERS},
            behaviour=self.behaviour({"kind": None}),
            config=self.config,
        )


def pod_count(cluster: str) -> int:
    return sum(workload.version == POD_VERSION for workload in callers(cluster))


def retried(route: Route) -> JsonObject:
    retries = {"attempts": 2, "perTryTimeout": f"{round(PER_TRY * route.deadline * 1000)}ms", "retryOn": "5xx"}
    return {"match": [{"uri": {"prefix": route.path}}], "retries": retries}


async def serve(pod: Pod, request: Request, route: SeededRoute, slowness: float) -> Reply:
    # Every pod draws the same for one request.
    dice = random.Random(request.lot)
    if route.kind == "IdleStream":
        return SILENT_BODY
    if route.kind == "Poll":
        await asyncio.sleep(3 * route.deadline * dice.random())
        return OK
    if route.kind == "LongTail":
        slowness *= dice.lognormvariate(-0.5, 1) / request.size
    backlog = pod.backlog()
    seconds = pod.take_slot(request, slowness * route.work / WORK)
    if route.kind == "Streamed":
        return Reply(200, chunks=TOKENS, pause=(seconds - backlog) / TOKENS, first_pause=backlog)
    is_slow_query = route.kind == "GraphQl" and route.has_slow_queries and dice.random() < 0.2
    await asyncio.sleep(seconds + (1 if is_slow_query else 0))
    return OK
