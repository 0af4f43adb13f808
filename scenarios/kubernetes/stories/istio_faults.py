"""What goes wrong during a move from Istio: istiod is away, new pods fail, the command dies, or a certificate of Istio's is
shown where it has no business."""

import subprocess
from pathlib import Path

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import istio_echo as echo
from scenarios.kubernetes.stories.istio_protocols import OURS, THEIRS
from scenarios.kubernetes.stories.istio_setup import (
    ISTHMUS,
    ISTIO,
    ISTIO_SYSTEM,
    PAUSE_BEFORE_STOP,
    WATCH,
    Checks,
    Namespace,
    beside_istio,
    certificate,
    demo_urls,
    deploy_demo,
    fail_if_any,
    install_isthmus,
    migrate,
    migrate_command,
    principal,
    proxies,
    service,
)
from scenarios.kubernetes.traffic import IMAGE, Traffic

MOVING = "moving"
# The alert with which our components refuse a certificate, as Go prints it. Any other error would not show what was refused.
REFUSED = "remote error: tls: unknown certificate"


def istio_faults_istiod(mesh: Mesh) -> None:
    """while istiod is stopped no call between the meshes fails, and a new sidecar of ours is not ready before istiod is back"""
    cluster = mesh.first
    with beside_istio(mesh, [cluster]) as traffic:
        install_isthmus(mesh, cluster)
        theirs = Namespace(cluster, THEIRS, ISTIO)
        ours = Namespace(cluster, OURS, ISTHMUS)
        for side, other in [(theirs, OURS), (ours, THEIRS)]:
            deploy_demo(side)
            side.deploy("caller", traffic.pod_spec(side.name, mesh.options.rate, demo_urls(other)))
        since = traffic.wait_settled([THEIRS, OURS])
        cluster.scale(ISTIO_SYSTEM, 0, "deployment/istiod")
        cluster.kubectl("-n", ISTIO_SYSTEM, "wait", "--for=delete", "pods", "-l", "app=istiod", "--timeout=120s")
        ours.kubectl("scale", "deployment/echo-v1", "--replicas=2")
        eventually("the new pod exists", lambda: len(ours.pods("echo")) == 2)
        traffic.wait_requests([THEIRS, OURS], 40 * mesh.options.rate)
        if (ready := ours.get("deployment/echo-v1")["status"].get("readyReplicas")) != 1:
            raise Failed(f"{ready} pods are ready, but only the old one has a certificate of Istio's")
        cluster.scale(ISTIO_SYSTEM, 1, "deployment/istiod")
        ours.wait_ready()
        traffic.wait_requests([THEIRS, OURS], 10 * mesh.options.rate)
        traffic.check(since, [THEIRS, OURS])


def start_servers(mesh: Mesh, traffic: Traffic, names: list[str], fail_with_isthmus: bool = False) -> tuple[Namespace, float]:
    """Starts servers and their caller in two namespaces of Istio's. Returns the servers' namespace, and since when all is well."""
    moving = Namespace(mesh.first, MOVING, ISTIO)
    # The server answers 500 if this variable has a value, and only our webhook gives a pod that label.
    variable = {"name": "FAIL", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['isthmus.dev/injected']"}}}
    probe = {"httpGet": {"path": "/health", "port": 9080}, "periodSeconds": 2, "timeoutSeconds": 5}
    container = {"name": "app", "image": IMAGE, "args": ["serve"], "readinessProbe": probe, "lifecycle": PAUSE_BEFORE_STOP}
    for name in names:
        moving.deploy(name, {"containers": [container | {"env": [variable] if fail_with_isthmus else []}]})
        moving.apply(service(name, {"http": 9080}))
    urls = [f"http://{name}.{MOVING}:9080/" for name in names]
    Namespace(mesh.first, THEIRS, ISTIO).deploy("caller", traffic.pod_spec(THEIRS, mesh.options.rate, urls))
    moving.wait_ready()
    return moving, traffic.wait_settled([THEIRS])


def istio_faults_errors(mesh: Mesh) -> None:
    """a move whose new pods answer 500 goes back by itself, says why, and leaves the other workload alone"""
    with beside_istio(mesh, [mesh.first]) as traffic:
        install_isthmus(mesh, mesh.first)
        moving, since = start_servers(mesh, traffic, ["first", "second"], fail_with_isthmus=True)
        labels = mesh.first.get(f"namespace/{MOVING}")["metadata"]["labels"]
        pods = {pod["metadata"]["name"] for pod in moving.pods()}
        output = migrate(mesh, mesh.first, "move", MOVING, "--watch=30s", succeeds=False)
        moving.check_proxies("istio-proxy")
        failing = {one.url for one in traffic.results(since) if one.status == 500}
        if len(failing) != 1 or "5xx" not in output:
            raise Failed(f"one workload must have failed, and the output must name 5xx; these have failed: {failing}")
        if not pods & {pod["metadata"]["name"] for pod in moving.pods()}:
            raise Failed("the workload that had not moved yet was restarted")
        if (now := mesh.first.get(f"namespace/{MOVING}")["metadata"]["labels"]) != labels:
            raise Failed(f"the namespace has the labels {now} instead of {labels}")
        traffic.check(traffic.wait_settled([THEIRS]), [THEIRS])


def istio_faults_killed(mesh: Mesh) -> None:
    """a move that is killed half way continues when it is run again, and can still go back; no request fails"""
    cluster = mesh.first
    with beside_istio(mesh, [cluster]) as traffic:
        install_isthmus(mesh, cluster)
        moving, since = start_servers(mesh, traffic, ["first", "second", "third"])
        labels = cluster.get(f"namespace/{MOVING}")["metadata"]["labels"]

        def moved() -> set[str]:
            return {pod["metadata"]["name"] for pod in moving.pods() if proxies(pod) == ["isthmus-proxy"]}

        with subprocess.Popen(migrate_command(mesh, cluster, "move", MOVING, WATCH), stdout=subprocess.DEVNULL) as command:
            try:
                eventually("the second workload begins to move", lambda: len(moved()) >= 2, seconds=300)
            finally:
                command.kill()
        moving.wait_ready()
        before = moved()
        if len(before) != 2:
            raise Failed(f"the command was not killed half way: {before}")
        migrate(mesh, cluster, "move", MOVING, WATCH)
        moving.check_proxies("isthmus-proxy")
        if not before < moved():
            raise Failed(f"the second run has restarted pods that had moved: {before - moved()}")
        migrate(mesh, cluster, "back", MOVING)
        moving.check_proxies("istio-proxy")
        if (now := cluster.get(f"namespace/{MOVING}")["metadata"]["labels"]) != labels:
            raise Failed(f"the namespace has the labels {now} instead of {labels}")
        traffic.check(since, [THEIRS])


def istio_faults_certificates(mesh: Mesh) -> None:
    """Istio's root counts only at an application's port and at 15008, only for its own trust domain, and not after finish"""
    cluster = mesh.first
    checks = Checks()
    with beside_istio(mesh, [cluster]) as traffic:
        # `finish` refuses while a gateway of Istio's runs, which an earlier story may have left.
        cluster.helm("uninstall", "istio-ingressgateway", "-n", ISTIO_SYSTEM, "--ignore-not-found", "--wait")
        install_isthmus(mesh, cluster, ambient=True)
        genuine = certificate(cluster, principal(THEIRS, "client"), traffic.directory / "genuine")
        foreign = certificate(cluster, f"{cluster.name}.mesh.local/ns/{OURS}/sa/client", traffic.directory / "foreign")
        ours = Namespace(cluster, OURS, ISTHMUS)
        echo.deploy_server(ours, "server", genuine)
        echo.deploy_client(ours, genuine)
        ours.wait_ready()
        pod = ours.pods("server")[0]
        address = pod["status"]["podIP"]
        entrances = [f"--alpn=istio tcp://{address}:9090", f"--alpn=istio,http/1.1 https://{address}:8080/"]
        tunnel = f"--alpn=h2 tcp://{address}:15008"
        with checks.that("Istio's certificate is accepted at the application's ports and at 15008"):
            answers = [echo.call_from_node(cluster, genuine, words) for words in entrances]
            answers.append(through_tunnel(cluster, genuine, address))
            fail_if_any([str(answer) for answer in answers if answer.outcome != "answered"])
        with checks.that("a certificate of Istio's root with our trust domain is refused there, and counted"):
            check_refused(cluster, foreign, [entrances[0], tunnel])
            if not ours.counted("isthmus_istio_handshake_failures_total", direction="inbound"):
                raise Failed("no failed handshake was counted")
        with checks.that("both certificates are refused at 15006, at a gateway, at control and at the federation"):
            for files in [genuine, foreign]:
                check_refused(cluster, files, own_ports(cluster, address))
        eventually("finish after a quiet period", lambda: migrate(mesh, cluster, "finish", "--quiet-period=5s"), seconds=90)

        def is_closed() -> bool:
            answers = [echo.call_from_node(cluster, genuine, words) for words in entrances]
            answers.append(through_tunnel(cluster, genuine, address))
            fail_if_any([str(answer) for answer in answers if answer.field("StatusCode")])
            return True

        with checks.that("after finish Istio's certificate is refused everywhere, by the same pod, which still serves ours"):
            eventually("the entrances close", is_closed, seconds=30)
            check_refused(cluster, genuine, own_ports(cluster, address))
            (answer,) = echo.call(ours, [echo.arguments("HTTP/1.1", "server")])
            if answer.outcome != "answered" or ours.pods("server")[0]["metadata"]["uid"] != pod["metadata"]["uid"]:
                raise Failed(f"the pod was replaced, or does not answer: {answer}")
        checks.conclude()


def through_tunnel(cluster: Cluster, files: Path, address: str) -> echo.Answer:
    return echo.call_from_node(cluster, None, f"{echo.through_hbone(address, files)} http://{address}:8080/")


def own_ports(cluster: Cluster, sidecar: str) -> list[str]:
    """Returns the client's arguments for the ports at which Isthmus asks for a certificate of its own."""

    def address(component: str) -> str:
        pods = cluster.get("-n", SYSTEM, "pods")["items"]
        running = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
        return str(next(pod for pod in running if pod["metadata"]["name"].startswith(f"isthmus-{component}-"))["status"]["podIP"])

    return [
        f"--alpn=isthmus-tcp/1 tcp://{sidecar}:15006",
        f"--alpn=isthmus-http1/1,istio tcp://{sidecar}:15006",
        f"--alpn=isthmus-tunnel-h2/1 tcp://{address('gateway')}:15443",
        f"--alpn=h2 tcp://{address('control')}:15012",
        f"--alpn=h2 tcp://{address('federation')}:15050",
    ]


def check_refused(cluster: Cluster, files: Path, calls: list[str]) -> None:
    answers = {words: echo.call_from_node(cluster, files, words) for words in calls}
    fail_if_any([f"{files.name}, {words}: {answer}" for words, answer in answers.items() if REFUSED not in answer.output])
