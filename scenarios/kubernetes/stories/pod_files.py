"""The files in a pod's volumes are the same with and without a sidecar, and the sidecar can read its token."""

import json

from scenarios.harness import Failed, Json
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, Mesh

KEY = "private-key"
# As ssh, git and databases want it for private keys.
KEY_MODE = 0o400
TRANSPARENT = {"sidecar.istio.io/interceptionMode": "TPROXY"}
# The kubelet gives tokens another owner and mode for each of these: security contexts, and annotations of the pod.
PODS: dict[str, tuple[Json, dict[str, str]]] = {
    "files-root": ({}, {}),
    "files-user": ({"runAsUser": 1000, "runAsGroup": 1000}, {}),
    "files-group": ({"runAsUser": 1000, "fsGroup": 2000}, {}),
    # The application and all containers of injection run as root.
    "files-all-root": ({"runAsUser": 0}, TRANSPARENT),
}


def manifest(name: str, client: str, has_sidecar: bool) -> Json:
    security, annotations = PODS[name]
    mounts = [{"name": "key", "mountPath": "/key"}, {"name": "data", "mountPath": "/data"}]
    command = ["sh", "-c", "touch /data/new; sleep 1000000"]
    app = {"name": "app", "image": client, "imagePullPolicy": "IfNotPresent", "command": command, "volumeMounts": mounts}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name if has_sidecar else f"{name}-alone",
            "namespace": SHOP,
            "labels": {"app": "files", "sidecar.istio.io/inject": str(has_sidecar).lower()},
            "annotations": annotations,
        },
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "securityContext": security,
            "containers": [app],
            "volumes": [{"name": "key", "secret": {"secretName": KEY, "defaultMode": KEY_MODE}}, {"name": "data", "emptyDir": {}}],
        },
    }


def files(cluster: Cluster, pod: str) -> list[str]:
    """Returns mode, user and group of the files that the application sees."""
    command = "stat -L -c '%a %u %g %n' /key/id /data /data/new"
    return cluster.exec(SHOP, pod, "app", "sh", "-c", command).splitlines()


def pod_files(mesh: Mesh) -> None:
    """a private key of mode 0400 keeps its mode next to a sidecar, which reads its token whatever users the containers have"""
    mesh.need_workloads()
    cluster = mesh.first
    cluster.kubectl("-n", SHOP, "create", "secret", "generic", KEY, "--from-literal=id=secret")
    pods = [manifest(name, mesh.client, has_sidecar) for name in PODS for has_sidecar in (True, False)]
    cluster.apply(json.dumps({"apiVersion": "v1", "kind": "List", "items": pods}))
    # A sidecar that cannot read its token gets no certificate, and is never ready.
    cluster.kubectl("-n", SHOP, "wait", "--for=condition=Ready", "pod", "-l", "app=files", "--timeout=300s")
    for name in PODS:
        with_sidecar, alone = files(cluster, name), files(cluster, f"{name}-alone")
        if with_sidecar != alone:
            raise Failed(f"the files of {name} are {with_sidecar}, and without the sidecar {alone}")
        containers = cluster.get("-n", SHOP, "pod", name)["spec"].get("initContainers", [])
        if "isthmus-proxy" not in [one["name"] for one in containers]:
            raise Failed(f"{name} has no sidecar")
    if files(cluster, "files-root")[0] != "400 0 0 /key/id":
        raise Failed(f"the key is not private: {files(cluster, 'files-root')}")
    cluster.kubectl("-n", SHOP, "delete", "pod", "-l", "app=files", "--wait=false")
    cluster.kubectl("-n", SHOP, "delete", "secret", KEY)
