"""With CRI-O, and on nodes of the variant no-pause, a pod has no process between two of its containers."""

from scenarios.harness import eventually
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_faults import restarting
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, RETIRING_SELECTOR, SECONDS, ambient_namespace, pod_names
from scenarios.kubernetes.stories.faults import require_fault_command
from scenarios.kubernetes.stories.node_setup import AGENTS, GATE
from scenarios.kubernetes.stories.workload_namespace import PORT

LATE = "late"


def ambient_vacancy(mesh: Mesh) -> None:
    """a pod that waits for its image stays served through a restart and an upgrade of the agent, and its first call succeeds"""
    mesh.need_ambient()
    require_fault_command(mesh)
    with ambient_namespace(mesh, "vacancy", mesh.first, AMBIENT) as own:
        node = own.server_node
        call = ["curl", "-fsS", "-m", "10", f"http://echo:{PORT}/"]
        late = node.admissible(own.client(LATE, image="localhost/missing:1", imagePullPolicy="Never", command=call))
        late["spec"]["restartPolicy"] = "Never"
        own.apply(late)
        own.start(*node_setup.strict_service(), node.server(own))
        eventually("the gate has ended", lambda: "terminated" in node_setup.container_statuses(own, LATE)[GATE]["state"], SECONDS)

        with restarting(node, "agent"):
            node.fault("pod", node.agent()["metadata"]["uid"], "kill", "agent")
        own.expect_served(node, [LATE])
        own.cluster.kubectl("-n", SYSTEM, "rollout", "restart", AGENTS)
        own.cluster.wait_rollout(SYSTEM, AGENTS)
        own.expect("the earlier generations have ended", lambda: pod_names(own.cluster, RETIRING_SELECTOR), [])
        own.expect_served(node, [LATE])

        own.kubectl("set", "image", f"pod/{LATE}", f"app={mesh.client}")
        own.expect("the pod's only call succeeds", lambda: own.get("pod", LATE)["status"]["phase"], "Succeeded")
        node_setup.expect_mutual_tls(own, own.kubectl("logs", LATE, "-c", "app"))
        own.expect("the proxy lets go of the sandbox that has ended", lambda: LATE in node.proxy_phases(own), False)
