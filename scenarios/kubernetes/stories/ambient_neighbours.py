"""Prints what a busy pod costs its quiet neighbour, and what a request costs with and without sidecars.

The figures depend on the machine and on the build, so the story checks only that no request fails."""

import math
import time
from collections.abc import Callable

from scenarios.harness import Failed
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_load import RESOURCES, SMALL, Requests, loading_client, requests
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, AmbientNamespace, ambient_namespace, metric, with_sidecar
from scenarios.kubernetes.stories.clusterset_setup import server, service_of

# Each pair has the client caller-NAME, the server echo-v1-NAME and the Service NAME. A client that was called NAME would
# resolve that name to itself.
PAIRS = ["quiet", "busy", "sidecar"]
MEASURED_SECONDS = 12
CPU_TURNS = 2
QUIET = "-rate=50"
# With the rate 0, each worker sends its next request as soon as it has a response.
FULL_LOAD = "-rate=0 -workers=32 -max-workers=32"
# This is enough load that the idle CPU does not count.
MODERATE_LOAD = "-rate=0 -workers=4 -max-workers=4"
LOADS = {"32 busy connections": SMALL, "32 downloads": f"/bytes/{4 << 20}"}
CPU = "process_cpu_seconds_total"
SIDECAR_METRICS_PORT = 15020


def ambient_neighbours(mesh: Mesh) -> None:
    """a pod at full load beside a quiet one: no request fails; prints the quiet pod's latency, and the CPU against a sidecar pair"""
    mesh.need_ambient()
    with ambient_namespace(mesh, "neighbours", mesh.first, AMBIENT) as own:
        node = own.server_node
        # On saturated cores the kernel starves a server that requests no CPU, whatever the mesh does.
        servers = {name: node.admissible(server(own, name, resources=RESOURCES)) for name in PAIRS}
        pods = {name: [loading_client(own, node, f"caller-{name}"), servers[name]] for name in PAIRS}
        own.start(*map(service_of, PAIRS), *pods["quiet"], *pods["busy"], *map(with_sidecar, pods["sidecar"]))
        for name in PAIRS:
            own.expect_mutual_tls(f"caller-{name}", name)
        for measure in [compare_latency, compare_cpu]:
            with own.check(measure.__name__):
                measure(own)


def compare_latency(own: AmbientNamespace) -> None:
    def quiet() -> Requests:
        with requests(own, QUIET, "caller-quiet", "quiet") as sent:
            time.sleep(MEASURED_SECONDS)
        return sent

    # The first requests compete with the start of the pods and of vegeta, which would flatter every ratio.
    quiet()
    alone = quiet()
    print(f"   the quiet pod alone: median {alone.percentile_ms(50):.2f} ms, p99 {alone.percentile_ms(99):.2f} ms", flush=True)
    for load, path in LOADS.items():
        # On a machine with few cores the quiet pod also waits for the kernel's scheduler, which a busy sidecar pair shows.
        for pair, mode in [("busy", "ambient pods"), ("sidecar", "pods with sidecars")]:
            with requests(own, FULL_LOAD, f"caller-{pair}", pair, path):
                beside = quiet()
            median = beside.percentile_ms(50) / alone.percentile_ms(50)
            p99 = beside.percentile_ms(99) / alone.percentile_ms(99)
            print(f"   beside {load} of {mode}: median {median:.1f} times that, p99 {p99:.1f} times", flush=True)


def compare_cpu(own: AmbientNamespace) -> None:
    def of_sidecars() -> float:
        return sum(metric(own.cluster, own.name, pod, SIDECAR_METRICS_PORT, CPU) for pod in ["caller-sidecar", "echo-v1-sidecar"])

    def of_node() -> float:
        return own.server_node.proxy_metric(CPU) + own.server_node.metric(CPU)

    # Other work on the machine only adds to a cost, so the lowest of several turns counts.
    ambient = sidecars = math.inf
    for _ in range(CPU_TURNS):
        ambient = min(ambient, micros_per_request(own, "busy", of_node))
        sidecars = min(sidecars, micros_per_request(own, "sidecar", of_sidecars))
    print(f"   CPU a request: {ambient:.0f} µs in the node's proxy and agent, {sidecars:.0f} µs in two sidecars", flush=True)
    print(f"   ambient costs {ambient / sidecars:.2f} times a sidecar pair", flush=True)


def micros_per_request(own: AmbientNamespace, pair: str, cpu_seconds: Callable[[], float]) -> float:
    before = cpu_seconds()
    with requests(own, MODERATE_LOAD, f"caller-{pair}", pair) as sent:
        time.sleep(MEASURED_SECONDS)
    used = cpu_seconds() - before
    if used <= 0:
        raise Failed(f"{CPU} has not grown for the pair {pair}")
    return used * 1e6 / int(sent.report["requests"])
