"""The gateways of a cluster are replaced behind a load balancer that takes 60 s to use a new pod.

The other cluster only dials out, so the new gateways cannot reach it by themselves."""

import contextlib
import subprocess
import time
from collections.abc import Iterator

from scenarios.harness import Failed, Skipped, eventually
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.ambient_setup import AmbientNamespace, ambient_namespace, pod_names, set_values
from scenarios.kubernetes.stories.ambient_streams import open_streams
from scenarios.kubernetes.stories.clusterset_setup import export, host
from scenarios.kubernetes.stories.gateway_rollout import GATEWAYS
from scenarios.kubernetes.stories.node_setup import TCP_PORT
from scenarios.kubernetes.stories.workload_namespace import PORT, service

DELAY_SECONDS = 60
# Less than the gateways' own limit of 180 s, so that a gateway which misses its successor fails the story.
MAX_SECONDS = 160
SELECTOR = "app.kubernetes.io/component=gateway"
SIDECARS = {"istio-injection": "enabled"}
PORTS = [{"name": "http", "port": PORT}, {"name": "tcp", "port": TCP_PORT}]


def slow_balancer(mesh: Mesh) -> None:
    """behind a load balancer that takes 60 s, a rollout of the gateways fails no request and no stream in either direction"""
    mesh.need_ambient()
    if not mesh.fault:
        raise Skipped("needs --fault and the test bed")
    # The namespaces have different names, so each exported service is in one cluster only.
    with (
        only_dialling_out(mesh, mesh.second),
        ambient_namespace(mesh, "balanced", mesh.first, SIDECARS) as balanced,
        ambient_namespace(mesh, "dialling", mesh.second, SIDECARS) as dialling,
    ):
        for own in [balanced, dialling]:
            own.start(service("echo", ports=PORTS), export("echo"), own.server_node.server(own), own.client_node.client(own))
        with traffic(balanced, dialling), traffic(dialling, balanced), delayed_targets(mesh.first):
            replace_gateways(mesh, balanced)


@contextlib.contextmanager
def only_dialling_out(mesh: Mesh, cluster: Cluster) -> Iterator[None]:
    def has_no_address() -> bool:
        return any(row["name"] == cluster.name and not row["gateways"] for row in mesh.isthmus.rows(mesh.first, "clusters"))

    try:
        set_values(mesh, cluster, {"gateway.exposure": "DialOut"})
        eventually(f"{cluster.name} publishes no address", has_no_address)
        yield
    finally:
        set_values(mesh, cluster, {"gateway.exposure": "LoadBalancer"})


@contextlib.contextmanager
def delayed_targets(cluster: Cluster) -> Iterator[None]:
    """Slows the gateways' load balancer down for the time of a `with` block, in which it must run out of targets."""
    command = [str(BED / "balancer"), cluster.name, SYSTEM, "isthmus-gateway", str(DELAY_SECONDS)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as balancer:
        assert balancer.stdout
        try:
            if not balancer.stdout.readline():
                raise Failed("the slow load balancer did not start")
            yield
        finally:
            balancer.terminate()
        if "none" not in balancer.stdout.read().split():
            raise Failed("the load balancer always had a target, so the rollout was too slow to show anything")


@contextlib.contextmanager
def traffic(own: AmbientNamespace, remote: AmbientNamespace) -> Iterator[None]:
    """Checks that streams stay open and that all requests succeed during a `with` block. A POST is not safe to repeat."""
    server = host(remote, "echo")
    direction = f"from {own.cluster.name} to {remote.cluster.name}"
    eventually(f"a call {direction}", lambda: own.call("client", server))
    # Each curl sends many requests, because starting it costs more than a request.
    requests = f"curl -s --rate 5/s -m 10 -d x -o /dev/null -w '%{{http_code}}\\n' 'http://{server}:{PORT}/?[1-25]'"
    own.shell(f"(until test -e /tmp/stop; do {requests}; done; touch /tmp/stopped) >/tmp/statuses 2>&1 &")
    with open_streams(own, direction, host=server) as streams:
        yield
        streams.expect_open("after the rollout")
    eventually("the last request ends", lambda: own.shell("touch /tmp/stop; ls /tmp/stopped"))
    statuses = own.shell("cat /tmp/statuses").split()
    failed = [status for status in statuses if status != "200"]
    print(f"   {direction}: {len(statuses)} requests, {len(failed)} failed", flush=True)
    own.expect(f"the statuses {direction}", lambda: set(statuses), {"200"}, 0)


def replace_gateways(mesh: Mesh, own: AmbientNamespace) -> None:
    cluster = own.cluster
    old = set(pod_names(cluster, SELECTOR))
    began = time.monotonic()
    cluster.kubectl("-n", SYSTEM, "rollout", "restart", GATEWAYS)
    cluster.wait_rollout(SYSTEM, GATEWAYS)
    with own.check("the status shows the wait"):
        eventually("the notice", lambda: "waits to stop" in mesh.isthmus(cluster, "status"), DELAY_SECONDS, pause=2)
    remaining = began + MAX_SECONDS - time.monotonic()
    eventually("the old gateways are gone", lambda: old.isdisjoint(pod_names(cluster, SELECTOR)), remaining, pause=2)
    print(f"   the last old gateway left after {time.monotonic() - began:.0f} s", flush=True)
