"""Pods that come and go leave no descriptor and no metric behind. One descriptor would keep a pod's network namespace alive."""

from scenarios.harness import Failed, Json
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.ambient_setup import (
    AGENT_METRICS_PORT,
    AMBIENT,
    PROXY_METRICS_PORT,
    SECONDS,
    AmbientNamespace,
    ambient_namespace,
    metric,
)
from scenarios.kubernetes.stories.workload_namespace import PORT, manifest, service

PORTS = {"agent": AGENT_METRICS_PORT, "proxy": PROXY_METRICS_PORT}
SERVICES_PER_POD = 10


def ambient_churn(mesh: Mesh) -> None:
    """ambient pods come and go among many services: the descriptors of agent and proxy return to where they began; prints memory"""
    mesh.need_ambient()
    count, rounds = mesh.options.churn
    with ambient_namespace(mesh, "churn", mesh.first, AMBIENT) as own:
        own.apply(service("echo"), *[idle_service(number) for number in range(SERVICES_PER_POD * count)])
        processes = containers(own)
        # Some descriptors are opened for the first pod, and then stay.
        arrive(own, ["first"])
        depart(own)
        before = read(own, "process_open_fds")
        if not all(before.values()):
            raise Failed(f"process_open_fds is not exported: {before}")
        print_memory(own, f"with {SERVICES_PER_POD * count} services and no pod")
        for number in range(rounds):
            arrive(own, [f"visitor-{number}-{index}" for index in range(count)])
            print_memory(own, f"with {count} idle pods and their server")
            depart(own)

        def gained() -> dict[str, float]:
            # The first count may have included a descriptor that was open only for a moment.
            return {name: now - before[name] for name, now in read(own, "process_open_fds").items() if now > before[name]}

        own.expect(f"the descriptors return to {before}", gained, {})
        own.expect("the metrics of the pods are removed", lambda: series_count(own), 0)
        own.expect("neither process has restarted", lambda: containers(own), processes, 0)
        print_memory(own, f"after {rounds * count} pods have come and gone")


def idle_service(number: int) -> Json:
    return manifest("v1", "Service", f"idle-{number}", {"ports": [{"name": "http", "port": PORT}]})


def containers(own: AmbientNamespace) -> list[str]:
    return [one["containerID"] for one in own.server_node.agent()["status"]["containerStatuses"]]


def read(own: AmbientNamespace, name: str) -> dict[str, float]:
    """Returns a metric of the agent and of the proxy."""
    pod = own.server_node.pod_name()
    return {process: metric(own.cluster, SYSTEM, pod, port, name) for process, port in PORTS.items()}


def print_memory(own: AmbientNamespace, when: str) -> None:
    sizes = [f"{process} {size / 2**20:.1f} MiB" for process, size in read(own, "process_resident_memory_bytes").items()]
    print(f"   memory {when}: {', '.join(sizes)}", flush=True)


def proxy_metrics(own: AmbientNamespace) -> list[str]:
    path = f"/api/v1/namespaces/{SYSTEM}/pods/{own.server_node.pod_name()}:{PROXY_METRICS_PORT}/proxy/metrics"
    return own.cluster.kubectl("get", "--raw", path).splitlines()


def series_count(own: AmbientNamespace) -> int:
    """Returns the number of the proxy's series whose label `served_pod` names a pod of the namespace."""
    return sum(line.partition('served_pod="')[2].partition('"')[0].endswith(f".{own.name}") for line in proxy_metrics(own))


def arrive(own: AmbientNamespace, names: list[str]) -> None:
    """Starts a server and clients. Each client makes one call, so that the proxy has sockets and a pool for it."""
    node = own.server_node
    script = f"until curl -fs -m 5 -o /dev/null http://echo:{PORT}/; do sleep 1; done; exec sleep 1000000"
    own.apply(node.server(own), *[node.admissible(own.client(name, command=["sh", "-c", script])) for name in names])

    def silent() -> list[str]:
        lines = [line for line in proxy_metrics(own) if line.startswith("istio_requests_total") and 'response_code="200"' in line]
        return [name for name in names if not any(f'served_pod="{name}.{own.name}"' in line for line in lines)]

    own.expect("every pod has called the server", silent, [], SECONDS + 3 * len(names))


def depart(own: AmbientNamespace) -> None:
    own.kubectl("delete", "pods", "--all", "--timeout=300s")
    own.expect("the proxy has released the pods", lambda: own.server_node.proxy_phases(own), {})
    own.expect("the agent has released the pods", lambda: own.server_node.agent_rows(own), {})
