"""With the node agent, pods with a sidecar run in a namespace that enforces the Pod Security Standard `restricted`."""

import json

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.clusterset_setup import export, host, wait_for
from scenarios.kubernetes.stories.dashboard import expect
from scenarios.kubernetes.stories.node_setup import NODE_VALUES, SERVER, TCP_PORT, Node
from scenarios.kubernetes.stories.restricted_namespaces import findings
from scenarios.kubernetes.stories.workload_namespace import PORT, Namespace

EARLY = "early"


def node_capture(mesh: Mesh) -> None:
    """`restricted` refuses pods with a sidecar; with the node agent they start, and are captured from their first container on"""
    # `isthmus join` has installed this cluster, so `isthmus upgrade` changes its values.
    cluster = mesh.third
    node = Node(mesh, cluster)
    own = node_setup.restricted_namespace(mesh, cluster, "node-capture")
    refused_without_agent(own, node)
    before = istio_crds(cluster)
    # STRICT needs the CRD of PeerAuthentication.
    with node_setup.values(own, NODE_VALUES if before else NODE_VALUES | {"istioCRDs.enabled": "true"}):
        try:
            start_pods(own, node)
            traffic_is_captured(own)
            commands_know_the_agent(own, node)
        finally:
            # An upgrade never deletes a CRD.
            if added := istio_crds(cluster) - before:
                cluster.kubectl("delete", *added)
    own.delete()


def istio_crds(cluster: Cluster) -> set[str]:
    return {name for name in cluster.kubectl("get", "crds", "-o", "name").split() if name.endswith(".istio.io")}


def refused_without_agent(own: Namespace, node: Node) -> None:
    """The capabilities of isthmus-capture are the reason, and check reports the namespace."""

    def is_refused() -> bool:
        refusal = own.warnings(node.client(own))
        if "forbidden: violates PodSecurity" not in refusal or "NET_ADMIN" not in refusal:
            raise Failed(f"the API server says {refusal!r}")
        return True

    def severities() -> list[str]:
        return [one["severity"] for one in findings(own.mesh, own.cluster, f"Pod Security in {own.name}")]

    eventually("a pod with a sidecar is refused", is_refused, 60)
    wait_for("check reports the namespace", severities, ["error"])


def start_pods(own: Namespace, node: Node) -> None:
    server = node.server(own)
    server["metadata"]["annotations"]["traffic.sidecar.istio.io/excludeInboundPorts"] = str(TCP_PORT)
    own.start(*node_setup.strict_service(), export("echo"), server, node.plain_client(own))
    # The init container of this client calls the server, which therefore starts first.
    own.start(client_with_init_container(own, node))
    for pod in [SERVER, "client"]:
        node_setup.expect_gate_passed(own, pod)


def client_with_init_container(own: Namespace, node: Node) -> Json:
    client = own.client()
    # curl repeats a request that the sidecar answers with 503. It does not repeat a plaintext request that the server closes.
    command = ["curl", "-fs", "-m", "5", "--retry", "30", "--retry-delay", "1", f"http://echo:{PORT}/"]
    client["spec"]["initContainers"] = [client["spec"]["containers"][0] | {"name": EARLY, "command": command}]
    return node.admissible(client)


def traffic_is_captured(own: Namespace) -> None:
    node_setup.expect_mutual_tls(own, own.kubectl("logs", "client", "-c", EARLY))
    expect("the restarts of the init container", node_setup.container_statuses(own, "client")[EARLY]["restartCount"], 0)
    node_setup.call_server(own)
    node_setup.call_server(own, host=host(own, "echo"))
    node_setup.expect_plaintext_refused(own)
    address = own.get("pod", SERVER)["status"]["podIP"]
    # The server keeps the connection open, so curl ends with its timeout.
    script = f"curl -s -m 1 telnet://{address}:{TCP_PORT} </dev/null; true"
    greeting = eventually("the excluded port answers in plaintext", lambda: own.shell(script, "plain"), 30)
    expect("the server on the excluded port", json.loads(greeting)["workload"], SERVER)


def commands_know_the_agent(own: Namespace, node: Node) -> None:
    def problems() -> list[Json]:
        found = findings(own.mesh, own.cluster, "")
        warnings = [one for one in found if one["severity"] == "warning"]
        about_agent = [one for one in warnings if any(words in str(one).lower() for words in [own.name, "node agent"])]
        return about_agent + [one for one in found if one["severity"] == "error"]

    node.wait_until_captured(own, [SERVER, "client"])
    wait_for("check finds no problem", problems, [], 180)
    eventually(
        "proxy-status lists the agent", lambda: "nodeAgent" in own.mesh.isthmus(own.cluster, "proxy-status", "-o", "json"), 60
    )
