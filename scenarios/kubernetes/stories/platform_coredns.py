"""The block for clusterset.local in a CoreDNS of another version."""

from kube import eventually
from mesh import Mesh

from stories.ambient_setup import set_values
from stories.clusterset_setup import corefile, export, host, without_sidecar
from stories.clusterset_zone import RELOAD_SECONDS
from stories.restricted_namespaces import findings
from stories.workload_namespace import Namespace, service


def coredns_block(mesh: Mesh) -> None:
    """a new pod of this CoreDNS starts with the mesh's block, and a pod outside the mesh resolves a global name"""
    cluster = mesh.first
    set_values(mesh, cluster, {"dns.coredns.enabled": "true"})
    eventually("the Corefile has the zone", lambda: "clusterset.local" in corefile(cluster))
    # A running CoreDNS keeps its old configuration if it refuses the new one, so only a new pod shows the damage.
    cluster.kubectl("-n", "kube-system", "rollout", "restart", "deployment/coredns")
    cluster.wait_rollout("kube-system", "deployment/coredns", RELOAD_SECONDS)

    own = Namespace(mesh, "workloads-coredns", cluster)
    own.create()
    own.start(service("echo"), export("echo"), without_sidecar(own.client()))
    address = eventually("the import has an address", lambda: own.get("serviceimport/echo")["spec"]["ips"][0])
    query = f"nslookup -type={'AAAA' if ':' in address else 'A'} {host(own, 'echo')}."
    eventually(f"the global name has the address {address}", lambda: address in own.shell(query), RELOAD_SECONDS)
    eventually("check agrees", lambda: {one["severity"] for one in findings(mesh, cluster, "Cluster DNS")} == {"ok"}, pause=5)
    own.delete()
