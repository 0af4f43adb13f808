"""A typing error takes no pod out of the mesh, and the mesh takes nothing from the pods that it admits."""

import json

from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_faults import expect_protected, plaintext_attempts
from scenarios.kubernetes.stories.ambient_setup import (
    ISTIO_LABEL,
    AmbientNamespace,
    ambient_namespace,
    outside,
    with_container,
    with_sidecar,
)
from scenarios.kubernetes.stories.node_setup import SERVER

ANNOTATION = "traffic.sidecar.istio.io/excludeOutboundPorts"


def closed_mistakes(mesh: Mesh) -> None:
    """a mistyped annotation or label, or a taken port 15006, opens no pod; an ambient pod keeps its class; a debug copy starts"""
    mesh.need_ambient()
    with ambient_namespace(mesh, "mistakes", mesh.first, {}) as own:
        node = own.server_node
        server = with_container(node.server(own), "listener", mesh.client)
        server["spec"]["containers"][-1]["command"] = ["httpd", "-f", "-p", "15006"]
        own.start(*node_setup.strict_service(), server, node.client(own), outside(node.client(own, "plain")))
        label(own, "ambient")
        expect_protected(own)
        own.expect("the label causes no warning", lambda: events(own, f"involvedObject.name={own.name}"), "", 0)
        with plaintext_attempts(own):
            own.kubectl("annotate", "pod", SERVER, f"{ANNOTATION}=5432;6379")
            label(own, "ambiant")
            for value in ["5432;6379", "ambiant"]:
                selector = f"reason=InvalidSetting,involvedObject.namespace={own.name}"
                own.expect(f"an Event names {value}", lambda: value in events(own, selector), True)
            new = node.client(own, "new")
            new["metadata"]["namespace"] = own.name
            own.expect("a new pod is refused", lambda: own.cluster.rejects(json.dumps(new), "ambiant"), True)
            expect_protected(own)
            label(own, "ambient")
            for step in [debug_copy_starts, small_pod_keeps_its_class, waypoint_label_is_reported]:
                with own.check(step.__name__):
                    step(own)


def label(own: AmbientNamespace, mode: str) -> None:
    own.cluster.kubectl("label", "--overwrite", "namespace", own.name, f"{ISTIO_LABEL}={mode}")


def events(own: AmbientNamespace, selector: str) -> str:
    return "\n".join(event["message"] for event in own.cluster.get("events", "-A", f"--field-selector={selector}")["items"])


def debug_copy_starts(own: AmbientNamespace) -> None:
    own.start(with_sidecar(own.server_node.client(own, "original")))
    # The copy keeps the label that asks for a sidecar, and loses the annotation that lists what was injected.
    options = ["--copy-to=copy", "--keep-labels", "--profile=general", f"--image={own.mesh.client}"]
    own.kubectl("debug", "original", *options, "--", "sleep", "1000")
    own.expect_mutual_tls("copy")


def small_pod_keeps_its_class(own: AmbientNamespace) -> None:
    amounts = {"cpu": "20m", "memory": "32Mi"}
    own.start(own.server_node.admissible(own.client("small", resources={"requests": amounts, "limits": amounts})))
    own.expect("the class", lambda: own.get("pod", "small")["status"]["qosClass"], "Guaranteed", 0)


def waypoint_label_is_reported(own: AmbientNamespace) -> None:
    own.kubectl("label", "pod", SERVER, "istio.io/use-waypoint=waypont")
    own.expect("an Event names the waypoint", lambda: "waypont" in events(own, f"involvedObject.name={own.name}"), True)
