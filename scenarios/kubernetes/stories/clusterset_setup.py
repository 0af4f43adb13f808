"""What the stories of the clusterset share: the values that they need, a namespace in every cluster, servers, and queries."""

import contextlib
import json
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from scenarios.harness import Failed, Json, eventually, run
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.upgrade import CHART
from scenarios.kubernetes.stories.workload_namespace import PORT, WITHOUT_SIDECAR, Namespace, manifest, service

T = TypeVar("T")

ZONE = "svc.clusterset.local"
VALUES = ["dns.coredns.enabled", "clusterProxy.enabled"]
PROXY = "deployment/isthmus-cluster-proxy"
# This ConfigMap keeps the Corefile from before the zone, because another run of the stories may turn the zone off.
SAVED_COREFILE = ["-n", "default", "configmap", "corefile-before-the-zone"]
# If two pods share the requests, one pod answers all of these once in a thousand runs.
REQUESTS = 10
# The time for a change to reach another cluster on a busy machine.
SECONDS = 60


def in_parallel(action: Callable[[T], object], items: Sequence[T]) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(action, items))


def corefile(cluster: Cluster) -> str:
    return str(cluster.get("-n", "kube-system", "configmap", "coredns")["data"]["Corefile"])


def saved_corefile(cluster: Cluster) -> str:
    """Returns the Corefile from before the zone was turned on, or nothing if the stories have not turned it on."""
    return cluster.kubectl("get", *SAVED_COREFILE, "--ignore-not-found", "-o", "jsonpath={.data.Corefile}")


def set_values(mesh: Mesh, cluster: Cluster, is_on: bool) -> None:
    """Changes the values with the tool that installed the mesh, and waits for the new pods."""
    options = [word for value in VALUES for word in ("--set", f"{value}={json.dumps(is_on)}")]
    if "isthmus" in cluster.helm("list", "-q", "-n", SYSTEM).split():
        cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", *options)
    else:
        control = cluster.get("-n", SYSTEM, "deployment/isthmus-control")
        mesh.isthmus(cluster, "upgrade", "--image", control["spec"]["template"]["spec"]["containers"][0]["image"], *options)
    for workload in cluster.kubectl("-n", SYSTEM, "get", "deploy,statefulset", "-o", "name").split():
        cluster.wait_rollout(SYSTEM, workload)


def has_proxy(cluster: Cluster) -> bool:
    return bool(cluster.kubectl("-n", SYSTEM, "get", PROXY, "--ignore-not-found", "-o", "name"))


def turn_on(mesh: Mesh) -> None:
    """Turns the zone and the cluster proxy on in all clusters, unless an earlier story has done so."""
    mesh.need_clusterset()

    def turn_on_in(cluster: Cluster) -> None:
        if not has_proxy(cluster):
            if "clusterset.local" not in (before := corefile(cluster)):
                cluster.kubectl("delete", *SAVED_COREFILE, "--ignore-not-found")
                cluster.kubectl("create", *SAVED_COREFILE, f"--from-literal=Corefile={before}")
            set_values(mesh, cluster, is_on=True)
        cluster.wait_rollout(SYSTEM, PROXY)
        eventually(f"the Corefile of {cluster.name} has the zone", lambda: "clusterset.local" in corefile(cluster), SECONDS)

    in_parallel(turn_on_in, mesh.clusters)
    wait_until_alive(mesh)


def check_corefile_restored(cluster: Cluster) -> None:
    """Waits until the Corefile is the saved one again, byte for byte."""
    before = saved_corefile(cluster)
    if not before:
        raise Failed(f"{cluster.name} had the zone before the stories ran, so its earlier Corefile is unknown")

    def is_restored() -> bool:
        if (now := corefile(cluster)) != before:
            raise Failed(f"it is {now!r}, and was {before!r}")
        return True

    eventually(f"the Corefile of {cluster.name} is as before the zone", is_restored, SECONDS)
    cluster.kubectl("delete", *SAVED_COREFILE)


def wait_until_alive(mesh: Mesh) -> None:
    def all_alive(cluster: Cluster) -> bool:
        health = {row["name"]: row["standing"] for row in mesh.isthmus.rows(cluster, "clusters")}
        if set(health.values()) != {"alive"}:
            raise Failed(str(health))
        return True

    for cluster in mesh.clusters:
        eventually(f"{cluster.name} sees all clusters alive", lambda: all_alive(cluster))


@contextlib.contextmanager
def fault(mesh: Mesh, cluster: Cluster, begin: list[str], end: list[str]) -> Iterator[None]:
    """Breaks a cluster for the time of a `with` block. The fault also ends after a failure, so that the story can run again."""
    run([mesh.fault, cluster.name, *begin])
    try:
        yield
    finally:
        run([mesh.fault, cluster.name, *end])


@contextlib.contextmanager
def namespaces(mesh: Mesh, name: str) -> Iterator[list[Namespace]]:
    """Creates the namespace clusterset-NAME with sidecars in every cluster. After a failure it stays until the next run."""
    everywhere = [Namespace(mesh, f"clusterset-{name}", cluster) for cluster in mesh.clusters]
    in_parallel(Namespace.create, everywhere)
    try:
        yield everywhere
    except Exception:
        for own in everywhere:
            own.dump()
            dump_imports(own)
        raise
    in_parallel(Namespace.delete, everywhere)


def dump_imports(own: Namespace) -> None:
    """Prints what leads the clients of a namespace to other clusters."""
    for what in [
        ["-n", own.name, "get", "serviceimports,endpointslices", "-o", "wide"],
        ["-n", own.name, "get", "serviceexports", "-o", r'jsonpath={range .items[*]}{.metadata.name} {.status}{"\n"}{end}'],
        ["-n", SYSTEM, "get", "services"],
        ["-n", SYSTEM, "logs", "-l", "app.kubernetes.io/component=cluster-proxy", "--tail=15"],
    ]:
        try:
            print(f"== {own.cluster.name}: {' '.join(what)}\n{own.cluster.kubectl(*what)[-4000:]}")
        except Failed as failed:
            print(f"== {own.cluster.name}: {failed}")


def without_sidecar(pod: Json) -> Json:
    pod["metadata"]["labels"] |= WITHOUT_SIDECAR
    return pod


def meshed_client(own: Namespace) -> Json:
    """Returns the pod `meshed`, which has a sidecar, curl and dig."""
    return own.client("meshed", image=own.mesh.options.dig)


def plain_client(own: Namespace) -> Json:
    """Returns the pod `plain`, which has curl and dig, and no sidecar."""
    return without_sidecar(own.client("plain", image=own.mesh.options.dig))


def server(own: Namespace, app: str, **container: Json) -> Json:
    """Returns the pod echo-v1-APP with the label app=APP. Its responses name its cluster."""
    pod = own.echo(app, env=[{"name": "CLUSTER", "value": own.cluster.name}], **container)
    pod["metadata"]["labels"]["app"] = app
    return pod


def service_of(app: str, **spec: Json) -> Json:
    return service(app, selector={"app": app}, **spec)


def export(name: str, **spec: Json) -> Json:
    return manifest("multicluster.x-k8s.io/v1alpha1", "ServiceExport", name, spec)


def stateful_set(own: Namespace, app: str, replicas: int, **container: Json) -> Json:
    """Returns the StatefulSet echo-v1-APP, whose pods have their hostnames in the Service APP."""
    pod = server(own, app, **container)
    spec = {
        "serviceName": app,
        "replicas": replicas,
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": {"app": app}},
        "template": {"metadata": {"labels": {"app": app}}, "spec": pod["spec"]},
    }
    return manifest("apps/v1", "StatefulSet", pod["metadata"]["name"], spec)


def host(own: Namespace, name: str) -> str:
    return f"{name}.{own.name}.{ZONE}"


def pod_host(own: Namespace, app: str, ordinal: int) -> str:
    """Returns the name of a pod of `stateful_set`."""
    return host(own, f"echo-v1-{app}-{ordinal}.{own.cluster.name}.{app}")


def dig(own: Namespace, client: str, query: str) -> list[str]:
    """Returns the records of the answer. Fails if no server answers."""
    return own.shell(f"dig +short +tries=1 +time=2 {query}", client).splitlines()


def dns_status(own: Namespace, client: str, name: str) -> str:
    """Returns the response code for a name, such as NXDOMAIN."""
    return own.shell(f"dig +tries=1 +time=2 {name}", client).partition("status: ")[2].partition(",")[0]


def responses(own: Namespace, client: str, name: str, requests: int = 1) -> list[Json]:
    """Returns what the echo servers answer, each on a new connection. Every request must succeed."""
    text = own.shell(f"for i in $(seq {requests}); do curl -fsS -m 10 {name}:{PORT} || exit 1; printf '\\0'; done", client)
    return [json.loads(one) for one in text.split("\0")[:-1]]


def servers(own: Namespace, client: str, name: str, requests: int = REQUESTS) -> set[str]:
    """Returns the pods that answer, as POD@CLUSTER."""
    return {f"{one['workload']}@{one['cluster']}" for one in responses(own, client, name, requests)}


def expect_only(own: Namespace, client: str, name: str, wanted: str) -> None:
    """Waits for the first response. That response and all later ones must come from the pod `wanted`, written as POD@CLUSTER."""
    call = f"the call of {client} in {own.cluster.name} to {name}"
    found = eventually(f"{call} succeeds", lambda: servers(own, client, name, 1), SECONDS)
    found |= servers(own, client, name)
    if found != {wanted}:
        raise Failed(f"{call} is answered by {sorted(found)}, and not only by {wanted}")


def wait_for(what: str, read: Callable[[], object], wanted: object, seconds: float = SECONDS) -> None:
    """Waits until `read` returns a value. A failure shows the last value that it returned instead."""

    def has_value() -> bool:
        if (found := read()) != wanted:
            raise Failed(f"{found!r} instead of {wanted!r}")
        return True

    eventually(what, has_value, seconds)
