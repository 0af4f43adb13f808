"""The active cluster of a service loses its federation member, and with its pods all files of control."""

from scenarios.harness import Json, run
from scenarios.kubernetes.guide import contexts
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.ambient_setup import AmbientNamespace, ambient_namespace, unused_name
from scenarios.kubernetes.stories.clusterset_setup import export, service_of
from scenarios.kubernetes.stories.workload_namespace import PORT, manifest

SIDECARS = {"istio-injection": "enabled"}
MEMBER = "statefulset/isthmus-federation"


def active_cluster_alone(mesh: Mesh) -> None:
    """with new pods of control and of its server, the active cluster keeps its record, and opens once the federation is back"""
    mesh.need_ambient()
    namespace = unused_name("alone")
    with (
        ambient_namespace(mesh, namespace, mesh.first, SIDECARS) as old,
        ambient_namespace(mesh, namespace, mesh.last, SIDECARS) as own,
    ):
        cluster = own.cluster
        spec: Json = {"services": {"names": ["echo"]}, "singleActive": {"initialCluster": old.cluster.name}}
        policy = manifest("isthmus.dev/v1alpha1", "FailoverPolicy", "echo", spec)
        for side in [old, own]:
            side.start(policy, service_of("echo"), export("echo"), side.server_node.admissible(side.echo("first")))
        own.start(own.client_node.client(own))
        command = [mesh.isthmus.binary, "switchover", f"echo.{own.name}", "--to", cluster.name]
        with contexts(mesh) as environment:
            run([*command, "--context", old.cluster.name, "--context", cluster.name], environment=environment)
        own.expect("the new cluster serves", lambda: status(own), "200")
        cluster.kubectl("-n", SYSTEM, "scale", MEMBER, "--replicas=0")
        try:
            cluster.kubectl("-n", SYSTEM, "delete", "pods", "-l", "app.kubernetes.io/component=federation")
            own.kubectl("delete", "pod", "echo-v1-first")
            # A replica that stops in order would hand its state to the next replica.
            cluster.kubectl("-n", SYSTEM, "delete", "pods", "-l", "app.kubernetes.io/component=control", "--now")
            cluster.wait_rollout(SYSTEM, "deployment/isthmus-control")
            own.start(own.server_node.admissible(own.echo("second")))
            expect_waiting(own)
        finally:
            cluster.kubectl("-n", SYSTEM, "scale", MEMBER, "--replicas=1")
            cluster.wait_rollout(SYSTEM, MEMBER)
        own.expect("it opens without a command", lambda: status(own), "200")


def expect_waiting(own: AmbientNamespace) -> None:
    """A cluster cannot tell a restart from a restore, so its record alone does not open the service."""

    def state() -> Json:
        row = own.mesh.isthmus.rows(own.cluster, "switchover", f"echo.{own.name}")
        has_remedy = any(f"--to {own.cluster.name} --force" in problem for problem in row["problems"])
        return {"active": row["record"]["active"], "serving": row["serving"], "has_remedy": has_remedy}

    own.expect("it waits for the other clusters", state, {"active": own.cluster.name, "serving": False, "has_remedy": True})
    own.expect("its server is closed", lambda: status(own) != "200", True, 0)


def status(own: AmbientNamespace) -> str:
    return own.shell(f"curl -s -m 10 -o /dev/null -w '%{{http_code}}' echo:{PORT}/; true")
