"""What the stories of workloads share: a STRICT namespace with sidecars, and manifests of its pods and Services."""

import contextlib
import json
from collections.abc import Iterator

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import Mesh

# The port of the echo application.
PORT = 9080
WITHOUT_SIDECAR = {"sidecar.istio.io/inject": "false"}


class Namespace:
    """A namespace of one cluster that one story has for itself."""

    def __init__(self, mesh: Mesh, name: str, cluster: Cluster) -> None:
        self.mesh = mesh
        self.cluster = cluster
        self.name = name

    def create(self) -> None:
        """Creates the namespace with sidecars, in place of one that a failed run has left."""
        self.delete()
        # It has its label from the start, so that control cannot know the namespace without it.
        metadata = {"name": self.name, "labels": {"istio-injection": "enabled"}}
        self.cluster.apply(json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
        eventually("control knows the namespace", lambda: self.get("serviceaccount/default", "configmap/isthmus-roots"))

    def delete(self) -> None:
        self.cluster.kubectl("delete", "namespace", self.name, "--ignore-not-found", "--timeout=300s")

    def kubectl(self, *arguments: object, text: str | None = None) -> str:
        return self.cluster.kubectl("-n", self.name, *arguments, text=text)

    def get(self, *arguments: object) -> Json:
        return self.cluster.get("-n", self.name, *arguments)

    def apply(self, *objects: Json) -> None:
        self.kubectl("apply", "-f", "-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def start(self, *objects: Json) -> None:
        """Applies objects, and waits until the pods among them are ready."""
        self.apply(*objects)
        pods = [f"pod/{one['metadata']['name']}" for one in objects if one["kind"] == "Pod"]
        self.kubectl("wait", "--for=condition=Ready", *pods, "--timeout=300s")

    def warnings(self, pod: Json) -> str:
        """Returns the warnings that the pod would get."""
        return self.cluster.warnings("-n", self.name, "create", "--dry-run=server", "-f", "-", text=json.dumps(pod))

    def shell(self, script: str, pod: str = "client") -> str:
        return self.cluster.exec(self.name, pod, "app", "sh", "-c", script, timeout=120)

    def dump(self) -> None:
        """Prints the Events and the logs of all containers after a failure."""
        events = ["get", "events", "--sort-by=.lastTimestamp"]
        # The selector matches every pod.
        logs = ["logs", "-l", "!absent", "--all-containers", "--prefix", "--ignore-errors", "--tail=15"]
        for what in [events, logs]:
            try:
                print(f"== {self.name} in {self.cluster.name}: {' '.join(what)}\n{self.kubectl(*what)[-8000:]}")
            except Failed as failed:
                print(f"== {self.name} in {self.cluster.name}: {failed}")

    def client(self, name: str = "client", **container: Json) -> Json:
        """Returns a pod that has curl."""
        return pod(name, {"image": self.mesh.client, "command": ["sleep", "1000000"], **container})

    def echo(self, name: str, **container: Json) -> Json:
        """Returns the pod echo-v1-NAME, with the label app=echo. The application takes its role from that name."""
        probe = {"httpGet": {"path": "/status/200", "port": PORT}, "periodSeconds": 2, "timeoutSeconds": 5}
        server = pod(f"echo-v1-{name}", {"image": self.mesh.image, "args": ["app", "--pod"], "readinessProbe": probe, **container})
        server["metadata"]["labels"]["app"] = "echo"
        return server


def manifest(version: str, kind: str, name: str, spec: Json) -> Json:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": {}, "annotations": {}}, "spec": spec}


def pod(name: str, container: Json) -> Json:
    containers = [{"name": "app", "imagePullPolicy": "IfNotPresent", **container}]
    return manifest("v1", "Pod", name, {"terminationGracePeriodSeconds": 1, "containers": containers})


def service(name: str, **spec: Json) -> Json:
    """Returns a Service of the echo pods."""
    return manifest("v1", "Service", name, {"selector": {"app": "echo"}, "ports": [{"name": "http", "port": PORT}], **spec})


@contextlib.contextmanager
def namespace(mesh: Mesh, name: str) -> Iterator[Namespace]:
    """Creates the namespace workloads-NAME for the time of a `with` block. After a failure it stays until the next run."""
    mesh.need_workloads()
    own = Namespace(mesh, f"workloads-{name}", mesh.first)
    own.create()
    own.apply(manifest("security.istio.io/v1", "PeerAuthentication", "default", {"mtls": {"mode": "STRICT"}}))
    try:
        yield own
    except Exception:
        own.dump()
        raise
    own.delete()
