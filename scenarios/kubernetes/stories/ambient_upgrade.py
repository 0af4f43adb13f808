"""An upgrade of the node proxy cuts no connection, and a release that does not get ready stops at the first node."""

import time

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_load import steady_clients, steady_load
from scenarios.kubernetes.stories.ambient_setup import (
    AMBIENT,
    GENERATION_SELECTOR,
    RETIRING_SELECTOR,
    SECONDS,
    AmbientNamespace,
    ambient_namespace,
    pod_names,
)
from scenarios.kubernetes.stories.ambient_streams import Tcp, open_streams
from scenarios.kubernetes.stories.dashboard import expect
from scenarios.kubernetes.stories.node_setup import AGENT_SELECTOR, AGENTS, SERVER
from scenarios.kubernetes.stories.upgrade import CHART

# The story's server has this component, so that one selector names both the server and the generations of its node.
COMPONENT = "ambient-story"


def ambient_upgrade(mesh: Mesh) -> None:
    """two upgrades of the node proxy and a broken release under load: no request fails, no stream is cut, Helm and drain return"""
    mesh.need_ambient()
    with ambient_namespace(mesh, "upgrade", mesh.first, AMBIENT) as own:
        server = own.server_node.server(own)
        server["metadata"]["labels"]["app.kubernetes.io/component"] = COMPONENT
        own.start(*node_setup.strict_service(), server, *steady_clients(own))
        own.expect_mutual_tls("client")
        grace = own.cluster.get("-n", SYSTEM, AGENTS)["spec"]["template"]["spec"]["terminationGracePeriodSeconds"]
        with open_streams(own, "that a drain ends", protocols=[Tcp]):
            first = serving_generations(own)
            with own.undisturbed(), steady_load(own):
                upgrade_twice(own, grace)
                # The stream for the drain holds the first generation, and nothing holds the second one.
                own.expect("only the first generation is left to retire", lambda: pod_names(own.cluster, RETIRING_SELECTOR), first)
            with own.check("kubectl drain"):
                drain(own)
        own.expect("all earlier generations have ended", lambda: pod_names(own.cluster, RETIRING_SELECTOR), [])


def serving_generations(own: AmbientNamespace) -> list[str]:
    return sorted(node.pod_name() for node in own.nodes)


def helm_upgrade(own: AmbientNamespace, *options: str) -> None:
    wait = ["--wait", f"--timeout={2 * SECONDS}s"]
    own.cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", *wait, *options)


def upgrade_twice(own: AmbientNamespace, grace: int) -> None:
    """The grace period is a value that replaces only the pods of isthmus-node. The second upgrade restores it."""
    with open_streams(own, "of the first generation") as first:
        upgrade(own, grace - 1)
        first.expect_open("after one upgrade")
        with open_streams(own, "of the second generation") as second:
            upgrade(own, grace)
            for streams in [first, second]:
                streams.expect_open("after two upgrades")
            with own.check("isthmus node status lists every generation"):
                text = own.mesh.isthmus(own.cluster, "node", "status")
                expect(f"missing in {text}", [name for name in pod_names(own.cluster, GENERATION_SELECTOR) if name not in text], [])
            with open_streams(own, "of the third generation") as third:
                with own.check("a broken release"):
                    broken_release_stops(own)
                for streams in [first, second, third]:
                    streams.expect_open("after a broken release")


def upgrade(own: AmbientNamespace, grace: int) -> None:
    replaced = serving_generations(own)
    started = time.monotonic()
    with own.check("helm upgrade --wait returns"):
        helm_upgrade(own, f"--set=ambient.drainSeconds={grace}")
        print(f"   helm upgrade --wait returns after {time.monotonic() - started:.0f} s", flush=True)
    own.expect("the replaced generations retire", lambda: set(replaced) - set(pod_names(own.cluster, RETIRING_SELECTOR)), set())
    own.expect_served(own.client_node, ["client", "dialler"])
    own.expect_served(own.server_node, [SERVER])


def broken_release_stops(own: AmbientNamespace) -> None:
    """The proxy's container gets an image without the mesh's program. The chart's image would also replace control."""
    working = set(pod_names(own.cluster, AGENT_SELECTOR))

    def broken_pods() -> dict[str, int]:
        """Returns how often the proxy of each new pod has been restarted."""
        pods = [pod for pod in own.cluster.pods(SYSTEM, AGENT_SELECTOR) if pod["metadata"]["name"] not in working]
        statuses = {pod["metadata"]["name"]: pod["status"].get("containerStatuses", []) for pod in pods}
        return {name: sum(one["restartCount"] for one in found if one["name"] == "proxy") for name, found in statuses.items()}

    before = pod_names(own.cluster, GENERATION_SELECTOR)
    own.cluster.kubectl("-n", SYSTEM, "set", "image", AGENTS, f"proxy={own.mesh.client}")
    try:
        eventually("the new proxy has failed twice", lambda: any(restarts >= 2 for restarts in broken_pods().values()), SECONDS)
        nodes = own.cluster.get("-n", SYSTEM, AGENTS)["status"]["desiredNumberScheduled"]
        # The DaemonSet replaces a tenth of its pods at a time, rounded up.
        expect("the nodes with the broken release", len(broken_pods()), (nodes + 9) // 10)
        ready = {pod["metadata"]["name"] for pod in own.cluster.pods(SYSTEM, AGENT_SELECTOR) if node_setup.is_ready(pod)}
        expect("the generations that serve", ready, working)
        own.expect_mutual_tls("client")
    finally:
        # Helm 4 applies on the server, where kubectl now owns the field.
        is_helm_3 = own.cluster.helm("version", "--short").startswith("v3")
        helm_upgrade(own, *([] if is_helm_3 else ["--force-conflicts"]))
    own.expect("the broken generation ends after the rollback", lambda: pod_names(own.cluster, GENERATION_SELECTOR), before)


def drain(own: AmbientNamespace) -> None:
    """Evicts only the server and the generations, because the node also runs the mesh's other components."""
    node = own.server_node.name
    command = ["drain", node, "--ignore-daemonsets", "--delete-emptydir-data", f"--timeout={SECONDS}s"]
    if not any(pod["spec"]["nodeName"] == node for pod in own.cluster.pods(SYSTEM, RETIRING_SELECTOR)):
        raise Failed(f"{node} has no retiring generation")
    # Without --force, kubectl refuses a pod that has no controller. The server needs that option, and a generation must not.
    own.cluster.kubectl(*command, f"--pod-selector={GENERATION_SELECTOR}", "--dry-run=client")
    try:
        own.cluster.kubectl(*command, f"--pod-selector=app.kubernetes.io/component in (node,node-retiring,{COMPONENT})", "--force")
    finally:
        own.cluster.kubectl("uncordon", node)
