"""The active cluster of a service loses its federation member, and with its pods all files of control."""

from guide import contexts
from kube import Json, run
from mesh import SYSTEM, Mesh

from stories.ambient_setup import AmbientNamespace, ambient_namespace
from stories.clusterset_setup import export, service_of
from stories.workload_namespace import PORT, manifest

SIDECARS = {"istio-injection": "enabled"}
MEMBER = "statefulset/isthmus-federation"


def active_cluster_alone(mesh: Mesh) -> None:
    """without the federation, a cluster stays active when the pods of control and of its server are replaced"""
    mesh.need_ambient()
    with (
        ambient_namespace(mesh, "alone", mesh.first, SIDECARS) as old,
        ambient_namespace(mesh, "alone", mesh.last, SIDECARS) as own,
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
        expect_answer(own, "the new cluster serves")
        cluster.kubectl("-n", SYSTEM, "scale", MEMBER, "--replicas=0")
        try:
            cluster.kubectl("-n", SYSTEM, "delete", "pods", "-l", "app.kubernetes.io/component=federation")
            own.kubectl("delete", "pod", "echo-v1-first")
            # A replica that stops in order would hand its state to the next replica.
            cluster.kubectl("-n", SYSTEM, "delete", "pods", "-l", "app.kubernetes.io/component=control", "--now")
            cluster.wait_rollout(SYSTEM, "deployment/isthmus-control")
            own.start(own.server_node.admissible(own.echo("second")))
            expect_answer(own, "it serves without the federation")
        finally:
            cluster.kubectl("-n", SYSTEM, "scale", MEMBER, "--replicas=1")
            cluster.wait_rollout(SYSTEM, MEMBER)


def expect_answer(own: AmbientNamespace, what: str) -> None:
    own.expect(what, lambda: own.shell(f"curl -s -m 10 -o /dev/null -w '%{{http_code}}' echo:{PORT}/"), "200")
