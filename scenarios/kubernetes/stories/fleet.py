"""Helm and one Secret make a mesh. The command `isthmus` only looks at it."""

import json
import secrets

from scenarios.harness import Failed, Json, Skipped, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh

MEMBER = "isthmus-federation-0"
# The address that the test bed gives to the first load balancer of its first cluster.
FIRST_ADDRESS = "10.200.1.200:15443"


def fleet(mesh: Mesh) -> None:
    """values and a Secret join clusters that are installed before the first one, and again after a lost volume"""
    if not mesh.options.only:
        raise Skipped("needs --only fleet, on a test bed without a mesh")
    secret = secrets.token_hex(32)
    joiners = mesh.clusters[1:]
    for cluster in joiners:
        install(mesh, cluster, {"joinAddresses": [FIRST_ADDRESS]})
    reports(mesh, mesh.last, "does not exist yet")
    for cluster in joiners:
        create_secret(cluster, secret)
    reports(mesh, mesh.last, f"no mesh answers at {FIRST_ADDRESS}")

    admit = {"clusters": ["*-west"], "maxClusters": len(joiners)}
    install(mesh, mesh.first, {"bootstrap": True, "admit": admit})
    create_secret(mesh.first, secret)
    wait_until_whole(mesh)

    earlier = raft_id(mesh, mesh.last)
    mesh.last.kubectl("-n", SYSTEM, "delete", "pod", MEMBER)
    eventually("the member joins again", lambda: raft_id(mesh, mesh.last) > earlier)
    wait_until_whole(mesh)
    tokens = mesh.isthmus.rows(mesh.first, "token", "list")
    if [token["admitted"] for token in tokens] != [len(joiners)]:
        raise Failed(f"the secret has not admitted each cluster once: {tokens}")


def fleet_first_lost(mesh: Mesh) -> None:
    """the cluster whose values start the mesh starts no second one after it has lost all its files"""
    if not mesh.options.only:
        raise Skipped("needs --only fleet_first_lost, after the story fleet")
    mesh.first.kubectl("-n", SYSTEM, "delete", "pods", "--all")
    reports(mesh, mesh.first, "has lost its state")
    if member_status(mesh.first)["joined"]:
        raise Failed(f"{mesh.first.name} has started a second mesh")


def install(mesh: Mesh, cluster: Cluster, federation: Json) -> None:
    """Installs the chart without persistence, so that the member loses its volume with its pod."""
    repository, _, tag = mesh.image.rpartition(":")
    values = {
        "cluster": {"name": cluster.name},
        "image": {"repository": repository, "tag": tag},
        "control": {"replicas": 1},
        "gateway": {"replicas": 1},
        "federation": {"joinSecret": "isthmus-join", "persistence": {"enabled": False}, **federation},
    }
    settings = [f"--set-json={key}={json.dumps(value)}" for key, value in values.items()]
    cluster.helm("install", "isthmus", "deploy/helm/isthmus", "-n", SYSTEM, "--create-namespace", "--wait", *settings)


def create_secret(cluster: Cluster, secret: str) -> None:
    cluster.kubectl("-n", SYSTEM, "create", "secret", "generic", "isthmus-join", f"--from-literal=token={secret}")
    # A change of the pod makes the kubelet update its volumes now, instead of within a minute.
    cluster.kubectl("-n", SYSTEM, "annotate", "pod", MEMBER, "example.com/secret=created")


def reports(mesh: Mesh, cluster: Cluster, text: str) -> None:
    def says(command: str) -> bool:
        try:
            output = mesh.isthmus(cluster, command)
        except Failed as failed:
            output = str(failed)
        if text not in " ".join(output.split()):
            raise Failed(output)
        return True

    for command in ["status", "check"]:
        eventually(f"{command} in {cluster.name} says {text!r}", lambda: says(command), pause=2)


def member_status(cluster: Cluster) -> Json:
    return cluster.admin(SYSTEM, MEMBER, "/status")


def raft_id(mesh: Mesh, cluster: Cluster) -> int:
    return next(int(row["raft_id"]) for row in member_status(mesh.first)["members"] if row["cluster"] == cluster.name)


def wait_until_whole(mesh: Mesh) -> None:
    def all_vote(cluster: Cluster) -> bool:
        status = member_status(cluster)
        return len(status["voters"]) == len(mesh.clusters) and not status["changing"] and not status["waiting_for"]

    for cluster in mesh.clusters:
        eventually(f"{cluster.name} is in step with all voters", lambda: all_vote(cluster), pause=1)
        eventually(f"check finds no error in {cluster.name}", lambda: mesh.isthmus(cluster, "check"), pause=2)
