"""A label takes running pods into the mesh, and its removal takes them out, without a restart and without cutting a connection."""

import time
from concurrent.futures import ThreadPoolExecutor

from scenarios.harness import Failed
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_load import steady_clients, steady_load
from scenarios.kubernetes.stories.ambient_setup import ISTIO_LABEL, OWN_LABEL, SECONDS, AmbientNamespace, ambient_namespace, outside
from scenarios.kubernetes.stories.ambient_streams import ALL_PROTOCOLS, open_streams
from scenarios.kubernetes.stories.node_setup import SERVER
from scenarios.kubernetes.stories.restricted_namespaces import findings
from scenarios.kubernetes.stories.workload_namespace import PORT

CLIENTS = ["client", "dialler"]


def ambient_enrol(mesh: Mesh) -> None:
    """a STRICT namespace gets the ambient label and loses it under load: no request fails, no stream is cut, no pod restarts"""
    mesh.need_ambient()
    with ambient_namespace(mesh, "enrol", mesh.first, {}) as own:
        plain = outside(own.client_node.client(own, "plain"))
        own.start(*node_setup.strict_service(), own.server_node.server(own), *steady_clients(own), plain)
        expect_outside(own)
        with own.undisturbed(), open_streams(own, "from before the label") as older:
            with steady_load(own):
                enrol(own, ISTIO_LABEL)
            older.expect_open("after the label")
            own.expect(
                "the agent counts the server's connections from before the label",
                lambda: min(own.server_node.agent_rows(own)[SERVER]["olderConnections"], len(ALL_PROTOCOLS)),
                len(ALL_PROTOCOLS),
            )
            own.expect(
                "isthmus check names the server for these connections",
                lambda: any(SERVER in one["why"] for one in findings(mesh, own.cluster, "predate the enrolment")),
                True,
            )
            # The load begins again, so that the connections which it keeps go through the proxy.
            with steady_load(own):
                with open_streams(own, "through the mesh") as newer:
                    leave(own, ISTIO_LABEL)
                    newer.expect_open("without the label")
                expect_released(own)
                older.expect_open("after the rules were deleted")
                enrol(own, OWN_LABEL)
            older.expect_open("after the second label")


def enrol(own: AmbientNamespace, label: str) -> None:
    with own.check(f"{label} enrols the pods"):
        print(f"   {seconds_to_enrol(own, label):.2f} s from {label} to the first request over mutual TLS", flush=True)
    own.expect_served(own.client_node, CLIENTS)
    own.expect_served(own.server_node, [SERVER])
    own.expect_mutual_tls("client")
    own.expect_plaintext_closed(SERVER)


def seconds_to_enrol(own: AmbientNamespace, label: str) -> float:
    """Sets the label. The client asks in a loop of its own, because a call of kubectl for each attempt would take too long."""
    loop = f"touch /tmp/asking; until curl -s -m 5 http://echo:{PORT}/ | grep -q spiffe://; do sleep 0.05; done"
    with ThreadPoolExecutor() as pool:
        asking = pool.submit(own.shell, f"timeout {SECONDS} sh -c '{loop}' && echo enrolled; true")
        own.shell("until rm /tmp/asking 2>/dev/null; do sleep 0.1; done")
        own.cluster.kubectl("label", "namespace", own.name, f"{label}=ambient")
        labelled = time.monotonic()
        if "enrolled" not in asking.result():
            raise Failed(f"no request has used mutual TLS within {SECONDS} s")
        return time.monotonic() - labelled


def leave(own: AmbientNamespace, label: str) -> None:
    own.cluster.kubectl("label", "namespace", own.name, f"{label}-")
    for node in own.nodes:
        # A pod stays in the phase `retired` while it has connections through the proxy.
        own.expect(f"{node.name} has retired the pods", lambda: set(node.proxy_phases(own).values()) - {"retired"}, set())
    expect_outside(own)


def expect_outside(own: AmbientNamespace) -> None:
    for client in ["client", "plain"]:
        own.expect(f"{client} calls the server in plaintext", lambda: own.caller(client), "")


def expect_released(own: AmbientNamespace) -> None:
    """The load goes on, so the proxy has to end the connections that the client keeps."""
    for node in own.nodes:
        own.expect(f"the proxy of {node.name} has released the pods", lambda: node.proxy_phases(own), {})
        own.expect(
            f"the agent of {node.name} has released the pods",
            lambda: [row for row in node.agent_rows(own).values() if row["mode"] != "outside" or row["state"] == "leaving"],
            [],
        )
