"""Every way of removing the mesh leaves pods their network, an outage leaves them closed, and the mesh locks no node.

Each story installs the mesh in the first cluster of the test bed, on top of whatever the previous story has left."""

import contextlib
import json
import re
import time
from collections.abc import Iterator

from scenarios.harness import Failed, eventually, run
from scenarios.kubernetes.kube import BED
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_setup import (
    GENERATION_SELECTOR,
    ISTIO_LABEL,
    STORY_LABEL,
    AmbientNamespace,
    outside,
    pod_names,
)
from scenarios.kubernetes.stories.ambient_streams import Tcp, open_streams
from scenarios.kubernetes.stories.cni_plugin import PLUGIN
from scenarios.kubernetes.stories.node_setup import AGENT_SELECTOR, AGENTS, SERVER
from scenarios.kubernetes.stories.upgrade import CHART
from scenarios.kubernetes.stories.workload_namespace import PORT

ON = "ambient.enabled=true"


def removal_rollback(mesh: Mesh) -> None:
    """helm rollback to a revision without ambient mode: no call fails, and a pod with a gate starts again"""
    install(mesh)
    revision = json.loads(mesh.first.helm("status", "isthmus", "-n", SYSTEM, "-o", "json"))["version"]
    with ambient_pods(mesh) as own:
        with pods_leave(own):
            own.cluster.helm("rollback", "isthmus", revision, "-n", SYSTEM, "--no-hooks")
        fault(own, own.get("pod", "client")["metadata"]["uid"], "stop-sandbox")
        own.expect("the gate ends", lambda: "was removed" in own.kubectl("logs", "client", "-c", node_setup.GATE), True, 120)
        own.expect("the client calls again", lambda: own.caller("client"), "")


def removal_uninstall(mesh: Mesh) -> None:
    """helm uninstall, which ends control together with the agents: no call fails"""
    with ambient_pods(mesh) as own, pods_leave(own):
        own.cluster.helm("uninstall", "isthmus", "-n", SYSTEM, "--no-hooks")


def removal_namespace(mesh: Mesh) -> None:
    """the mesh's namespace is deleted: check says so, no call fails, new pods start, and isthmus uninstall ends the rest"""
    with ambient_pods(mesh) as own, pods_leave(own):
        own.cluster.kubectl("delete", "namespace", SYSTEM, "--wait=false")
        own.expect("check names the deletion", lambda: "is being deleted" in output(own, "check"), True, 0)
    mesh.isthmus(mesh.first, "uninstall", "--yes")
    if SYSTEM in mesh.first.kubectl("get", "namespaces"):
        raise Failed("the namespace has outlasted isthmus uninstall")


def removal_prune(mesh: Mesh) -> None:
    """a deleted DaemonSet is an outage, in which pods stay closed; they leave when its other objects are pruned too"""
    with ambient_pods(mesh) as own:
        own.start(outside(own.client_node.plain_client(own)))
        own.cluster.kubectl("-n", SYSTEM, "delete", AGENTS, "rolebinding/isthmus-node")
        logs = ["-n", SYSTEM, "logs", "-l", GENERATION_SELECTOR, "-c", "agent"]
        own.expect("the API server refuses the agent", lambda: "Refused" in own.cluster.kubectl(*logs), True)
        own.expect_plaintext_closed(SERVER)
        own.expect_mutual_tls("client")
        with pods_leave(own):
            # This is what a GitOps controller does: it neither runs hooks, nor lets the chart look at the cluster.
            rendered = own.cluster.helm("template", "isthmus", CHART, "-n", SYSTEM, "--no-hooks", *values(mesh))
            own.cluster.kubectl("apply", "--server-side", "--field-manager=helm", "--force-conflicts", "-f", "-", text=rendered)
            own.cluster.kubectl("-n", SYSTEM, "delete", "service,role,serviceaccount", "-l", AGENT_SELECTOR)
            own.cluster.wait_rollout(SYSTEM, "deployment/isthmus-control")
    # Helm no longer knows these objects as its own.
    mesh.first.kubectl("delete", "--ignore-not-found", "-f", "-", text=rendered)
    mesh.first.kubectl("delete", "namespace", SYSTEM)


def removal_broken_plugin(mesh: Mesh) -> None:
    """the plugin needs no shell; a damaged plugin is replaced, and one that cannot be replaced is withdrawn"""
    file = f"/opt/cni/bin/{PLUGIN}"
    with ambient_pods(mesh) as own:
        with mounted(own, "/bin/sh", "--bind", "/bin/false"):
            own.start(outside(own.server_node.client(own, "no-shell")))
            own.expect("the node keeps the plugin", lambda: has_plugin(own), True, 0)
        on_node(own, "truncate", "--size=0", file)
        own.start(outside(own.server_node.client(own, "repaired")))
        own.expect("the node keeps the plugin", lambda: has_plugin(own), True, 0)
        with mounted(own, f"{file}.d", "--read-only", "--types=tmpfs", "tmpfs"):
            own.expect("the plugin is withdrawn", lambda: has_plugin(own), False)
            own.start(outside(own.server_node.client(own, "withdrawn")))
        own.expect("the plugin is back", lambda: has_plugin(own), True)


def removal_full_node(mesh: Mesh) -> None:
    """an upgrade on a full node removes no pod: the old proxy serves, and status names the node"""
    with ambient_pods(mesh) as own:
        node = own.server_node
        cores = int(own.cluster.get("node", node.name)["status"]["allocatable"]["cpu"])
        used = re.findall(r"^ +cpu +(\d+)m", own.cluster.kubectl("describe", "node", node.name), re.MULTILINE)[0]
        filler = own.client("filler", resources={"requests": {"cpu": f"{cores * 1000 - int(used) - 10}m"}})
        own.start(outside(node.admissible(filler)))
        with own.undisturbed():
            own.cluster.kubectl("-n", SYSTEM, "rollout", "restart", AGENTS)
            own.expect("status names the node", lambda: f"waits for room on {node.name}" in output(own, "status"), True)
            own.expect_mutual_tls("client")
        own.expect("no pod is preempted", lambda: own.get("events", "--field-selector=reason=Preempted")["items"], [], 0)
        own.kubectl("delete", "pod", "filler")
        own.cluster.wait_rollout(SYSTEM, AGENTS)


def values(mesh: Mesh, *more: str) -> list[str]:
    repository, _, tag = mesh.image.rpartition(":")
    given = [f"cluster.name={mesh.first.name}", f"image.repository={repository}", "istioCRDs.enabled=true"]
    small = ["federation.persistence.enabled=false", "control.replicas=1", "gateway.replicas=1"]
    return [f"--set={value}" for value in [*given, *small, *more]] + [f"--set-string=image.tag={tag}"]


def install(mesh: Mesh, *more: str) -> None:
    mesh.first.helm("upgrade", "--install", "isthmus", CHART, "-n", SYSTEM, "--create-namespace", "--wait", *values(mesh, *more))


@contextlib.contextmanager
def ambient_pods(mesh: Mesh) -> Iterator[AmbientNamespace]:
    """Starts a client with a gate, and a STRICT server that is labelled while it runs, so that the plugin holds it."""
    mesh.first.kubectl("delete", "namespaces", "-l", STORY_LABEL)
    install(mesh, ON)
    own = AmbientNamespace(mesh, "ambient-removal", mesh.first, {})
    own.create()
    own.start(*node_setup.strict_service(), own.server_node.server(own))
    own.cluster.kubectl("label", "namespace", own.name, f"{ISTIO_LABEL}=ambient")
    own.expect_served(own.server_node, [SERVER])
    own.start(own.client_node.client(own))
    own.expect_mutual_tls("client")
    own.expect("the node has the plugin", lambda: has_plugin(own), True)
    yield own
    if own.failures:
        raise Failed("; ".join(own.failures))
    own.delete()


@contextlib.contextmanager
def pods_leave(own: AmbientNamespace) -> Iterator[None]:
    """Checks what must hold after the removal in a `with` block. An open stream must not keep a generation."""
    calls = f"while true; do curl -so /dev/null -m 10 -w '%{{http_code}}\\n' echo:{PORT}; sleep 0.2; done"
    own.shell(f"({calls}) >/tmp/calls 2>&1 &")
    with own.undisturbed(), open_streams(own, "through the mesh", protocols=[Tcp]):
        began = time.monotonic()
        yield
        own.expect("no generation is left", lambda: pod_names(own.cluster, GENERATION_SELECTOR), [], 120)
    statuses = own.shell("cat /tmp/calls").split()
    print(f"   removed after {time.monotonic() - began:.0f} s and {len(statuses)} calls", flush=True)
    own.expect("no call has failed", lambda: [status for status in statuses if status != "200"], [], 0)
    own.expect("the node has no plugin", lambda: has_plugin(own), False, 0)
    own.expect("the node has no rules", lambda: "isthmus" in on_node(own, "nft", "list", "tables"), False, 0)
    later = own.client_node.client(own, "afterwards")
    eventually("new pods are admitted", lambda: own.kubectl("create", "--dry-run=server", "-f", "-", text=json.dumps(later)), 60)
    own.start(later)
    for client in ["client", "afterwards"]:
        own.expect(f"{client} calls in plaintext", lambda: own.caller(client), "")


@contextlib.contextmanager
def mounted(own: AmbientNamespace, path: str, *source: str) -> Iterator[None]:
    """Hides a path of the server's node. The node has its own mounts."""
    on_node(own, "mount", *source, path)
    try:
        yield
    finally:
        on_node(own, "umount", "--lazy", path)


def on_node(own: AmbientNamespace, *command: str) -> str:
    return run([BED / "exec", own.cluster.name, own.server_node.name.rpartition("-")[2], *command])


def fault(own: AmbientNamespace, uid: str, action: str) -> None:
    run([BED / "fault", own.cluster.name, own.client_node.name.rpartition("-")[2], "pod", uid, action])


def has_plugin(own: AmbientNamespace) -> bool:
    return PLUGIN in on_node(own, "grep", "-r", "", "/etc/cni/net.d")


def output(own: AmbientNamespace, command: str) -> str:
    """Returns what a command prints, also if it fails."""
    try:
        return own.mesh.isthmus(own.cluster, command)
    except Failed as failed:
        return str(failed)
