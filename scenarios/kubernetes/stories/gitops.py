"""What was applied stays as it was applied."""

import json

from scenarios.harness import Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import BOOKINFO, SYSTEM, Mesh


def no_drift(mesh: Mesh) -> None:
    """the mesh writes into nothing that was applied: applying all of it again, as GitOps controllers do, changes nothing"""
    for cluster in mesh.clusters[:2]:
        text = cluster.helm("get", "manifest", "isthmus", "-n", SYSTEM)
        eventually(f"the chart in {cluster.name} has no drift", lambda: has_no_diff(cluster, text), seconds=30)
    for file in ["serviceexport.yaml", "failoverpolicy.yaml"]:
        text = (BOOKINFO / file).read_text()
        mesh.first.apply(text)
        eventually(f"the objects of {file} have conditions", lambda: all(conditions(mesh.first, text)))
        eventually(f"{file} has no drift", lambda: has_no_diff(mesh.first, text), seconds=30)


def conditions(cluster: Cluster, text: str) -> list[Json]:
    """Returns the conditions of each object."""
    found = json.loads(cluster.kubectl("get", "-o", "json", "-f", "-", text=text))
    return [one.get("status", {}).get("conditions") for one in found.get("items", [found])]


def has_no_diff(cluster: Cluster, text: str) -> bool:
    """Fails with the difference, if there is one. A status that is written at this moment is one."""
    cluster.kubectl("diff", "--server-side", "--force-conflicts", "--field-manager=gitops", "-f", "-", text=text)
    return True
