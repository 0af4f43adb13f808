"""The checks. Each sends the same requests directly and through the mesh, and yields a near and a far result for each client."""

import base64
import contextlib
import itertools
import random
import statistics
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from scenarios.harness import Failed
from scenarios.servers.calls import METHODS, STATUSES, Answer, Client, Request, Reuse, Route, page, random_request
from scenarios.servers.deployment import Deployment
from scenarios.servers.report import Result

# A median may exceed the direct one by the round trip and this time.
MEDIAN_ALLOWANCE_SECONDS = 0.01
# Other work on the machine can raise a median for a while, but a fault raises it every time.
MEDIAN_ATTEMPTS = 4
# The routes take turns, so that they meet the same load. A turn has several calls, because a pause ends delayed acknowledgements.
TURNS = 3
CALLS_PER_TURN = 7

BURST_CLIENTS = 32
BURST_CALLS = 2
BURST_WAIT_MS = 20
# A burst needs new connections, whose handshakes take round trips and compete for the CPU. A wait for a worker takes seconds.
BURST_ROUND_TRIPS = BURST_CALLS + 3
BURST_ALLOWANCE_SECONDS = 1

LOGINS = 4
ANONYMOUS_CALLS = 8
STRAY_ROUNDS = 3

REPLICAS = 2
REPLACED_PODS = 5
ROLLOUT_CLIENTS = 2
ROLLOUT_PAUSE_SECONDS = 0.15


def new_result(deployment: Deployment, check: str, reuse: Reuse, route: Route) -> Result:
    return Result(deployment.server.name, check, reuse.value, route.name)


def converse(route: Route, reuse: Reuse, requests: Iterable[Request]) -> list[Answer]:
    with Client(route, reuse) as client:
        return [client.call(request) for request in requests]


def compare(result: Result, requests: Iterable[Request], expected: Iterable[Answer], seen: Iterable[Answer]) -> None:
    for request, right, answer in zip(requests, expected, seen, strict=True):
        result.compare(request, right, answer)


def bursts(deployment: Deployment, dice: random.Random) -> Iterator[Result]:
    """Many clients call at once. A server with few workers must serve them about as soon as it does without the mesh."""

    def burst(route: Route, reuse: Reuse, conversations: list[list[Request]]) -> tuple[list[Answer], float]:
        began = time.monotonic()
        with ThreadPoolExecutor(len(conversations)) as threads:
            transcripts = list(threads.map(lambda requests: converse(route, reuse, requests), conversations))
        return list(itertools.chain(*transcripts)), time.monotonic() - began

    for reuse, route in itertools.product(Reuse, deployment.routes):
        if deployment.server.adds_workers:
            deployment.replace_oldest_pod()
        result = new_result(deployment, "burst", reuse, route)
        conversations = [
            [page(dice, dice.choice(METHODS), wait=BURST_WAIT_MS) for _ in range(BURST_CALLS)] for _ in range(BURST_CLIENTS)
        ]
        expected, direct_seconds = burst(deployment.direct, reuse, conversations)
        seen, mesh_seconds = burst(route, reuse, conversations)
        compare(result, itertools.chain(*conversations), expected, seen)
        allowance = BURST_ROUND_TRIPS * route.round_trip_seconds + BURST_ALLOWANCE_SECONDS
        result.judge_time(f"a burst of {BURST_CLIENTS} clients", direct_seconds, mesh_seconds, allowance)
        yield result


def medians(deployment: Deployment, dice: random.Random) -> Iterator[Result]:
    """One client sends small requests, each right after the last."""

    def measure(method: str, reuse: Reuse, route: Route) -> Result:
        result = new_result(deployment, f"median {method}", reuse, route)
        expected: list[Answer] = []
        seen: list[Answer] = []
        requests: list[Request] = []
        with Client(deployment.direct, reuse) as direct, Client(route, reuse) as client:
            for _ in range(TURNS):
                turn = [page(dice, method) for _ in range(CALLS_PER_TURN)]
                expected += map(direct.call, turn)
                seen += map(client.call, turn)
                requests += turn
        compare(result, requests, expected, seen)
        # A wrong answer is a fault at the first attempt.
        if not result.faults:
            direct_seconds = statistics.median(answer.seconds for answer in expected)
            mesh_seconds = statistics.median(answer.seconds for answer in seen)
            result.judge_time("the median call", direct_seconds, mesh_seconds, route.round_trip_seconds + MEDIAN_ALLOWANCE_SECONDS)
        return result

    for method, reuse, route in itertools.product(("GET", "POST"), Reuse, deployment.routes):
        for _ in range(MEDIAN_ATTEMPTS):
            result = measure(method, reuse, route)
            is_slow = result.faults and result.mesh_ms is not None
            if not is_slow:
                break
        yield result


def answers(deployment: Deployment, dice: random.Random) -> Iterator[Result]:
    """Each method meets each status, in random order and with random sizes. All clients call at the same time."""
    pairs = list(itertools.product(METHODS, STATUSES))

    def check(reuse: Reuse, route: Route, requests: list[Request]) -> Result:
        result = new_result(deployment, "answers", reuse, route)
        compare(result, requests, converse(deployment.direct, reuse, requests), converse(route, reuse, requests))
        return result

    clients = list(itertools.product(Reuse, deployment.routes))
    with ThreadPoolExecutor(len(clients)) as threads:
        checks = [
            threads.submit(check, reuse, route, [random_request(dice, *pair) for pair in dice.sample(pairs, len(pairs))])
            for reuse, route in clients
        ]
    yield from (one.result() for one in checks)


def login(scheme: str, user: str) -> list[Request]:
    """Returns the requests with which a connection logs in. The last token ends with the user's name."""

    def message(start: bytes, rest: str = "") -> Request:
        return Request("GET", "/login", authorization=f"{scheme} {base64.b64encode(start + rest.encode()).decode()}")

    if scheme == "Negotiate":
        return [message(b"\x60\x82\x00\x00", user)]
    return [message(b"NTLMSSP\0\1\0\0\0"), message(b"NTLMSSP\0\3\0\0\0", user)]


def logins(deployment: Deployment, dice: random.Random) -> Iterator[Result]:
    """Users log their connections in. Each must stay who it is, and callers without credentials must get 401."""
    if not deployment.server.has_login:
        return
    deployment.scale_up_to(REPLICAS)
    uses = [Request("GET", "/login"), Request("POST", "/login", b"form")]

    def visit(route: Route, stranger_route: Route, scheme: str) -> list[tuple[Request, Answer]]:
        transcript = []

        def strangers() -> list[tuple[Request, Answer]]:
            """They call at once, so that they take different connections from a pool."""
            ways = itertools.islice(itertools.cycle(itertools.product((route, stranger_route), Reuse)), ANONYMOUS_CALLS)
            with ThreadPoolExecutor(ANONYMOUS_CALLS) as threads:
                return list(threads.map(lambda way: (uses[0], converse(way[0], way[1], uses[:1])[0]), ways))

        with contextlib.ExitStack() as connections:
            users = [connections.enter_context(Client(route, Reuse.KEEP_ALIVE)) for _ in range(LOGINS)]
            conversations = [[uses[0], *login(scheme, f"user-{number}"), *uses] for number in range(LOGINS)]
            # The users take turns with each message.
            for requests in zip(*conversations, strict=True):
                transcript += [(request, user.call(request)) for user, request in zip(users, requests, strict=True)]
            transcript += strangers()
            transcript += [(uses[0], user.call(uses[0])) for user in users]
        return transcript + strangers()

    for scheme in ("NTLM", "Negotiate"):
        for route, stranger_route in itertools.permutations(deployment.routes):
            result = new_result(deployment, scheme, Reuse.KEEP_ALIVE, route)
            expected = visit(deployment.direct, deployment.direct, scheme)
            if sum(answer.status == 200 for _, answer in expected) != LOGINS * (len(uses) + 2):
                raise Failed(f"without the mesh, {scheme} does not work with {deployment.server.name}")
            for (request, right), (_, answer) in zip(expected, visit(route, stranger_route, scheme), strict=True):
                result.compare(request, right, answer)
            yield result


def stray_bodies(deployment: Deployment, dice: random.Random) -> Iterator[Result]:
    """A server writes a body where none belongs. That must not harm the next client."""
    if not deployment.server.has_stray_bodies:
        return
    # A client that keeps its connection reads the stray bytes without the mesh too.
    for reuse, route in itertools.product((Reuse.CLOSE, Reuse.ONE_SHOT), deployment.routes):
        result = new_result(deployment, "stray body", reuse, route)
        requests = []
        for method, status in [("HEAD", 200), ("GET", 204), ("GET", 304)] * STRAY_ROUNDS:
            requests.append(page(dice, method, status, stray=True))
            # The server waits, so that the stray bytes come before this response.
            requests += [page(dice, next_method, wait=BURST_WAIT_MS) for next_method in dice.sample(("GET", "POST"), 2)]
        compare(result, requests, converse(deployment.direct, reuse, requests), converse(route, reuse, requests))
        yield result


def rollout(deployment: Deployment, dice: random.Random) -> Iterator[Result]:
    """All clients keep calling with all methods while the pods are replaced one by one."""
    deployment.scale_up_to(REPLICAS)
    is_over = threading.Event()
    lock = threading.Lock()

    def keep_calling(result: Result, reuse: Reuse, route: Route, own_dice: random.Random) -> None:
        with Client(deployment.direct, reuse) as direct, Client(route, reuse) as client:
            while not is_over.wait(own_dice.uniform(0, 2 * ROLLOUT_PAUSE_SECONDS)):
                request = page(own_dice, own_dice.choice(METHODS))
                expected = direct.call(request)
                seen = client.call(request)
                with lock:
                    result.compare(request, expected, seen)

    clients = list(itertools.product(Reuse, deployment.routes))
    results = [new_result(deployment, "rollout", reuse, route) for reuse, route in clients]
    with ThreadPoolExecutor(len(clients) * ROLLOUT_CLIENTS) as threads:
        callers = [
            threads.submit(keep_calling, result, reuse, route, random.Random(dice.random()))
            for result, (reuse, route) in zip(results, clients, strict=True)
            for _ in range(ROLLOUT_CLIENTS)
        ]
        try:
            for _ in range(REPLACED_PODS):
                deployment.replace_oldest_pod()
            # The last sidecar stops after its server.
            time.sleep(1)
        finally:
            is_over.set()
    for caller in callers:
        caller.result()
    yield from results


Check = Callable[[Deployment, random.Random], Iterator[Result]]
# They run in this order. Until `logins` the service has one pod, so that its times compare with those of the one direct server.
CHECKS: dict[str, Check] = {check.__name__: check for check in (bursts, medians, stray_bodies, answers, logins, rollout)}
