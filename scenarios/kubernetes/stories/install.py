"""From nothing to clusters that serve each other, and back to nothing."""

import json
from pathlib import Path

from scenarios.harness import ROOT, Failed, Json, eventually
from scenarios.kubernetes import load
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import BOOKINFO, SERVICES, SHOP, SYSTEM, Mesh
from scenarios.kubernetes.stories import clusterset_setup


def volume(cluster: Cluster, folder: Path) -> str:
    """Returns a volume for the federation member, for clusters without a storage class."""
    node_terms = [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "In", "values": ["linux"]}]}]
    return json.dumps(
        {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": f"isthmus-{cluster.name}"},
            "spec": {
                "capacity": {"storage": "1Gi"},
                "accessModes": ["ReadWriteOnce"],
                "storageClassName": "",
                "persistentVolumeReclaimPolicy": "Retain",
                "claimRef": {"namespace": SYSTEM, "name": "state-isthmus-federation-0"},
                "local": {"path": str(folder / cluster.name)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": node_terms}},
            },
        }
    )


def install(mesh: Mesh) -> None:
    """helm install in all clusters but the last: every component becomes ready"""
    repository, _, tag = mesh.image.rpartition(":")
    if mesh.options.volumes:
        for cluster in mesh.clusters:
            cluster.apply(volume(cluster, mesh.options.volumes))
    for cluster in mesh.clusters[:-1]:
        values = [f"cluster.name={cluster.name}", f"image.repository={repository}", f"image.tag={tag}", "istioCRDs.enabled=true"]
        arguments = [word for value in values for word in ("--set", value)] + mesh.storage_arguments()
        cluster.helm("install", "isthmus", "deploy/helm/isthmus", "-n", SYSTEM, "--create-namespace", *arguments)
    for cluster in mesh.clusters[:-1]:
        for workload in ["deploy/isthmus-control", "statefulset/isthmus-federation", "deploy/isthmus-gateway"]:
            cluster.wait_rollout(SYSTEM, workload)


def join(mesh: Mesh) -> None:
    """join tokens; the last cluster is installed by joining: all clusters see each other alive, and check finds nothing"""

    def token(joiner: Cluster) -> str:
        return eventually("a token", lambda: mesh.isthmus(mesh.first, "token", "create", "--cluster", joiner.name))

    def all_alive(cluster: Cluster) -> bool:
        rows = mesh.isthmus.rows(cluster, "clusters")
        return len(rows) == len(mesh.clusters) and all(row["standing"] == "alive" for row in rows)

    for cluster in mesh.clusters[1:-1]:
        mesh.isthmus(cluster, "join", "-", text=token(cluster))
    # Stories put Istio's objects into the first two clusters. A third shows that the mesh works without their CRDs.
    crds = ["--set=istioCRDs.enabled=true"] if mesh.last is mesh.second else []
    mesh.isthmus(mesh.last, "join", "-", "--image", mesh.image, *crds, *mesh.storage_arguments(), text=token(mesh.last))
    for cluster in mesh.clusters:
        eventually(f"{cluster.name} sees all clusters alive", lambda: all_alive(cluster))
        eventually(f"check finds nothing in {cluster.name}", lambda: mesh.isthmus(cluster, "check"))
    eventually("the test pods of check call each other", lambda: mesh.isthmus(mesh.first, "check", "--live"))


def bookinfo(mesh: Mesh) -> None:
    """Istio's sample, unmodified, in each cluster: each pod has its sidecar and is ready"""
    client = (ROOT / "scenarios/kubernetes/client.yaml").read_text().replace("IMAGE", mesh.client)
    for cluster in mesh.clusters:
        cluster.kubectl("apply", "-f", BOOKINFO / "bookinfo.yaml")
        cluster.kubectl("apply", "-f", BOOKINFO / "serviceexport.yaml")
        cluster.apply(client)
    load.deploy(mesh.first, mesh.options.load)
    load.deploy(mesh.last, mesh.options.load)
    for cluster in mesh.clusters:
        cluster.kubectl("-n", SHOP, "wait", "--for=condition=Available", "deployment", "--all", "--timeout=300s")
        for pod in cluster.get("-n", SHOP, "pods")["items"]:
            check_sidecar(pod)
        eventually(f"the page of {cluster.name}, with details and reviews", lambda: whole_page(mesh, cluster))


def check_sidecar(pod: Json) -> None:
    sidecars = [one for one in pod["spec"]["initContainers"] if one["name"] == "isthmus-proxy"]
    if len(sidecars) != 1 or sidecars[0].get("restartPolicy") != "Always":
        raise Failed(f"{pod['metadata']['name']} has no sidecar")


def whole_page(mesh: Mesh, cluster: Cluster) -> bool:
    """Other pods learn a moment later that a pod is ready; until then the page lacks a part."""
    status, page = mesh.request(cluster, "http://productpage:9080/productpage")
    if status != 200 or "Reviews served by" not in page or "ISBN" not in page:
        raise Failed(f"{status}: {page[-500:]}")
    return True


def exports(mesh: Mesh) -> None:
    """an exported service has a name in every cluster, and each cluster serves its own clients"""
    names = {cluster.name for cluster in mesh.clusters}

    def served_locally(cluster: Cluster, service: str, host: str) -> bool:
        return all(mesh.served_by(cluster, service, host)[1] == cluster.name for _ in range(3))

    def knows_all_endpoints(cluster: Cluster) -> bool:
        return {row["cluster"] for row in mesh.isthmus.rows(cluster, "endpoints", f"reviews.{SHOP}")} == names

    def has_imports(cluster: Cluster) -> bool:
        found = cluster.get("-n", SHOP, "serviceimports")["items"]
        imports = {one["metadata"]["name"]: {source["cluster"] for source in one["status"]["clusters"]} for one in found}
        for spec in (one["spec"] for one in found):
            if spec["type"] != "ClusterSetIP" or not spec["ipFamilies"] or len(spec["ips"]) != len(spec["ipFamilies"]):
                raise Failed(f"an import lacks an address for each IP family: {spec}")
        return imports == dict.fromkeys(SERVICES, names)

    def has_slices(cluster: Cluster) -> bool:
        selector = "multicluster.kubernetes.io/service-name=reviews"
        found = cluster.get("-n", SHOP, "endpointslices", "-l", selector)["items"]
        return {one["metadata"]["labels"]["multicluster.kubernetes.io/source-cluster"] for one in found} == names

    for cluster in mesh.clusters:
        for service in SERVICES:
            host = f"{service}.{SHOP}.svc.clusterset.local"
            # Another cluster may have served it while the local pods started; traffic returns along the ramp.
            eventually(
                f"{host} of {cluster.name} is served there",
                lambda: served_locally(cluster, service, host),
            )
        eventually(f"{cluster.name} knows the reviews of all clusters", lambda: knows_all_endpoints(cluster))
        eventually(f"{cluster.name} has ServiceImports of all clusters", lambda: has_imports(cluster))
        eventually(f"{cluster.name} has EndpointSlices of the reviews of all clusters", lambda: has_slices(cluster))


def trace(mesh: Mesh) -> None:
    """a trace names every hop of a call to another cluster"""
    mesh.second.scale(SHOP, 0, "deployment", "-l", "app=details")

    def served_remotely() -> bool:
        hops = mesh.isthmus.rows(mesh.second, "trace", f"curl@{mesh.second.name}", f"details.{SHOP}:9080/details/0")
        # The last endpoint is the one that answered. A local pod that is stopping may have answered an earlier attempt, or this
        # one where a busy machine has no tunnel yet.
        endpoint = [hop for hop in hops if hop["hop"] == "endpoint"][-1]
        is_answered = hops[-1]["hop"] == "answer" and hops[-1]["ok"]
        if not is_answered or f"{mesh.second.name}." in endpoint["identity"]:
            raise Failed(f"no other cluster answers: {hops}")
        if "gateway" not in [hop["hop"] for hop in hops]:
            raise Failed(f"no gateway is named: {hops}")
        return True

    eventually("a trace through the gateways", served_remotely)
    mesh.second.scale(SHOP, 2, "deployment", "-l", "app=details")


def delete_bookinfo(mesh: Mesh) -> None:
    for cluster in mesh.clusters:
        cluster.kubectl("delete", "namespace", SHOP, "--wait=false", "--ignore-not-found")
    for cluster in mesh.clusters:
        cluster.kubectl("wait", "--for=delete", f"namespace/{SHOP}", "--timeout=300s")


def make_room(mesh: Mesh) -> None:
    """Bookinfo is deleted, because a node with two cores cannot grant the CPU requests of the ambient stories beside it"""
    mesh.need_ambient()
    delete_bookinfo(mesh)


def uninstall(mesh: Mesh) -> None:
    """uninstalled with Helm or with our command: only data is left, and CoreDNS has its own Corefile again"""
    if mesh.options.clusterset:
        clusterset_setup.turn_on(mesh)
    with_zone = [cluster for cluster in mesh.clusters if clusterset_setup.saved_corefile(cluster)]
    delete_bookinfo(mesh)
    mesh.isthmus(mesh.last, "uninstall", "--yes")
    left = mesh.last.kubectl("get", "namespaces,crds,configmaps,clusterroles", "-A", "-o", "name")
    if "isthmus" in left:
        raise Failed(f"left in {mesh.last.name}: {left}")

    def roots_elsewhere(cluster: Cluster) -> list[Json]:
        found = [one["metadata"] for one in cluster.get("configmaps", "-A")["items"]]
        return [one for one in found if one["name"] == "isthmus-roots" and one["namespace"] != SYSTEM]

    for cluster in mesh.clusters[:-1]:
        cluster.helm("uninstall", "isthmus", "-n", SYSTEM, "--wait")
        eventually("the roots are deleted in all namespaces", lambda: not roots_elsewhere(cluster))
        cluster.kubectl("delete", "namespace", SYSTEM, "--wait=true")
        for kind in ["clusterroles", "clusterrolebindings", "mutatingwebhookconfigurations", "validatingwebhookconfigurations"]:
            found = [one["metadata"]["name"] for one in cluster.get(kind)["items"] if "isthmus" in one["metadata"]["name"]]
            if found:
                raise Failed(f"{cluster.name} still has {kind}: {found}")
    for cluster in with_zone:
        clusterset_setup.check_corefile_restored(cluster)
