"""No pod runs without capture when the node agent is away, when its sandbox is made again, or after its rules were deleted."""

import contextlib
import json
import os
import select
import subprocess
import time
from collections.abc import Iterator

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.clusterset_setup import wait_for
from scenarios.kubernetes.stories.dashboard import expect
from scenarios.kubernetes.stories.faults import require_fault_command
from scenarios.kubernetes.stories.node_setup import AGENTS, GATE, NODE_VALUES, SERVER, TCP_PORT, Node
from scenarios.kubernetes.stories.restricted_namespaces import findings
from scenarios.kubernetes.stories.workload_namespace import Namespace

# The pods with a sidecar that stay for the whole story.
RESIDENTS = [SERVER, "client"]
# The agent checks the rules every 30 s. The rest is for a busy machine.
REPAIR_SECONDS = 40
# Thirty pods come and go, but a small node has no room for all at once.
BATCHES = 3
BATCH_SIZE = 10
LINE_SECONDS = 30


def node_faults(mesh: Mesh) -> None:
    """rules are deleted, a sandbox stops, the agent restarts or is away: all pods are captured or wait, and nothing leaks"""
    require_fault_command(mesh)
    node = Node(mesh, mesh.second)
    own = node_setup.restricted_namespace(mesh, mesh.second, "node-faults")
    with node_setup.values(own, NODE_VALUES):
        own.start(*node_setup.strict_service(), node.server(own), node.client(own), node.plain_client(own))
        expect_server_captured(own)
        deleted_rules_are_repaired(own, node)
        new_sandbox_is_captured(own, node)
        descriptors_are_closed(own, node)
        restarts_cut_nothing(own, node)
        pod_waits_for_agent(own, node)
    own.delete()


def expect_server_captured(own: Namespace) -> None:
    node_setup.call_server(own)
    node_setup.expect_plaintext_refused(own)


def deleted_rules_are_repaired(own: Namespace, node: Node) -> None:
    uid = own.get("pod", SERVER)["metadata"]["uid"]

    def repairs() -> float:
        return node.metric("isthmus_node_repairs_total")

    def event_types() -> set[str]:
        events = own.get("events", f"--field-selector=involvedObject.uid={uid},reason=CaptureRepaired")["items"]
        return {event["type"] for event in events}

    expect("the Events before the fault", event_types(), set())
    before = repairs()
    node.fault("pod", uid, "delete-rules")
    deleted = time.monotonic()
    wait_for("the agent counts a repair", repairs, before + 1, REPAIR_SECONDS)
    print(f"   the rules are repaired after {time.monotonic() - deleted:.1f} s", flush=True)
    expect_server_captured(own)
    wait_for("the pod has the Event CaptureRepaired", event_types, {"Warning"})


def new_sandbox_is_captured(own: Namespace, node: Node) -> None:
    """The pod keeps its UID and gets an empty network namespace, as after a reboot of its node."""
    before = node_setup.container_statuses(own, SERVER)

    def has_started_again() -> bool:
        statuses = node_setup.container_statuses(own, SERVER)
        are_new = all(statuses[name]["containerID"] != before[name]["containerID"] for name in [GATE, "app"])
        return are_new and bool(statuses["app"]["ready"])

    node.fault("pod", own.get("pod", SERVER)["metadata"]["uid"], "stop-sandbox")
    eventually("the gate and the application have run in a new sandbox", has_started_again)
    node_setup.expect_gate_passed(own, SERVER)
    expect_server_captured(own)


def descriptors_are_closed(own: Namespace, node: Node) -> None:
    """A descriptor that stays open would keep the network namespace of a deleted pod alive."""

    def descriptors() -> float:
        return node.metric("process_open_fds")

    def visitor(name: str) -> Json:
        pod = node.client(own, name)
        pod["metadata"]["annotations"]["sidecar.istio.io/proxyCPU"] = "1m"
        return pod

    agent = agent_process(node)
    before = descriptors()
    if not before:
        raise Failed("the agent does not export process_open_fds")
    for batch in range(BATCHES):
        names = [f"visitor-{batch}-{number}" for number in range(BATCH_SIZE)]
        own.apply(*map(visitor, names))
        node.wait_until_captured(own, RESIDENTS + names)
        own.kubectl("delete", "pods", *names)
    node.wait_until_captured(own, RESIDENTS)
    # The first count may have included a descriptor that was open only for a moment.
    wait_for("the descriptors that the agent has gained", lambda: max(descriptors() - before, 0), 0)
    expect("the agent's container", agent_process(node), agent)


def agent_process(node: Node) -> str:
    return str(node.agent()["status"]["containerStatuses"][0]["containerID"])


class Connection:
    """One TCP connection from the client to the server's echo, through both sidecars."""

    def __init__(self, to_server: int, from_server: int) -> None:
        self.to_server = to_server
        self.from_server = from_server

    def read_line(self) -> str:
        line = b""
        while not line.endswith(b"\n"):
            if not select.select([self.from_server], [], [], LINE_SECONDS)[0]:
                raise Failed(f"the open connection has been silent for {LINE_SECONDS} s")
            if not (byte := os.read(self.from_server, 1)):
                raise Failed("the open connection was cut")
            line += byte
        return line.decode().strip()

    def expect_echo(self, line: str) -> None:
        try:
            os.write(self.to_server, f"{line}\n".encode())
        except BrokenPipeError as error:
            raise Failed(f"the open connection was cut {line}") from error
        expect("the echo", self.read_line(), line)


@contextlib.contextmanager
def open_connection(own: Namespace) -> Iterator[Connection]:
    kubectl = ["kubectl", "--kubeconfig", str(own.cluster.kubeconfig), "-n", own.name]
    command = [*kubectl, "exec", "-i", "client", "-c", "app", "--", "nc", "echo", str(TCP_PORT)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdin and process.stdout
            connection = Connection(process.stdin.fileno(), process.stdout.fileno())
            expect("the server of the connection", json.loads(connection.read_line())["workload"], SERVER)
            yield connection
        finally:
            process.terminate()


def restarts_cut_nothing(own: Namespace, node: Node) -> None:
    """After a deletion the node has no agent for a moment. During a rollout it has two."""
    restarts = {
        "a deletion": ["delete", "pod", node.agent()["metadata"]["name"]],
        "a rollout": ["rollout", "restart", AGENTS],
    }
    with open_connection(own) as connection:
        for name, arguments in restarts.items():
            earlier = agent_process(node)
            own.cluster.kubectl("-n", SYSTEM, *arguments)
            connection.expect_echo(f"during {name}")
            eventually(f"the node has a new agent after {name}", lambda: agent_process(node) != earlier)
            node.wait_until_captured(own, RESIDENTS)
            connection.expect_echo(f"after {name}")
    own.cluster.wait_rollout(SYSTEM, AGENTS)
    expect_server_captured(own)


def pod_waits_for_agent(own: Namespace, node: Node) -> None:
    """Pods that are captured already do not need the agent."""
    name = "latecomer"

    def is_reported() -> bool:
        return any(one["severity"] in ("warning", "error") for one in findings(own.mesh, own.cluster, name))

    with node.agents_unscheduled():
        wait_for("the agents have ended", lambda: node_setup.agent_names(own.cluster), [])
        own.apply(node.client(own, name))
        eventually("the gate says what it waits for", lambda: "waiting for the node agent" in own.kubectl("logs", name, "-c", GATE))
        eventually("check names the waiting pod", is_reported)
        statuses = node_setup.container_statuses(own, name)
        expect("the containers that have started", [key for key, one in statuses.items() if one.get("containerID")], [GATE])
        expect("the state of the gate", list(statuses[GATE]["state"]), ["running"])
        expect_server_captured(own)
    own.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=300s")
    node_setup.expect_gate_passed(own, name)
    node_setup.call_server(own, name)
    wait_for("check no longer names the pod", is_reported, False)
