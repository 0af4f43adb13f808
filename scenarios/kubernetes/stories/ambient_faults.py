"""While the node's proxy or agent is away, nothing reaches a STRICT application in plaintext, and its probes pass."""

import contextlib
import time
from collections.abc import Iterator

from scenarios.harness import eventually
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, SECONDS, AmbientNamespace, AmbientNode, ambient_namespace, outside
from scenarios.kubernetes.stories.ambient_streams import open_streams
from scenarios.kubernetes.stories.cni_plugin import PLUGIN, RESTORE_SECONDS, chain
from scenarios.kubernetes.stories.faults import require_fault_command
from scenarios.kubernetes.stories.node_faults import REPAIR_SECONDS
from scenarios.kubernetes.stories.node_setup import GATE, SERVER
from scenarios.kubernetes.stories.workload_namespace import PORT

LATECOMER = "latecomer"
# The kubelet restarts a container whose liveness probe has failed for 50 to 60 s, which would end a freeze too early.
FROZEN_SECONDS = 35


def ambient_faults(mesh: Mesh) -> None:
    """proxy and agent freeze or die, a sandbox stops, rules are deleted: no plaintext passes, no probe fails, all is repaired"""
    mesh.need_ambient()
    require_fault_command(mesh)
    with ambient_namespace(mesh, "faults", mesh.first, AMBIENT, {"cni.enabled": "true"}) as own:
        node = own.server_node
        own.start(*node_setup.strict_service(), node.server(own), node.client(own), outside(node.client(own, "plain")))
        expect_protected(own)
        with own.undisturbed(), plaintext_attempts(own):
            for fault in [proxy_dies, agent_dies]:
                with own.check(fault.__name__):
                    fault(own, node)
                    expect_protected(own)
        for fault in [pods_wait_for_agent, deleted_rules_are_repaired]:
            with own.check(fault.__name__):
                fault(own, node)
                expect_protected(own)


def expect_protected(own: AmbientNamespace) -> None:
    own.expect_served(own.server_node, [SERVER, "client"])
    own.expect_mutual_tls("client")
    own.expect_plaintext_closed(SERVER)


@contextlib.contextmanager
def plaintext_attempts(own: AmbientNamespace) -> Iterator[None]:
    """Calls the server from outside the mesh for the time of a `with` block, and checks that no call gets a response."""
    curl = f"curl -s -m 1 -o /dev/null -w '%{{http_code}}\\n' http://{own.address(SERVER)}:{PORT}/"
    own.shell(f"until [ -e /tmp/stop ]; do {curl}; sleep 0.2; done >/tmp/statuses 2>&1 &", "plain")
    yield
    own.expect(
        "no plaintext call gets a response", lambda: own.shell("touch /tmp/stop; sort -u /tmp/statuses", "plain"), "000\n", 0
    )


@contextlib.contextmanager
def frozen(node: AmbientNode, container: str, end: str) -> Iterator[None]:
    """Freezes a container of the node's generation for the time of a `with` block. `end` is `thaw` or `kill`."""
    uid = node.agent()["metadata"]["uid"]
    node.fault("pod", uid, "freeze", container)
    try:
        yield
    finally:
        node.fault("pod", uid, end, container)


@contextlib.contextmanager
def restarting(node: AmbientNode, container: str) -> Iterator[None]:
    """Waits at the end of a `with` block until the kubelet has started a container again that the block has killed."""
    pod = node.pod_name()

    def status() -> tuple[int, bool]:
        statuses = node.cluster.get("-n", SYSTEM, "pod", pod)["status"]["containerStatuses"]
        [found] = [one for one in statuses if one["name"] == container]
        return found["restartCount"], found["ready"]

    restarts, _ = status()
    yield
    eventually(f"the {container} has restarted once, and is ready", lambda: status() == (restarts + 1, True), SECONDS)


def proxy_dies(own: AmbientNamespace, node: AmbientNode) -> None:
    """The kubelet would restart a killed proxy at once. So the proxy first hangs for as long as a probe takes to time out."""
    with restarting(node, "proxy"), frozen(node, "proxy", "kill"):
        script = f"curl -s -m 8 -o /dev/null http://{own.address(SERVER)}:{PORT}/; echo $?"
        # 28 is the exit code for a timeout.
        own.expect("a call waits while the proxy hangs", lambda: own.shell(script).strip(), "28", 0)


def agent_dies(own: AmbientNamespace, node: AmbientNode) -> None:
    with open_streams(own, "through the proxy") as streams:
        with restarting(node, "agent"):
            node.fault("pod", node.agent()["metadata"]["uid"], "kill", "agent")
        own.expect_served(node, [SERVER, "client"])
        streams.expect_open("after a restart of the agent")


def pods_wait_for_agent(own: AmbientNamespace, node: AmbientNode) -> None:
    """Without the plugin and without the agent, only the gate keeps a new pod and a new sandbox from running unprotected."""

    def has_plugin() -> bool:
        return PLUGIN in [plugin["type"] for plugin in chain(node)["plugins"]]

    def running() -> dict[str, list[str]]:
        statuses = {pod: node_setup.container_statuses(own, pod) for pod in [SERVER, LATECOMER]}
        return {pod: [name for name, one in found.items() if "running" in one["state"]] for pod, found in statuses.items()}

    own.expect("the CNI configuration has the plugin", has_plugin, True, RESTORE_SECONDS)
    # A deleted agent would go on serving, because its pod drains.
    with frozen(node, "agent", "thaw"):
        node.fault("cni", "remove", PLUGIN)
        own.apply(node.client(own, LATECOMER))
        node.fault("pod", own.get("pod", SERVER)["metadata"]["uid"], "stop-sandbox")
        waiting = {SERVER: [GATE], LATECOMER: [GATE]}
        eventually("only the gates run", lambda: running() == waiting, FROZEN_SECONDS)
        own.expect(
            "the server does not answer in plaintext", lambda: own.statuses("plain", own.address(SERVER), ["/"]), {"/": 0}, 0
        )
        own.expect("the gates hold the pods", running, waiting, 0)
    own.expect("the applications start once the agent is back", running, {SERVER: ["app"], LATECOMER: ["app"]})
    own.expect_mutual_tls(LATECOMER)
    own.expect("the plugin's entry is restored", has_plugin, True, RESTORE_SECONDS)


def deleted_rules_are_repaired(own: AmbientNamespace, node: AmbientNode) -> None:
    """Until the repair, the server is open to plaintext."""
    uid = own.get("pod", SERVER)["metadata"]["uid"]

    def repairs() -> float:
        return node.metric("isthmus_node_repairs_total")

    def has_event() -> bool:
        return bool(own.get("events", f"--field-selector=involvedObject.uid={uid},reason=CaptureRepaired")["items"])

    before = repairs()
    node.fault("pod", uid, "delete-rules")
    deleted = time.monotonic()
    eventually("the agent counts a repair", lambda: repairs() > before, REPAIR_SECONDS)
    print(f"   the rules are repaired after {time.monotonic() - deleted:.1f} s", flush=True)
    own.expect("the pod has the Event CaptureRepaired", has_event, True)
