"""The roots in every namespace cost no requests while nothing changes."""

import time

from scenarios.harness import Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, SYSTEM, Mesh
from scenarios.kubernetes.rbac import requests
from scenarios.kubernetes.stories.dashboard import expect

# Control compares the ConfigMaps once a minute.
SECONDS = 65


def writes(cluster: Cluster) -> int:
    """Returns how often the replicas of control have written a ConfigMap."""
    pods = [pod["metadata"] for pod in cluster.pods(SYSTEM, "app.kubernetes.io/component=control")]
    names = [pod["name"] for pod in pods if "deletionTimestamp" not in pod]
    texts = [cluster.kubectl("get", "--raw", f"/api/v1/namespaces/{SYSTEM}/pods/{name}:15020/proxy/metrics") for name in names]
    return sum(one.times for text in texts for one in requests(text) if (one.verb, one.resource) == ("patch", "configmaps"))


def roots_at_rest(mesh: Mesh) -> None:
    """control writes no roots while nothing changes, and restores a deleted ConfigMap at once"""
    mesh.need_environments()
    cluster = mesh.first

    def roots() -> Json:
        return cluster.get("-n", SHOP, "configmap", "isthmus-roots")["data"]

    before = writes(cluster)
    time.sleep(SECONDS)
    expect("the writes of ConfigMaps", writes(cluster), before)
    expected = roots()
    cluster.kubectl("-n", SHOP, "delete", "configmap", "isthmus-roots", "--wait=false")
    eventually("the ConfigMap is back", lambda: roots() == expected, seconds=20)
