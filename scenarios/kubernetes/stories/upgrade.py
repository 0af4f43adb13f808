"""A newer release replaces an older one."""

import json
import re
import shutil
import tempfile
from pathlib import Path

from scenarios.harness import ROOT, Failed, Json, Skipped, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import BOOKINFO, SHOP, SYSTEM, Mesh

CHART = ROOT / "deploy/helm/isthmus"
POLICIES = "failoverpolicies.isthmus.dev"


def upgrade(mesh: Mesh) -> None:
    """isthmus upgrade and helm upgrade, in the calling and in the serving cluster: no request fails; old sidecars are reported"""
    if not mesh.options.newer:
        raise Skipped("needs --newer")
    server, client = mesh.third, mesh.first
    serve_only_from(mesh, server)
    load = mesh.load(client, "details")
    make_crd_older(server, is_installed_by_helm=False)
    make_crd_older(client, is_installed_by_helm=True)
    mesh.isthmus(server, "upgrade", "--image", mesh.options.newer)
    helm_upgrade(mesh, client)
    load.finish()
    for cluster in [server, client]:
        check_upgraded(mesh, cluster)
    serve_everywhere(mesh)
    restart_old_sidecars(mesh, client)


def serve_only_from(mesh: Mesh, server: Cluster) -> None:
    """Leaves `details` in one cluster."""
    for cluster in mesh.clusters:
        if cluster is not server:
            cluster.scale(SHOP, 0, "deployment", "details-v1")
    eventually(f"{server.name} serves details", lambda: mesh.served_by(mesh.first, "details")[1] == server.name)


def serve_everywhere(mesh: Mesh) -> None:
    for cluster in mesh.clusters:
        cluster.scale(SHOP, 2, "deployment", "details-v1")
        cluster.wait_rollout(SHOP, "deployment/details-v1")


def make_crd_older(cluster: Cluster, is_installed_by_helm: bool) -> None:
    """Installs the CRD of policies as an older release might have had it, and a policy that must outlive the upgrade."""
    cluster.kubectl("apply", "-f", BOOKINFO / "failoverpolicy.yaml")
    if not is_installed_by_helm:
        patch = [{"op": "remove", "path": "/spec/versions/0/additionalPrinterColumns"}]
        cluster.kubectl("patch", "crd", POLICIES, "--type=json", "-p", json.dumps(patch))
        return
    with tempfile.TemporaryDirectory() as folder:
        chart = Path(shutil.copytree(CHART, f"{folder}/isthmus"))
        crd = chart / "files/crds/isthmus.dev_failoverpolicies.yaml"
        columns = re.compile(r"^( +)additionalPrinterColumns:\n(?:\1 +.*\n)+", re.M)
        older, found = columns.subn("", crd.read_text())
        if not found:
            raise Failed(f"{crd} has no printer columns that could be missing")
        crd.write_text(older)
        cluster.helm("upgrade", "isthmus", chart, "-n", SYSTEM, "--reset-then-reuse-values")


def helm_upgrade(mesh: Mesh, cluster: Cluster) -> None:
    repository, _, tag = mesh.options.newer.rpartition(":")
    values = ["--set", f"image.repository={repository}", "--set", f"image.tag={tag}"]
    wait = ["--wait", "--timeout=180s"]
    cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", *values, *wait)


def check_upgraded(mesh: Mesh, cluster: Cluster) -> None:
    """All components run the newer image, the CRD is complete again, its objects exist, and old sidecars are reported."""
    # An earlier gateway ends only once the other clusters reach its successor.
    eventually(f"{cluster.name} runs only the newer image", lambda: component_images(cluster) == {mesh.options.newer})
    if not cluster.get("crd", POLICIES)["spec"]["versions"][0].get("additionalPrinterColumns"):
        raise Failed(f"{cluster.name} has the older CRD of policies")
    if not cluster.get("-n", SHOP, "failoverpolicies")["items"]:
        raise Failed(f"{cluster.name} lost its policies")
    old = old_sidecar_findings(mesh, cluster)
    if len(old) != 1 or mesh.image not in str(sidecar_images(cluster)) or "rollout restart" not in old[0]["remedy"]:
        raise Failed(f"old sidecars of {cluster.name} are reported as {old}")


def component_images(cluster: Cluster) -> set[str]:
    pods = cluster.pods(SYSTEM, "app.kubernetes.io/part-of=isthmus")
    return {container["image"] for pod in pods for container in pod["spec"]["containers"]}


def sidecar_images(cluster: Cluster) -> set[str]:
    pods = cluster.get("-n", SHOP, "pods")["items"]
    return {one["image"] for pod in pods for one in pod["spec"]["initContainers"] if one["name"] == "isthmus-proxy"}


def old_sidecar_findings(mesh: Mesh, cluster: Cluster) -> list[Json]:
    """Returns what check reports of sidecars of another release."""
    findings = json.loads(mesh.isthmus(cluster, "check", "-o", "json"))
    return [one for one in findings if one["what"] == f"Sidecars in {SHOP}" and mesh.options.newer in one["why"]]


def restart_old_sidecars(mesh: Mesh, cluster: Cluster) -> None:
    """Does what the remedy says; check finds nothing afterwards."""
    restart_deployments(cluster)

    def all_new() -> bool:
        return not old_sidecar_findings(mesh, cluster) and sidecar_images(cluster) == {mesh.options.newer}

    eventually("no old sidecar is left", all_new)


def restart_deployments(cluster: Cluster) -> None:
    cluster.kubectl("-n", SHOP, "rollout", "restart", "deployment")
    for one in cluster.get("-n", SHOP, "deployments")["items"]:
        cluster.wait_rollout(SHOP, f"deployment/{one['metadata']['name']}")
