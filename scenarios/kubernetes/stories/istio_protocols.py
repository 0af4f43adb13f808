"""Every protocol, mode and kind of policy between the sidecars of both meshes. One table says what each call must show, and
Istio has to meet it with itself too."""

import itertools
from pathlib import Path

from scenarios.harness import Json, eventually
from scenarios.kubernetes import packets
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories import istio_echo as echo
from scenarios.kubernetes.stories.istio_setup import (
    ISTHMUS,
    ISTIO,
    Checks,
    Namespace,
    authorization,
    beside_istio,
    certificate,
    fail_if_any,
    install_isthmus,
    manifest,
    peer_authentication,
    principal,
    service,
)

THEIRS, OURS = "with-istio", "with-isthmus"
MODES = ["STRICT", "PERMISSIVE", "DISABLE"]
# The server `guarded` has an HTTP port and a TCP port for each rule: its action, its source, and whose clients get through.
RULES: list[tuple[str, Json, set[str]]] = [
    ("ALLOW", {"principals": [principal(THEIRS, "client")]}, {THEIRS}),
    ("ALLOW", {"principals": [principal(OURS, "client")]}, {OURS}),
    ("ALLOW", {"principals": [principal(THEIRS, "other"), principal(OURS, "other")]}, set()),
    ("ALLOW", {"namespaces": [THEIRS]}, {THEIRS}),
    ("ALLOW", {"namespaces": [OURS]}, {OURS}),
    ("DENY", {"principals": [principal(THEIRS, "client")]}, {OURS}),
    ("DENY", {"principals": [principal(OURS, "client")]}, {THEIRS}),
    ("DENY", {"namespaces": [THEIRS]}, {OURS}),
    ("DENY", {"namespaces": [OURS]}, {THEIRS}),
]
FIRST_HTTP_PORT, FIRST_TCP_PORT = 8100, 9100
# What Istio's own build of Envoy offers, for the protocol of the application. The test bed's Envoy offers only `istio`.
ALPN_LISTS = {
    "HTTP/1.1": "--alpn=istio-http/1.1,istio,http/1.1 https://{}:8080/",
    "HTTP/2": "--alpn=istio-h2,istio,h2 --http2 https://{}:8081/",
    "TCP": "--alpn=istio-peer-exchange,istio tcp://{}:9090",
}


def istio_baseline_protocols(mesh: Mesh) -> None:
    """Istio's sidecars meet the table of istio_protocols among themselves"""
    with beside_istio(mesh, [mesh.first]) as traffic:
        check_all([Namespace(mesh.first, THEIRS, ISTIO)], traffic.directory)


def istio_protocols(mesh: Mesh) -> None:
    """between the sidecars of both meshes, each protocol, mode and policy gives the result that Istio gives with itself"""
    with beside_istio(mesh, [mesh.first]) as traffic:
        install_isthmus(mesh, mesh.first)
        check_all([Namespace(mesh.first, THEIRS, ISTIO), Namespace(mesh.first, OURS, ISTHMUS)], traffic.directory)


def check_all(sides: list[Namespace], directory: Path) -> None:
    cluster = sides[0].cluster
    checks = Checks()
    files = certificate(cluster, principal(THEIRS, "client"), directory / "client")
    plain = Namespace(cluster, "plain", {})
    echo.deploy_client(plain, files)
    for side in sides:
        deploy(side, files)
    for side in sides:
        side.wait_ready()
        side.check_proxies("istio-proxy" if side.name == THEIRS else "isthmus-proxy")
    plain.wait_ready()
    for client, server in itertools.product(sides, sides):
        with checks.that(f"{client.name} knows the servers of {server.name}"):
            eventually("each server answers", lambda: reaches_all(client, server), seconds=60)
        with checks.that(f"{client.name} calls {server.name} in {len(echo.PROTOCOLS)} protocols and {len(MODES)} modes"):
            check_protocols(client, server, directory / f"{client.name}-to-{server.name}.pcap")
        with checks.that(f"{len(RULES)} rules of {server.name} judge {client.name} over HTTP and TCP"):
            check_rules(client, server)
        with checks.that(f"{server.name} gets HTTP/1.1 from {client.name} under h2UpgradePolicy"):
            (answer,) = echo.call(client, [echo.arguments("HTTP/1.1", f"upgraded.{server.name}")])
            fail_if_any([] if answer.field("Proto") == "HTTP/1.1" else [str(answer)])
    for server in sides:
        with checks.that(f"{server.name} refuses plaintext under STRICT, and only there"):
            check_plaintext(plain, server)
        with checks.that(f"{server.name} accepts the ALPN lists of Istio's own Envoy"):
            check_alpn_lists(server, files)
    for ours in sides[1:]:
        with checks.that("calls between the meshes are counted"):
            ours.check_connections("mtls", "inbound", "outbound")
    checks.conclude()


def deploy(side: Namespace, files: Path) -> None:
    ports: dict[str, int] = {}
    rules: dict[str, list[Json]] = {"ALLOW": [], "DENY": []}
    for index, (action, source, _) in enumerate(RULES):
        ports |= {f"http-{index}": FIRST_HTTP_PORT + index, f"tcp-{index}": FIRST_TCP_PORT + index}
        to = {"to": [{"operation": {"ports": [str(FIRST_HTTP_PORT + index), str(FIRST_TCP_PORT + index)]}}]}
        rules[action].append(to | {"from": [{"source": source}]})
        if action == "DENY":
            rules["ALLOW"].append(to)
    rules["ALLOW"].append({"to": [{"operation": {"ports": [str(echo.PORTS["http"])]}}]})
    side.apply(*(authorization("guarded", listed, action) for action, listed in rules.items()))
    side.apply(*(peer_authentication(mode, mode.lower()) for mode in MODES))
    echo.deploy_server(side, "guarded", files, ports)
    for mode in MODES:
        echo.deploy_server(side, mode.lower(), files)
    echo.deploy_client(side, files)
    upgraded = service("strict", {"http": echo.PORTS["http"]}) | {"metadata": {"name": "upgraded"}}
    rule = {"host": "upgraded", "trafficPolicy": {"connectionPool": {"http": {"h2UpgradePolicy": "UPGRADE"}}}}
    side.apply(upgraded, manifest("networking.istio.io/v1", "DestinationRule", "upgraded", rule))


def reaches_all(client: Namespace, server: Namespace) -> bool:
    calls = [echo.arguments("HTTP/1.1", f"{name.lower()}.{server.name}") for name in [*MODES, "guarded"]]
    fail_if_any(
        [f"{one}: {answer}" for one, answer in zip(calls, echo.call(client, calls), strict=True) if answer.outcome != "answered"]
    )
    return True


def check_protocols(client: Namespace, server: Namespace, capture: Path) -> None:
    cells = list(itertools.product(MODES, echo.PROTOCOLS))
    words = [f"word-{index:02}-of-the-table" for index in range(len(cells))]
    calls = [
        echo.arguments(protocol, f"{mode.lower()}.{server.name}", word) for (mode, protocol), word in zip(cells, words, strict=True)
    ]
    with packets.capture(client.cluster, capture):
        answers = echo.call(client, calls)
    readable = packets.flows_with(capture, words)
    wrong = []
    for (mode, protocol), word, answer in zip(cells, words, answers, strict=True):
        # The one difference from Istio: two sidecars of Isthmus encrypt under DISABLE too.
        is_plaintext = mode == "DISABLE" and protocol != "own TLS" and not client.name == server.name == OURS
        expected = {
            "outcome": "answered",
            "protocol": echo.PROTOCOLS[protocol][1],
            "caller": f"{client.name}/client" if mode != "DISABLE" and protocol in echo.WITH_HEADERS else None,
            "plaintext": is_plaintext,
        }
        found = {"outcome": answer.outcome, "protocol": answer.field("Proto"), "caller": answer.caller}
        if (seen := found | {"plaintext": bool(readable[word])}) != expected:
            wrong.append(f"{protocol} under {mode}: {seen} instead of {expected}: {answer}")
        if "x-forwarded-proto:https" in answer.output.lower():
            wrong.append(f"{protocol} under {mode}: the application is told that its caller has used HTTPS")
    fail_if_any(wrong)


def check_rules(client: Namespace, server: Namespace) -> None:
    calls = []
    expected = []
    for index, (action, source, admitted) in enumerate(RULES):
        for scheme, first_port, denial in [("http", FIRST_HTTP_PORT, "403"), ("tcp", FIRST_TCP_PORT, "closed")]:
            calls.append(f"{scheme}://guarded.{server.name}:{first_port + index}")
            expected.append((f"{action} {source} over {scheme}", "answered" if client.name in admitted else denial))
    answers = zip(expected, echo.call(client, calls), strict=True)
    fail_if_any([f"{rule}: not {outcome}: {answer}" for (rule, outcome), answer in answers if answer.outcome != outcome])


def check_plaintext(plain: Namespace, server: Namespace) -> None:
    cells = list(itertools.product(MODES, echo.PROTOCOLS))
    if server.name == THEIRS:
        # Istio waits for a first byte that this client never sends. Our sidecar has to answer.
        cells.remove(("PERMISSIVE", "server first"))
    # Under STRICT either mesh lets that client wait for its timeout.
    cells.remove(("STRICT", "server first"))
    answers = echo.call(plain, [echo.arguments(protocol, f"{mode.lower()}.{server.name}") for mode, protocol in cells])
    wrong = []
    for (mode, protocol), answer in zip(cells, answers, strict=True):
        if (answer.outcome == "answered") != (mode != "STRICT") or answer.caller:
            wrong.append(f"{protocol} under {mode}: {answer}")
    fail_if_any(wrong)


def check_alpn_lists(server: Namespace, files: Path) -> None:
    wrong = []
    for protocol, words in ALPN_LISTS.items():
        port = words.rstrip("/").rpartition(":")[2]
        name = f"--server-name=outbound_.{port}_._.strict.{server.name}.svc.cluster.local"
        answer = echo.call_from_node(server.cluster, files, f"{name} {words.format(server.address('strict'))}")
        caller = f"{THEIRS}/client" if protocol in echo.WITH_HEADERS else None
        if answer.outcome != "answered" or answer.caller != caller or answer.field("Proto") != echo.PROTOCOLS[protocol][1]:
            wrong.append(f"{protocol}: {answer}")
    fail_if_any(wrong)
