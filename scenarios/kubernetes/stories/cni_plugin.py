"""The CNI plugin has pods captured while their sandbox is made, and never keeps a pod from starting or stopping."""

import json

from scenarios.harness import Json, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.clusterset_setup import wait_for
from scenarios.kubernetes.stories.dashboard import expect
from scenarios.kubernetes.stories.faults import require_fault_command
from scenarios.kubernetes.stories.node_setup import NODE_VALUES, SERVER, Node
from scenarios.kubernetes.stories.workload_namespace import Namespace

PLUGIN = "isthmus-cni"
# The agent restores its entry every 10 s. The rest is for a busy machine.
RESTORE_SECONDS = 20


def cni_plugin(mesh: Mesh) -> None:
    """the CNI plugin finds new pods and restores its entry; other pods start with it, without its agent, and after its removal"""
    require_fault_command(mesh)
    node = Node(mesh, mesh.second)
    own = node_setup.restricted_namespace(mesh, mesh.second, "node-cni")
    original = chain(node)
    with node_setup.values(own, NODE_VALUES | {"cni.enabled": "true"}):
        wait_for_entry(node, original)
        wait_for("the agent reports its plugin", lambda: node.metric("isthmus_node_cni_plugin_installed"), 1)
        own.start(*node_setup.strict_service(), node.plain_client(own))
        start_through_plugin(own, node, node.server(own))
        node_setup.expect_plaintext_refused(own)

        node.fault("cni", "remove", PLUGIN)
        wait_for_entry(node, original)
        start_through_plugin(own, node, node.client(own))
        node_setup.call_server(own)

        pods_start_without_agent(own, node, original)
        node.wait_until_captured(own, [SERVER, "client"])
    expect("the CNI configuration without the values", chain(node), original)
    own.start(node.plain_client(own, "afterwards"))
    # The sandbox of `plain` was made with the plugin. A pod is deleted only once its sandbox has stopped.
    own.kubectl("delete", "pods", "plain", "afterwards", "--timeout=60s")
    own.delete()


def chain(node: Node) -> Json:
    """Returns the CNI configuration that the node's container runtime uses."""
    return json.loads(node.fault("cni", "show"))


def has_entry(node: Node, original: Json) -> bool:
    """Fails unless the configuration is the original one with one entry of the plugin at its end."""
    found = chain(node)
    expect("the last plugin", found["plugins"].pop()["type"], PLUGIN)
    expect("the rest of the CNI configuration", found, original)
    return True


def wait_for_entry(node: Node, original: Json) -> None:
    eventually("the CNI configuration has the plugin", lambda: has_entry(node, original), RESTORE_SECONDS)


def start_through_plugin(own: Namespace, node: Node, pod: Json) -> None:
    """Starts a pod with a sidecar, which the plugin must hand to the agent before the agent's scan finds it."""

    def captures() -> dict[str, float]:
        return {way: node.metric("isthmus_node_captures_total", f'found_by="{way}"') for way in ["plugin", "scan"]}

    before = captures()
    own.start(pod)
    expect("the captures", captures(), before | {"plugin": before["plugin"] + 1})
    node_setup.expect_gate_passed(own, pod["metadata"]["name"])


def pods_start_without_agent(own: Namespace, node: Node, original: Json) -> None:
    """The agent dies without removing its entry, so the runtime calls a plugin that gets no answer."""
    # The kubelet would restart a killed agent at once. A frozen agent cannot act on the SIGTERM for its terminating pod, so the
    # kubelet sends SIGKILL after the grace period, and starts no other agent.
    node.fault("pod", node.agent()["metadata"]["uid"], "freeze", "agent")
    with node.agents_unscheduled():
        wait_for("the agents have ended", lambda: node_setup.agent_names(own.cluster), [])
        has_entry(node, original)
        own.start(node.plain_client(own, "meanwhile"))
        failures = own.get("events", "--field-selector=involvedObject.name=meanwhile,reason=FailedCreatePodSandBox")["items"]
        expect("the failures of its sandbox", [event["message"] for event in failures], [])
        own.kubectl("delete", "pod", "meanwhile", "--timeout=60s")
    # The new agent takes the entry over, and adds no second one.
    wait_for_entry(node, original)
