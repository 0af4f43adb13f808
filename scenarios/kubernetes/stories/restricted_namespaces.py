"""`isthmus check` finds what would break pods with a sidecar, and its remedies work."""

import json
import subprocess

from scenarios.harness import ROOT, Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.dashboard import expect

FOLDER = ROOT / "scenarios/kubernetes"
EXPECTED = {
    "Pod Security in restricted-security": "error",
    "ResourceQuota restricted-quota/small": "error",
    "LimitRange restricted-range/small": "error",
    "NetworkPolicy restricted-network/closed": "warning",
}


def findings(mesh: Mesh, cluster: Cluster, words: str) -> list[Json]:
    """Returns the findings that contain these words. The command prints them whatever its exit code is."""
    command = [*mesh.isthmus.command(cluster), "check", "-o", "json"]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=180, cwd=ROOT)
    return [one for one in json.loads(ran.stdout) if words in f"{one['what']} {one['why']}"]


def restricted(mesh: Mesh) -> None:
    """check finds Pod Security, a quota, a LimitRange and NetworkPolicies, each in its namespace, and nothing after the remedies"""
    mesh.need_environments()
    cluster = mesh.first

    def reports(expected: dict[str, str]) -> bool:
        expect("the findings", {one["what"]: one["severity"] for one in findings(mesh, cluster, "restricted-")}, expected)
        return True

    cluster.kubectl("apply", "-f", FOLDER / "restricted.yaml")
    # A new namespace admits pods only once it has its service account and the status of its quotas.
    eventually("each restriction is reported", lambda: reports(EXPECTED))
    for finding in findings(mesh, cluster, "NetworkPolicy restricted-"):
        cluster.apply(json.dumps(finding["manifest"]))
    cluster.kubectl("label", "--overwrite", "namespace", "restricted-security", "pod-security.kubernetes.io/enforce=privileged")
    cluster.kubectl("-n", "restricted-quota", "delete", "resourcequota", "small")
    cluster.kubectl("-n", "restricted-range", "delete", "limitrange", "small")
    eventually("nothing is reported after the remedies", lambda: reports({}))
    cluster.kubectl("delete", "--ignore-not-found", "--wait=false", "-f", FOLDER / "restricted.yaml")


def harmless(mesh: Mesh) -> None:
    """check passes with a completed pod and with an exported UDP port"""
    mesh.need_environments()
    cluster = mesh.first
    cluster.apply((FOLDER / "harmless.yaml").read_text().replace("IMAGE", mesh.client))
    cluster.kubectl("-n", "harmless", "wait", "--for=condition=Complete", "job/once", "--timeout=180s")

    def of_port() -> list[Json]:
        # Without the cluster proxy, no pod can call the port. The Service has no pods, which may be a finding too.
        return [one for one in findings(mesh, cluster, "harmless/names") if "UDP" in one["why"]]

    expect("its severity", {one["severity"] for one in eventually("the UDP port is reported", of_port)}, {"warning"})
    if found := findings(mesh, cluster, "once-"):
        raise Failed(f"the completed pod is reported: {found}")
    eventually("check passes", lambda: mesh.isthmus(cluster, "check"))
    cluster.kubectl("delete", "namespace", "harmless")
