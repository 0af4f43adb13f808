"""Nodes and networks fail under load, in the cluster that serves. No request fails."""

import contextlib
from collections.abc import Iterator

from scenarios.harness import Failed, Skipped, eventually, run
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, SYSTEM, Mesh

# How often a state that must not change is read.
READS = 10


class RemoteService:
    """`details` is called from the first cluster and served by another one, in which something fails."""

    def __init__(self, mesh: Mesh) -> None:
        self.mesh, self.owners = mesh, mesh.owners()
        mesh.first.scale(SHOP, 0, "deployment", "details-v1")
        eventually("no cluster returns along a ramp", self.is_settled)
        self.serving = eventually("another cluster serves details", self.remote_server)
        self.cluster: Cluster = next(cluster for cluster in mesh.clusters if cluster.name == self.serving)
        self.load = mesh.load(mesh.first, "details")

    def is_settled(self) -> bool:
        """Returns true once nothing that an earlier story did moves traffic."""
        local = self.mesh.first.name
        rows = self.mesh.isthmus.rows(self.mesh.first, "failover", "status", f"details.{SHOP}")["rows"]
        [row] = [row for row in rows if row["importer"] == local]
        return all(place["share"] == 1 for place in row["places"] if place["cluster"] != local)

    def server(self) -> str:
        return self.mesh.served_by(self.mesh.first, "details", owners=self.owners)[1]

    def remote_server(self) -> str:
        server = self.server()
        return "" if server == self.mesh.first.name else server

    def health(self) -> str:
        rows = self.mesh.isthmus.rows(self.mesh.first, "clusters")
        return str({row["name"]: row["standing"] for row in rows}[self.serving])

    def transport(self) -> str:
        rows = self.mesh.isthmus.rows(self.mesh.first, "clusters")
        return str({row["name"]: row["transport"] for row in rows}[self.serving])

    def fault(self, *arguments: str) -> None:
        run([self.mesh.fault, self.serving, *arguments])

    def stays(self, health: str, condition: str) -> None:
        """Fails if another cluster serves, or the health changes."""
        for _ in range(READS):
            server, current = self.server(), self.health()
            if (server, current) != (self.serving, health):
                raise Failed(f"{self.serving} {condition} is {current}, and {server} serves")

    def fails_over(self, health: str) -> None:
        def moved() -> bool:
            return self.health() == health and self.server() not in (self.serving, self.mesh.first.name)

        eventually(f"the cluster is {health}, and another one serves", moved)

    def recovers(self) -> None:
        """Waits for all of the traffic, not only for the first part along the ramp."""

        def serves_all() -> bool:
            return self.health() == "alive" and all(self.server() == self.serving for _ in range(READS))

        eventually("the cluster is alive again, and serves", serves_all)


@contextlib.contextmanager
def remote_service(mesh: Mesh) -> Iterator[RemoteService]:
    """At the end the cluster must recover, and no request may have failed."""
    remote = RemoteService(mesh)
    yield remote
    remote.recovers()
    remote.load.finish()
    mesh.first.scale(SHOP, 2, "deployment", "details-v1")
    mesh.first.wait_rollout(SHOP, "deployment/details-v1")


def require_fault_command(mesh: Mesh) -> None:
    if not mesh.fault:
        raise Skipped("needs --fault")


def nodes(mesh: Mesh) -> None:
    """kubelet, container runtime and API server stop: traffic stays; then the whole cluster is cut off: traffic moves"""
    require_fault_command(mesh)
    with remote_service(mesh) as remote:
        for program, action in [("kubelet", "kill"), ("containerd", "kill"), ("kube-apiserver", "stop")]:
            remote.fault("n1", program, action)
        remote.stays("alive", "without its API server")
        remote.fault("n1", "kube-apiserver", "start")
        remote.fault("cut")
        remote.fails_over("dead")
        remote.fault("heal")


def links(mesh: Mesh) -> None:
    """a link loses packets: traffic stays; then it blocks UDP: TCP carries the link, and traffic stays"""
    require_fault_command(mesh)
    with remote_service(mesh) as remote:
        remote.fault("loss", "2")
        remote.stays("alive", "behind a link that loses 2 % of its packets")
        remote.fault("loss", "0")
        remote.fault("udp", "off")
        eventually("TCP carries the link", lambda: remote.transport() == "tcp")
        remote.stays("alive", "without UDP")
        remote.fault("udp", "on")
        eventually("QUIC carries the link again", lambda: remote.transport() == "quic")


def control_unreachable(mesh: Mesh) -> None:
    """control and federation member of a cluster stop, its workloads run: other clusters see it blind, and traffic stays"""
    require_fault_command(mesh)
    with remote_service(mesh) as remote:
        workloads = {"deployment/isthmus-control": 2, "statefulset/isthmus-federation": 1}
        for workload in workloads:
            remote.cluster.scale(SYSTEM, 0, workload)
        eventually("the cluster is blind", lambda: remote.health() == "blind")
        remote.stays("blind", "without control and member")
        for workload, replicas in workloads.items():
            remote.cluster.scale(SYSTEM, replicas, workload)
