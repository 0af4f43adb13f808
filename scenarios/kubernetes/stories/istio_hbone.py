"""HBONE between our sidecars and pods that pose as those of Istio's ambient mode. No ztunnel runs: Istio's Go client and server
of HBONE stand in for it."""

from pathlib import Path

from scenarios.harness import Failed, eventually
from scenarios.kubernetes import packets
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories import istio_echo as echo
from scenarios.kubernetes.stories.istio_protocols import OURS
from scenarios.kubernetes.stories.istio_setup import (
    ISTHMUS,
    Checks,
    Namespace,
    allow,
    beside_istio,
    certificate,
    fail_if_any,
    install_isthmus,
    principal,
)

AMBIENT = "with-ztunnel"
# Where a pod has its certificate.
MOUNTED = Path("/tls")
WORD = "word-in-a-tunnel"


def istio_hbone(mesh: Mesh) -> None:
    """our sidecars and Istio's HBONE call each other in every protocol; a tunnel leads only to the application of its own pod"""
    cluster = mesh.first
    checks = Checks()
    with beside_istio(mesh, [cluster]) as traffic:
        install_isthmus(mesh, cluster, ambient=True)
        files = {
            account: certificate(cluster, principal(AMBIENT, account), traffic.directory / account)
            for account in ["client", "stranger", "server", "other"]
        }
        ambient = Namespace(cluster, AMBIENT, {"istio.io/dataplane-mode": "ambient"})
        echo.deploy_server(ambient, "server", files["server"], hbone=True)
        echo.deploy_server(ambient, "mistaken", files["other"], hbone=True)
        for client in ["client", "stranger"]:
            echo.deploy_client(ambient, files[client], client, hbone=True)
        ours = Namespace(cluster, OURS, ISTHMUS)
        ours.apply(allow("server", principal(AMBIENT, "client")))
        echo.deploy_server(ours, "server", files["other"])
        echo.deploy_client(ours, files["other"])
        ambient.wait_ready()
        ours.wait_ready()
        with checks.that("our pods announce HBONE to Istio"):
            if (labels := ours.pods("server")[0]["metadata"]["labels"]).get("networking.istio.io/tunnel") != "http":
                raise Failed(f"the pod has the labels {labels}")
        with checks.that("Istio's client reaches our pod in every protocol, encrypted and with its identity"):
            check_inbound(ambient, ours, traffic.directory / "inbound.pcap")
        with checks.that("a policy denies another principal"):
            check_denied(ambient, ours)
        with checks.that("a CONNECT to another pod or to a port of the sidecar is refused with 400"):
            check_targets(ambient, ours)
        with checks.that("our sidecar reaches Istio's server in every protocol, through a tunnel"):
            check_outbound(ambient, ours, traffic.directory / "outbound.pcap")
        with checks.that("our sidecar refuses a server with the identity of another account"):
            (answer,) = echo.call(ours, [echo.arguments("HTTP/1.1", f"mistaken.{AMBIENT}")])
            if answer.field("StatusCode") != "503" or not ours.counted(
                "isthmus_istio_handshake_failures_total", direction="outbound"
            ):
                raise Failed(f"the call must end with 503, and count as a failed handshake: {answer}")
        with checks.that("the tunnels are counted"):
            ours.check_connections("hbone", "inbound", "outbound")
        checks.conclude()


def call_all(client: Namespace, host: str, options: str, capture: Path) -> dict[str, echo.Answer]:
    """Calls a server in each protocol. Fails unless all calls are answered, and the capture has tunnels and no plaintext."""
    calls = [f"{options} {echo.arguments(protocol, host, WORD)}" for protocol in echo.PROTOCOLS]

    def is_reached() -> bool:
        fail_if_any([str(answer) for answer in echo.call(client, calls[:1]) if answer.outcome != "answered"])
        return True

    with packets.capture(client.cluster, capture):
        eventually("the first call is answered", is_reached, seconds=30)
        answers = dict(zip(echo.PROTOCOLS, echo.call(client, calls), strict=True))
    wrong = [f"{name}: {answer}" for name, answer in answers.items() if answer.field("Proto") != echo.PROTOCOLS[name][1]]
    wrong += [f"plaintext in {flow}" for flow in packets.flows_with(capture, [WORD])[WORD]]
    if not packets.first_bytes(capture, {15008}):
        wrong.append("the capture has no connection to port 15008")
    fail_if_any(wrong)
    return answers


def check_inbound(ambient: Namespace, ours: Namespace, capture: Path) -> None:
    address = ours.address("server")
    answers = call_all(ambient, address, echo.through_hbone(address, MOUNTED), capture)
    fail_if_any(
        [
            f"{name}: the caller is {answers[name].caller}"
            for name in echo.WITH_HEADERS
            if answers[name].caller != f"{AMBIENT}/client"
        ]
    )
    if f"spiffe://{principal(OURS, 'server')}" not in answers["TCP"].output:
        raise Failed(f"our pod has not shown its identity of Istio's: {answers['TCP']}")


def check_denied(ambient: Namespace, ours: Namespace) -> None:
    address = ours.address("server")
    calls = [f"{echo.through_hbone(address, MOUNTED)} {echo.arguments(protocol, address)}" for protocol in ["HTTP/1.1", "TCP"]]
    http, tcp = echo.call(ambient, calls, "stranger")
    if http.outcome != "403" or "401 Unauthorized" not in tcp.output:
        raise Failed(f"HTTP must get 403, and the CONNECT for TCP 401: {http}, {tcp}")


def check_targets(ambient: Namespace, ours: Namespace) -> None:
    address = ours.address("server")
    targets = [f"{ambient.address('server')}:8080", f"{address}:15000", f"{address}:15006", "127.0.0.1:15000"]
    answers = echo.call(ambient, [f"{echo.through_hbone(address, MOUNTED)} http://{target}/" for target in targets])
    fail_if_any(
        [f"{target}: {answer}" for target, answer in zip(targets, answers, strict=True) if "400 Bad Request" not in answer.output]
    )


def check_outbound(ambient: Namespace, ours: Namespace, capture: Path) -> None:
    answers = call_all(ours, f"server.{AMBIENT}", "", capture)
    # The server of HBONE connects to the application from within the pod.
    address = ambient.address("server")
    fail_if_any([f"{name} came from {answer.field('IP')}" for name, answer in answers.items() if answer.field("IP") != address])
