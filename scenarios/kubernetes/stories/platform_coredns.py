"""The block for clusterset.local in a CoreDNS of another version."""

from scenarios.harness import eventually, run
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.ambient_setup import set_values
from scenarios.kubernetes.stories.clusterset_setup import corefile, export, host, without_sidecar
from scenarios.kubernetes.stories.clusterset_zone import RELOAD_SECONDS
from scenarios.kubernetes.stories.restricted_namespaces import findings
from scenarios.kubernetes.stories.workload_namespace import Namespace, service

DEPLOYMENT = "deployment/coredns"
OLD_IMAGE = "localhost/coredns:1.8.4"
# With this tag, the old CoreDNS gets options that it refuses.
MISLABELLED_IMAGE = "localhost/coredns:1.15.0-mislabelled"
WITHDRAWN = "control took its block"


def coredns_block(mesh: Mesh) -> None:
    """a new pod of this CoreDNS starts with the mesh's block, and a pod outside the mesh resolves a global name"""
    cluster = mesh.first
    if "coredns-1.8.4" in cluster.variants:
        withdrawal_and_retry(mesh, cluster)
    else:
        set_values(mesh, cluster, {"dns.coredns.enabled": "true"})
    eventually("the Corefile has the zone", lambda: "clusterset.local" in corefile(cluster))
    # A running CoreDNS keeps its old configuration if it refuses the new one, so only a new pod shows the damage.
    cluster.kubectl("-n", "kube-system", "rollout", "restart", DEPLOYMENT)
    cluster.wait_rollout("kube-system", DEPLOYMENT, RELOAD_SECONDS)

    own = Namespace(mesh, "workloads-coredns", cluster)
    own.create()
    own.start(service("echo"), export("echo"), without_sidecar(own.client()))
    address = eventually("the import has an address", lambda: own.get("serviceimport/echo")["spec"]["ips"][0])
    query = f"nslookup -type={'AAAA' if ':' in address else 'A'} {host(own, 'echo')}."
    eventually(f"the global name has the address {address}", lambda: address in own.shell(query), RELOAD_SECONDS)
    eventually("check agrees", lambda: {one["severity"] for one in findings(mesh, cluster, "Cluster DNS")} == {"ok"}, pause=5)
    own.delete()


def withdrawal_and_retry(mesh: Mesh, cluster: Cluster) -> None:
    """Control takes back a block with which CoreDNS does not start, says so, and tries again with the next image."""
    folder = cluster.kubeconfig.parent
    tag = ["ctr", "-n", "k8s.io", "images", "tag", "--force", OLD_IMAGE, MISLABELLED_IMAGE]
    for node in folder.glob("n[0-9]*"):
        run([BED / "exec", folder.name, node.name, *tag])
    set_image(cluster, MISLABELLED_IMAGE)
    set_values(mesh, cluster, {"dns.coredns.enabled": "true"})
    eventually("control has written its block", lambda: "# BEGIN isthmus" in corefile(cluster))
    cluster.kubectl("-n", "kube-system", "rollout", "restart", DEPLOYMENT)
    eventually("the block is taken back", lambda: WITHDRAWN in corefile(cluster))
    cluster.wait_rollout("kube-system", DEPLOYMENT)
    eventually("the status has the problem", lambda: reports_withdrawal(cluster), pause=2)
    eventually("check warns once", lambda: len(findings(mesh, cluster, WITHDRAWN)) == 1, pause=5)

    set_image(cluster, OLD_IMAGE)
    eventually("the problem ends by itself", lambda: not reports_withdrawal(cluster), pause=2)


def set_image(cluster: Cluster, image: str) -> None:
    cluster.kubectl("-n", "kube-system", "set", "image", DEPLOYMENT, f"coredns={image}")
    cluster.wait_rollout("kube-system", DEPLOYMENT)
    # Control writes the block for the oldest version, even that of a terminating pod.
    eventually("the earlier pod is gone", lambda: len(cluster.pods("kube-system", "k8s-app=kube-dns")) == 1)


def reports_withdrawal(cluster: Cluster) -> bool:
    pod = cluster.pods(SYSTEM, "app.kubernetes.io/component=control")[0]["metadata"]["name"]
    problems = cluster.admin(SYSTEM, pod, "/api/v1/mesh")["summary"].get("problems", [])
    return any(WITHDRAWN in problem["text"] for problem in problems)
