"""Uninstalling the mesh takes its pods out of ambient mode first, and leaves nodes on which pods start."""

import json
import tempfile
import time

from scenarios.harness import Json
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_setup import (
    AMBIENT,
    GENERATION_SELECTOR,
    SECONDS,
    AmbientNamespace,
    ambient_namespace,
    pod_names,
    set_values,
)
from scenarios.kubernetes.stories.ambient_streams import Tcp, open_streams
from scenarios.kubernetes.stories.clusterset_setup import wait_until_alive
from scenarios.kubernetes.stories.cni_plugin import PLUGIN, RESTORE_SECONDS, chain
from scenarios.kubernetes.stories.node_setup import SERVER
from scenarios.kubernetes.stories.upgrade import CHART
from scenarios.kubernetes.stories.workload_namespace import PORT, service


def ambient_uninstall(mesh: Mesh) -> None:
    """uninstalled with Helm and with our command: ambient pods go on in plaintext, new pods start, and no generation stays"""
    mesh.need_ambient()
    # One cluster always keeps its address, so that the other cluster finds it again.
    for cluster in [mesh.first, mesh.last]:
        with ambient_namespace(mesh, "uninstall", cluster, AMBIENT) as own:
            start_pods(own)
            helm_values = earlier_helm_values(cluster)
            with own.check("the mesh is uninstalled"):
                with own.undisturbed():
                    uninstall(own, is_helm=helm_values is not None)
                pods_work_without_mesh(own)
            # A pod with a gate could not start again.
            own.kubectl("delete", "pods", "--all", f"--timeout={SECONDS}s")
            install_again(mesh, cluster, helm_values)


def start_pods(own: AmbientNamespace) -> None:
    # Only the fault command can read a node's CNI configuration.
    if own.mesh.fault:
        set_values(own.mesh, own.cluster, {"cni.enabled": "true"})
        own.expect("the nodes have the plugin", lambda: nodes_with_plugin(own), [node.name for node in own.nodes], RESTORE_SECONDS)
    ports = [{"name": "http", "port": PORT}, {"name": "tcp", "port": node_setup.TCP_PORT}]
    own.start(service("echo", ports=ports), own.server_node.server(own), own.client_node.client(own))
    own.expect_mutual_tls("client")


def nodes_with_plugin(own: AmbientNamespace) -> list[str]:
    return [node.name for node in own.nodes if PLUGIN in [plugin["type"] for plugin in chain(node)["plugins"]]]


def earlier_helm_values(cluster: Cluster) -> Json:
    """Returns the values without those of these stories, or None if Helm has not installed the mesh."""
    if not node_setup.is_installed_by_helm(cluster):
        return None
    values = json.loads(cluster.helm("get", "values", "isthmus", "-n", SYSTEM, "-o", "json"))
    return {key: value for key, value in values.items() if key not in ("ambient", "cni")}


def uninstall(own: AmbientNamespace, is_helm: bool) -> None:
    """An open stream would keep a generation for a day, unless the uninstallation ends that generation."""
    with open_streams(own, "through the mesh", protocols=[Tcp]):
        started = time.monotonic()
        if is_helm:
            own.cluster.helm("uninstall", "isthmus", "-n", SYSTEM, "--wait", f"--timeout={3 * SECONDS}s")
        else:
            output = own.mesh.isthmus(own.cluster, "uninstall", "--yes", "--keep-state", "--keep-crds")
            own.expect(f"the pods with a gate are reported in {output!r}", lambda: own.name in output, True, 0)
        print(f"   {own.cluster.name} is uninstalled after {time.monotonic() - started:.0f} s", flush=True)
        own.expect("no generation is left", lambda: pod_names(own.cluster, GENERATION_SELECTOR), [])


def pods_work_without_mesh(own: AmbientNamespace) -> None:
    """A rule that was left would redirect a query or a connection to a port without a listener."""
    own.start(own.server_node.client(own, "afterwards"))
    for client in ["client", "afterwards"]:
        for name in ["echo", own.address(SERVER)]:
            own.expect(f"{client} calls {name} in plaintext", lambda: own.caller(client, name), "")
    if own.mesh.fault:
        own.expect("no node has the plugin", lambda: nodes_with_plugin(own), [])


def install_again(mesh: Mesh, cluster: Cluster, helm_values: Json) -> None:
    """The keys and the federation member's volume were kept, so this is the same cluster of the mesh, without ambient mode."""
    if helm_values is None:
        mesh.isthmus(cluster, "install", "--cluster", cluster.name, "--image", mesh.image, *mesh.storage_arguments())
    else:
        with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
            json.dump(helm_values, file)
            file.flush()
            cluster.helm("install", "isthmus", CHART, "-n", SYSTEM, "-f", file.name)
    for workload in cluster.kubectl("-n", SYSTEM, "get", "deploy,statefulset", "-o", "name").split():
        cluster.wait_rollout(SYSTEM, workload)
    wait_until_alive(mesh)
