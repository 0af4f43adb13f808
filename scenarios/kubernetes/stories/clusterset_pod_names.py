"""Each pod of an exported headless Service has a name in every cluster, which leads to that pod and to no other."""

import contextlib
import ipaddress
import subprocess
import threading
import time
from collections.abc import Iterator

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories import clusterset_setup as setup
from scenarios.kubernetes.stories.workload_namespace import PORT, Namespace, manifest

REPLICAS = 2
# The longest time from the readiness of a replaced pod to its first response in another cluster.
MOVE_SECONDS = 2


def pod_names(mesh: Mesh) -> None:
    """each pod of a StatefulSet has A and SRV records and is reached by its name with mutual TLS, also after it has moved"""
    setup.turn_on(mesh)
    with setup.namespaces(mesh, "pods") as (first, second, third):
        exporters = [first, second]
        for own in exporters:
            own.apply(
                manifest("security.istio.io/v1", "PeerAuthentication", "default", {"mtls": {"mode": "STRICT"}}),
                setup.stateful_set(own, "store", REPLICAS),
                setup.service_of("store", clusterIP="None"),
                setup.export("store"),
            )
        start_unready_pod(second)
        third.apply(setup.meshed_client(third))
        first.start(setup.meshed_client(first), setup.plain_client(first))
        third.start(setup.meshed_client(third))
        for own in exporters:
            own.cluster.wait_rollout(own.name, "statefulset/echo-v1-store")
        print_overlap(first, second)
        pods = {
            setup.pod_host(own, "store", ordinal): f"echo-v1-store-{ordinal}@{own.cluster.name}"
            for own in exporters
            for ordinal in range(REPLICAS)
        }
        for own, client in [(first, "meshed"), (first, "plain"), (third, "meshed")]:
            check_records(own, client, set(pods))
        for own in [first, third]:
            for name, pod in pods.items():
                setup.expect_only(own, "meshed", name, pod)
        check_mutual_tls(first, second)
        check_unready_pod(third, second)
        check_move(third, second)


def print_overlap(first: Namespace, second: Namespace) -> None:
    """Says whether this run shows anything about overlapping networks. The test bed has a /24 for the pods of each node."""
    addresses = [own.get("pod/echo-v1-store-0")["status"]["podIP"] for own in [first, second]]
    networks = {ipaddress.ip_network(f"{address}/24", strict=False) for address in addresses}
    print(f"   pods at {' and '.join(addresses)}: {'the same network' if len(networks) == 1 else 'separate networks'}", flush=True)


def check_records(own: Namespace, client: str, names: set[str]) -> None:
    asker = f"{client} in {own.cluster.name}"
    service = setup.host(own, "store")

    def targets() -> list[str]:
        return sorted(" ".join(record.split()[2:]) for record in setup.dig(own, client, f"SRV _http._tcp.{service}"))

    # CoreDNS may not have read the zone yet, if this story has turned it on.
    setup.wait_for(f"{asker} gets an SRV record for each pod", targets, sorted(f"{PORT} {name}." for name in names), seconds=180)
    setup.wait_for(f"{asker} gets an address for each pod", lambda: len(set(setup.dig(own, client, service))), len(names))
    addresses = {name: setup.dig(own, client, name) for name in names}
    if any(len(found) != 1 for found in addresses.values()) or len({found[0] for found in addresses.values()}) != len(names):
        raise Failed(f"for {asker}, not every pod has one address of its own: {addresses}")


def check_mutual_tls(first: Namespace, second: Namespace) -> None:
    identity = setup.responses(first, "meshed", setup.pod_host(second, "store", 0))[0]["peer_identity"] or ""
    if not identity.startswith(f"spiffe://{first.cluster.name}.") or not identity.endswith(f"/ns/{first.name}/sa/default"):
        raise Failed(f"a pod in {second.cluster.name} sees its caller from {first.cluster.name} as {identity!r}")
    address = first.get("pod/echo-v1-store-0")["status"]["podIP"]
    script = f"curl -s -m 5 -o /dev/null -w '%{{http_code}}' {address}:{PORT}; true"
    setup.wait_for("STRICT closes a plaintext connection to the same pods", lambda: first.shell(script, "plain"), "000")


def start_unready_pod(own: Namespace) -> None:
    """Starts a pod that never becomes ready. The Service `early` publishes it all the same, and the Service `late` does not."""
    probe = {"httpGet": {"path": "/status/503", "port": PORT}, "periodSeconds": 30}
    late = setup.service_of("early", clusterIP="None")
    late["metadata"]["name"] = "late"
    own.apply(
        setup.stateful_set(own, "early", 1, readinessProbe=probe),
        setup.service_of("early", clusterIP="None", publishNotReadyAddresses=True),
        late,
        setup.export("early"),
        setup.export("late"),
    )


def check_unready_pod(caller: Namespace, serving: Namespace) -> None:
    setup.expect_only(caller, "meshed", setup.pod_host(serving, "early", 0), f"echo-v1-early-0@{serving.cluster.name}")
    eventually("the Service `late` is imported", lambda: caller.get("serviceimport/late"), setup.SECONDS)
    if found := setup.dig(caller, "meshed", setup.host(serving, "late")):
        raise Failed(f"without publishNotReadyAddresses, a pod that is not ready has the addresses {found}")


@contextlib.contextmanager
def timed_lines(own: Namespace, *arguments: str) -> Iterator[list[tuple[float, str]]]:
    """Runs kubectl for the time of a `with` block. The list grows by each line that it prints, with the time of its arrival."""
    lines: list[tuple[float, str]] = []
    command = ["kubectl", "--kubeconfig", str(own.cluster.kubeconfig), "-n", own.name, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:

        def read() -> None:
            for line in process.stdout or ():
                lines.append((time.monotonic(), line.strip()))

        reader = threading.Thread(target=read)
        reader.start()
        try:
            yield lines
        finally:
            process.kill()
            reader.join()


def first_time(what: str, lines: list[tuple[float, str]], wanted: str, after: float = 0) -> float:
    """Waits for a line that arrives later than `after`, and returns its time."""

    def find() -> float:
        times = [at for at, line in lines if at > after and line == wanted]
        if not times:
            raise Failed(f"the last lines are {[line for _, line in lines[-3:]]}")
        return times[0]

    return eventually(what, find)


def check_move(caller: Namespace, serving: Namespace) -> None:
    """Both times are taken on this machine, because the times in a pod's status have only whole seconds."""
    pod = "pod/echo-v1-store-0"
    name = setup.pod_host(serving, "store", 0)
    loop = f"while sleep 0.1; do curl -s -m 1 -o /dev/null -w '%{{http_code}}\\n' {name}:{PORT}; done"
    readiness = r'jsonpath={.status.conditions[?(@.type=="Ready")].status}{"\n"}'
    with (
        timed_lines(caller, "exec", "meshed", "-c", "app", "--", "sh", "-c", loop) as statuses,
        timed_lines(serving, "get", pod, "--watch", "-o", readiness) as states,
    ):
        first_time("the pod answers before its deletion", statuses, "200")
        first_time("the pod is watched", states, "True")
        # The command returns once the old pod is gone, which is seconds before the containers of the new pod have started.
        serving.kubectl("delete", pod)
        deleted = time.monotonic()
        ready = first_time("the new pod is ready", states, "True", after=deleted)
        reached = first_time(f"the new pod answers at {name}", statuses, "200", after=deleted)
    print(f"   a replaced pod is reached {reached - ready:.2f} s after it is ready", flush=True)
    if reached - ready > MOVE_SECONDS:
        raise Failed(f"{name} was reached {reached - ready:.2f} s after its new pod was ready; the limit is {MOVE_SECONDS} s")
    setup.expect_only(caller, "meshed", name, f"echo-v1-store-0@{serving.cluster.name}")
