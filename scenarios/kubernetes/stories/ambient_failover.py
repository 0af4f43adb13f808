"""An ambient client fails over between clusters as a client with a sidecar does."""

from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_load import loading_client, requests
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, AmbientNamespace, ambient_namespace, with_sidecar
from scenarios.kubernetes.stories.clusterset_setup import export, fault, host, server, servers, service_of, wait_until_alive
from scenarios.kubernetes.stories.faults import require_fault_command
from scenarios.kubernetes.stories.workload_namespace import manifest

CLIENTS = ["ambient", "sidecar"]


def ambient_failover(mesh: Mesh) -> None:
    """the serving cluster is cut off under load: ambient and sidecar clients move and return, and no request fails"""
    mesh.need_ambient()
    require_fault_command(mesh)
    with (
        ambient_namespace(mesh, "failover", mesh.last, AMBIENT) as remote,
        ambient_namespace(mesh, "failover", mesh.first, AMBIENT) as own,
    ):
        remote.start(service_of("echo"), export("echo"), remote.server_node.admissible(server(remote, "echo")))
        clients = [loading_client(own, own.client_node, "ambient"), with_sidecar(loading_client(own, own.client_node, "sidecar"))]
        own.start(service_of("echo"), export("echo"), own.server_node.admissible(server(own, "echo")), *clients)
        # With only two clusters, the requests must prefer the other cluster, so that they have a place to fail over to.
        tiers = [{"name": "remote", "clusters": [remote.cluster.name]}, {"name": "local", "clusters": [own.cluster.name]}]
        spec = {"services": {"names": ["echo"]}, "tiers": tiers, "failback": {"after": "3s", "ramp": "5s"}}
        own.apply(manifest("isthmus.dev/v1alpha1", "FailoverPolicy", "echo", spec))
        name = host(own, "echo")
        expect_served_by(own, remote, "at first")
        for client in CLIENTS:
            own.expect_mutual_tls(client, name)

        rate = f"-rate={max(mesh.options.rate // 2, 1)}"
        with requests(own, rate, "ambient", name), requests(own, rate, "sidecar", name):
            with fault(mesh, remote.cluster, ["cut"], ["heal"]):
                expect_served_by(own, own, f"while {remote.cluster.name} is cut off")
            wait_until_alive(mesh)
            expect_served_by(own, remote, "again")


def expect_served_by(own: AmbientNamespace, serving: AmbientNamespace, when: str) -> None:
    wanted = {f"echo-v1-echo@{serving.cluster.name}"}
    for client in CLIENTS:
        own.expect(f"{serving.cluster.name} serves {client} {when}", lambda: servers(own, client, host(own, "echo")), wanted)
