"""Pods with and without a sidecar call each other with the same results, and the commands know ambient pods."""

import base64
import hmac
import itertools
import json
import re
import secrets
import tarfile
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_setup import (
    AMBIENT,
    AmbientNamespace,
    ambient_namespace,
    outside,
    service_account,
    with_account,
    with_container,
    with_sidecar,
)
from scenarios.kubernetes.stories.ambient_streams import Tcp, open_streams
from scenarios.kubernetes.stories.clusterset_setup import export, host, server, service_of
from scenarios.kubernetes.stories.dashboard import expect
from scenarios.kubernetes.stories.node_setup import GATE, TCP_PORT
from scenarios.kubernetes.stories.restricted_namespaces import findings
from scenarios.kubernetes.stories.workload_namespace import PORT, manifest

RESTRICTED = {"pod-security.kubernetes.io/enforce": "restricted"}
# Each mode has a client caller-MODE with the service account MODE, and a server echo-v1-MODE with the Service MODE.
MODES = ["ambient", "sidecar"]
CLIENT = "caller-ambient"
SERVER = "echo-v1-ambient"
# The path that a policy denies to each client.
DENIED = {"ambient": "/status/201", "sidecar": "/status/202"}
ISSUER = "https://issuer.test"
SECURITY = "security.istio.io/v1"


def ambient(mesh: Mesh) -> None:
    """ambient pods start under `restricted`; all four pairs of sidecar and ambient give the same results; commands know the pods"""
    key = secrets.token_bytes(32)
    with ambient_namespace(mesh, "pairs", mesh.first, AMBIENT | RESTRICTED) as own:
        own.apply(*policies(own, key), *[one for mode in MODES for one in objects_of(mode)])
        own.start(*pods(own))
        pods_have_gates(own)
        for client, service in itertools.product(MODES, MODES):
            pair_works(own, client, service, key)
        for mode in MODES:
            own.expect_plaintext_closed(f"echo-v1-{mode}")
            server_sees_client_address(own, f"caller-{mode}")
        requests_are_counted(own)
        for command in [check, proxy_status, node_status, trace, explain, tap, bug_report]:
            with own.check(f"isthmus {command.__name__.replace('_', '-')}"):
                eventually("its output", lambda: command(own), own.patience())


def objects_of(mode: str) -> list[Json]:
    ports = [{"name": "http", "port": PORT}, {"name": "tcp", "port": TCP_PORT}]
    route = [{"destination": {"host": mode}}]
    rules = [{"match": [{"uri": {"prefix": "/routed"}}], "rewrite": {"uri": "/rewritten"}, "route": route}, {"route": route}]
    routes = manifest("networking.istio.io/v1", "VirtualService", f"routes-{mode}", {"hosts": [mode], "http": rules})
    return [service_account(mode), service_of(mode, ports=ports), export(mode), routes]


def policies(own: AmbientNamespace, key: bytes) -> list[Json]:
    def rule(source: Json, path: str) -> Json:
        # Without the port, a rule with a path would deny every connection to the TCP port.
        return {"from": [{"source": source}], "to": [{"operation": {"paths": [path], "ports": [str(PORT)]}}]}

    rules = [rule({"principals": [f"cluster.local/ns/{own.name}/sa/{mode}"]}, path) for mode, path in DENIED.items()]
    rules.append(rule({"notRequestPrincipals": ["*"]}, "/private"))
    jwks = json.dumps({"keys": [{"kty": "oct", "alg": "HS256", "k": base64url(key)}]})
    return [
        manifest(SECURITY, "PeerAuthentication", "default", {"mtls": {"mode": "STRICT"}}),
        manifest(SECURITY, "RequestAuthentication", "tokens", {"jwtRules": [{"issuer": ISSUER, "jwks": jwks}]}),
        manifest(SECURITY, "AuthorizationPolicy", "callers", {"action": "DENY", "rules": rules}),
    ]


def pods(own: AmbientNamespace) -> list[Json]:
    def client(mode: str) -> Json:
        return with_account(own.client_node.client(own, f"caller-{mode}"), mode)

    def with_unprivileged_sidecar(pod: Json) -> Json:
        pod["metadata"]["annotations"]["isthmus.dev/capture"] = "node"
        return with_sidecar(pod)

    return [
        client("ambient"),
        with_unprivileged_sidecar(client("sidecar")),
        with_container(own.server_node.admissible(server(own, "ambient")), "shell", own.mesh.client),
        with_unprivileged_sidecar(own.server_node.admissible(server(own, "sidecar"))),
        outside(own.client_node.client(own, "plain")),
    ]


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def bearer(key: bytes) -> str:
    """Returns the option of curl that sends a token with this key's signature."""
    parts = [{"alg": "HS256", "typ": "JWT"}, {"iss": ISSUER, "sub": "ann", "exp": int(time.time()) + 3600}]
    signed = ".".join(base64url(json.dumps(part).encode()) for part in parts)
    return f"-H 'Authorization: Bearer {signed}.{base64url(hmac.digest(key, signed.encode(), 'sha256'))}'"


def pods_have_gates(own: AmbientNamespace) -> None:
    def init_containers() -> dict[str, list[str]]:
        found = own.get("pods")["items"]
        return {pod["metadata"]["name"]: [one["name"] for one in pod["spec"].get("initContainers", [])] for pod in found}

    with_sidecars = {name: [GATE, "isthmus-proxy"] for name in ["caller-sidecar", "echo-v1-sidecar"]}
    own.expect("the init containers", init_containers, {CLIENT: [GATE], SERVER: [GATE], "plain": []} | with_sidecars, 0)
    with own.check("the gate has seen the agent's rule"):
        node_setup.expect_gate_passed(own, CLIENT)
    own.expect_served(own.client_node, [CLIENT])
    own.expect_served(own.server_node, [SERVER])


def pair_works(own: AmbientNamespace, mode: str, service: str, key: bytes) -> None:
    client = f"caller-{mode}"
    pair = f"{mode} to {service}"

    def token_statuses() -> list[int]:
        return [own.statuses(client, service, ["/private"], token)["/private"] for token in ["", bearer(bytes(32)), bearer(key)]]

    for name in [service, host(own, service), own.address(f"echo-v1-{service}")]:
        own.expect_mutual_tls(client, name, mode)
    own.expect(f"{pair}: the route rewrites the path", lambda: own.call(client, service, "/routed")["path"], "/rewritten")
    wanted = {"/status/201": 201, "/status/202": 202, DENIED[mode]: 403}
    own.expect(f"{pair}: the policy denies only this caller", lambda: own.statuses(client, service, list(wanted)), wanted)
    own.expect(f"{pair}: no token, a token of another key, and a valid token", token_statuses, [403, 401, 200])
    # Opening them checks that each protocol carries messages in both directions.
    with open_streams(own, f"from {pair}", client, service):
        pass


def server_sees_client_address(own: AmbientNamespace, client: str) -> None:
    def peers() -> list[str]:
        table = own.cluster.exec(own.name, SERVER, "shell", "netstat", "-tn")
        return re.findall(rf"^tcp\s+\d+\s+\d+\s+\S+:{TCP_PORT}\s+(?:::ffff:)?(\S+):\d+\s+ESTABLISHED", table, re.MULTILINE)

    with open_streams(own, f"from {client}", client, "ambient", [Tcp]):
        own.expect(f"the ambient server sees the address of {client}", peers, [own.address(client)])


def requests_are_counted(own: AmbientNamespace) -> None:
    for mode in MODES:
        sent = [f'served_pod="{CLIENT}.{own.name}"', 'reporter="source"', f'destination_service_name="{mode}"']
        own.expect(
            f"istio_requests_total has {sent}", lambda: own.client_node.proxy_metric("istio_requests_total", *sent) > 0, True
        )
        received = [f'served_pod="{SERVER}.{own.name}"', 'reporter="destination"', '"mutual_tls"', f'/sa/{mode}"']
        own.expect(
            f"istio_requests_total has {received}",
            lambda: own.server_node.proxy_metric("istio_requests_total", *received) > 0,
            True,
        )


def check(own: AmbientNamespace) -> bool:
    def is_problem(finding: Json) -> bool:
        # A warning may rightly say that the namespace refuses sidecars of pods without the annotation for the node agent.
        is_expected = finding["what"] == f"Pod Security in {own.name}"
        is_about_story = not is_expected and any(words in str(finding).lower() for words in [own.name, "node agent", "node proxy"])
        return bool(finding["severity"] == "error" or (finding["severity"] == "warning" and is_about_story))

    expect("its findings", [one for one in findings(own.mesh, own.cluster, "") if is_problem(one)], [])
    return True


def proxy_status(own: AmbientNamespace) -> bool:
    rows = {row["name"]: row for row in own.mesh.isthmus.rows(own.cluster, "proxy-status")}
    row = rows[f"{CLIENT}.{own.name}"]
    expect("the role of the pod", row["role"], "proxy")
    expect("the role of what serves it", rows[row["servedBy"]]["role"], "nodeProxy")
    expect("the node proxy that serves it", row["servedBy"], f"proxy.{own.client_node.pod_name()}")
    return True


def node_status(own: AmbientNamespace) -> bool:
    text = own.mesh.isthmus(own.cluster, "node", "status")
    if missing := [name for node in own.nodes for name in [node.name, node.pod_name()] if name not in text]:
        raise Failed(f"{missing} are not in {text}")
    return True


def trace(own: AmbientNamespace) -> bool:
    hops = own.mesh.isthmus.rows(own.cluster, "trace", f"{own.name}/{CLIENT}@{own.cluster.name}", f"ambient.{own.name}:{PORT}/")
    identities = [hop["identity"] for hop in hops if hop["hop"] == "endpoint"]
    if not hops[-1]["ok"] or not identities[-1].endswith(f"/ns/{own.name}/sa/default"):
        raise Failed(f"the server has not answered: {hops}")
    return True


def explain(own: AmbientNamespace) -> bool:
    url = f"http://ambient.{own.name}:{PORT}/routed"
    explanation = own.mesh.isthmus.rows(own.cluster, "explain", "--from", f"{own.name}/{CLIENT}", url)
    if "routes-ambient" not in str(explanation["steps"]):
        raise Failed(f"the route is not named: {explanation}")
    expect("the verdicts of the server", [one["allowed"] for one in explanation["authorization"]], [True])
    return True


def tap(own: AmbientNamespace) -> bool:
    arguments = ["tap", f"{own.name}/{SERVER}", "--path", "/tapped", "--count", "1", "--for", "15s"]
    with ThreadPoolExecutor() as pool:
        tapping = pool.submit(own.mesh.isthmus.rows, own.cluster, *arguments)
        # The command does not say when it has begun to listen.
        while not tapping.done():
            own.call(CLIENT, "ambient", "/tapped")
    expect("the status of the request", tapping.result()["status"], 200)
    return True


def bug_report(own: AmbientNamespace) -> bool:
    with tempfile.TemporaryDirectory() as folder:
        report = own.mesh.isthmus.rows(own.cluster, "bug-report", f"{own.name}/{CLIENT}", "--file", f"{folder}/report.tar.gz")
        with tarfile.open(report["file"]) as archive:
            files = {member.name: file.read() for member in archive if (file := archive.extractfile(member))}
    expect("its failures", report["failures"], [])
    expect("its files with a key", [name for name, content in files.items() if b"PRIVATE KEY" in content], [])
    if not any(CLIENT in name and "config" in name.rpartition("/")[2] for name in files):
        raise Failed(f"the pod's configuration is not among {list(files)}")
    return True
