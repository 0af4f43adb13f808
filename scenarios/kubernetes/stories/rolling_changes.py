"""Pods and components come and go under load. No request fails."""

import json

from scenarios.harness import Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SERVICES, SHOP, SYSTEM, Mesh
from scenarios.kubernetes.stories.least_privilege import collect_metrics


def failover(mesh: Mesh) -> None:
    """the local pods of a service are deleted under load: other clusters serve its plain name, no request fails, it returns"""
    cluster, load = mesh.third, mesh.load(mesh.third, "ratings")
    cluster.scale(SHOP, 0, "deployment", "ratings-v1")
    eventually("another cluster serves ratings", lambda: mesh.served_by(cluster, "ratings")[1] != cluster.name)
    load.finish()
    cluster.scale(SHOP, 2, "deployment", "ratings-v1")
    cluster.wait_rollout(SHOP, "deployment/ratings-v1")
    eventually("ratings are served locally again", lambda: mesh.served_by(cluster, "ratings")[1] == cluster.name)


def rolling(mesh: Mesh) -> None:
    """pods are rolled, scaled down and evicted under load: no request fails"""
    mesh.need_restarts()
    cluster = mesh.first
    load = mesh.load(cluster, "details")
    cluster.kubectl("-n", SHOP, "rollout", "restart", "deployment/details-v1")
    cluster.wait_rollout(SHOP, "deployment/details-v1")
    cluster.scale(SHOP, 3, "deployment", "details-v1")
    cluster.wait_rollout(SHOP, "deployment/details-v1")
    cluster.scale(SHOP, 2, "deployment", "details-v1")
    pod = cluster.pods(SHOP, "app=details")[0]["metadata"]["name"]
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod, "namespace": SHOP}}
    path = f"/api/v1/namespaces/{SHOP}/pods/{pod}/eviction"
    cluster.kubectl("create", "--raw", path, "-f", "-", text=json.dumps(eviction))

    def details_pods() -> list[str]:
        return [one["metadata"]["name"] for one in cluster.pods(SHOP, "app=details")]

    eventually("the evicted pod is deleted", lambda: pod not in details_pods())
    cluster.wait_rollout(SHOP, "deployment/details-v1")
    load.finish()


def components(mesh: Mesh) -> None:
    """each component is killed under load, one after the other: no request fails, and it starts again"""
    mesh.need_restarts()
    cluster = mesh.first
    collect_metrics(mesh)
    load = mesh.load(cluster, "details")
    for component in ["control", "federation", "gateway"]:
        kill_component(mesh, cluster, component)
    load.finish()

    def all_alive() -> bool:
        return all(row["standing"] == "alive" for row in mesh.isthmus.rows(cluster, "clusters"))

    eventually("all clusters see each other again", all_alive)


def kill_component(mesh: Mesh, cluster: Cluster, component: str) -> None:
    selector = f"app.kubernetes.io/component={component}"
    before = {pod["metadata"]["uid"] for pod in cluster.pods(SYSTEM, selector)}
    cluster.kubectl("-n", SYSTEM, "delete", "pods", "-l", selector, "--wait=false", "--grace-period=1")
    for service in SERVICES:
        eventually(f"{service} are served", lambda: mesh.served_by(cluster, service))

    def restarted() -> bool:
        ready = [pod for pod in cluster.pods(SYSTEM, selector) if pod["metadata"]["uid"] not in before and is_ready(pod)]
        return len(ready) == len(before)

    eventually(f"the {component} runs again", restarted)


def replicas(mesh: Mesh) -> None:
    """the active replica of control is killed: the other one becomes active, a drain stays in force, and no request fails"""
    cluster = mesh.first

    def lease_holder() -> str:
        lease = cluster.get("lease", "-n", SYSTEM, "isthmus-control")
        return str(lease["spec"].get("holderIdentity", "")).rpartition("_")[0]

    def drains() -> list[str]:
        rows = mesh.isthmus.rows(cluster, "failover", "operations")["verbs"]
        return [row["what"] for row in rows if row["what"].startswith("drain")]

    def health_elsewhere() -> str:
        return str({row["name"]: row["standing"] for row in mesh.isthmus.rows(mesh.second, "clusters")}[cluster.name])

    # The requests that the active replica has made show which permissions control needs.
    collect_metrics(mesh)
    load = mesh.load(cluster, "details")
    active = lease_holder()
    # If control is too busy to answer in time it drains all the same, and may be asked again.
    drain = ["cluster", "drain", mesh.third.name, "--over", "1s", "--reason", "a story"]
    eventually("the drain is accepted", lambda: mesh.isthmus(cluster, *drain))
    cluster.kubectl("-n", SYSTEM, "delete", "pod", active, "--grace-period=0", "--force", "--wait=false")
    eventually("another replica is active", lambda: lease_holder() not in ("", active))
    eventually("the drain is in force", lambda: len(drains()) == 1)
    eventually("other clusters see this one alive", lambda: health_elsewhere() == "alive")

    def drain_ended() -> bool:
        if drains():
            mesh.isthmus(cluster, "cluster", "undrain", mesh.third.name)
        return not drains()

    eventually("the drain has ended", drain_ended)
    load.finish()


def is_ready(pod: Json) -> bool:
    conditions = pod["status"].get("conditions", [])
    return any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)
