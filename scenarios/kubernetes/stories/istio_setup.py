"""What the stories beside a real Istio share: both installations, namespaces of either mesh, and `isthmus migrate`."""

import contextlib
import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from scenarios.harness import Failed, Json, eventually, run
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.traffic import Traffic, istio_directory

ISTIO_SYSTEM = "istio-system"
# The labels with which a namespace chooses its mesh.
ISTIO = {"istio-injection": "enabled"}
ISTHMUS = {"istio-injection": "disabled", "isthmus.dev/inject": "true"}
# The namespaces of these stories have this label, by which the next story removes them.
STORY_LABEL = "stories.example/istio"
# One node with two cores has to hold both meshes.
SMALL = ["control.replicas=1", "gateway.replicas=1", "ingress.replicas=1", "federation.persistence.enabled=false"]
# The applications stop at SIGTERM. Without this pause they fail requests in a rolling restart, also with Istio alone.
PAUSE_BEFORE_STOP = {"preStop": {"sleep": {"seconds": 5}}}
# How long `migrate move` watches each workload. Its default of a minute would be most of a story's time.
WATCH = "--watch=5s"


class Namespace:
    """A namespace of one story."""

    def __init__(self, cluster: Cluster, name: str, labels: dict[str, str]) -> None:
        self.cluster = cluster
        self.name = name
        metadata = {"name": name, "labels": labels | {STORY_LABEL: "true"}}
        cluster.apply(json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
        roots = ["configmap/isthmus-roots"] if labels == ISTHMUS else []
        eventually(f"the meshes know {name}", lambda: self.get("serviceaccount/default", "configmap/istio-ca-root-cert", *roots))

    def kubectl(self, *arguments: object, text: str | None = None) -> str:
        return self.cluster.kubectl("-n", self.name, *arguments, text=text)

    def get(self, *arguments: object) -> Json:
        return self.cluster.get("-n", self.name, *arguments)

    def apply(self, *objects: Json) -> None:
        self.kubectl("apply", "-f", "-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def deploy(self, name: str, spec: Json, metadata: Json = None, replicas: int = 1) -> None:
        """Applies a Deployment with a service account of its name. `metadata` is that of its pods."""
        metadata = metadata or {}
        labels = {"app": name} | metadata.get("labels", {})
        template = {"metadata": metadata | {"labels": labels}, "spec": spec | {"serviceAccountName": name}}
        deployment = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
        account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}
        self.apply(account, manifest("apps/v1", "Deployment", name, deployment))

    def wait_ready(self) -> None:
        self.kubectl("rollout", "status", "deployment", "--timeout=400s")

    def pods(self, app: str | None = None) -> list[Json]:
        """Returns the pods that are not being deleted."""
        found = self.get("pods", *(["-l", f"app={app}"] if app else []))["items"]
        return [pod for pod in found if "deletionTimestamp" not in pod["metadata"]]

    def address(self, app: str) -> str:
        return str(self.pods(app)[0]["status"]["podIP"])

    def shell(self, app: str, script: str) -> str:
        return self.cluster.exec(self.name, f"deploy/{app}", "app", "sh", "-c", script, timeout=400)

    def check_proxies(self, proxy: str) -> None:
        """Fails unless each pod has this sidecar and no other."""
        wrong = {pod["metadata"]["name"]: proxies(pod) for pod in self.pods() if proxies(pod) != [proxy]}
        if wrong:
            raise Failed(f"each pod of {self.name} must have {proxy} alone: {wrong}")

    def counted(self, metric: str, **labels: str) -> float:
        """Returns the sum of a counter over the sidecars of Isthmus."""
        total = 0.0
        for pod in self.pods():
            if proxies(pod) == ["isthmus-proxy"]:
                path = f"/api/v1/namespaces/{self.name}/pods/{pod['metadata']['name']}:15020/proxy/metrics"
                series = re.findall(rf"^{metric}\{{(.*)\}} (\S+)", self.kubectl("get", "--raw", path), re.MULTILINE)
                total += sum(float(value) for has, value in series if all(f'{key}="{labels[key]}"' in has for key in labels))
        return total

    def check_connections(self, protocol: str, *directions: str) -> None:
        """Fails unless the sidecars of Isthmus have counted connections with Istio's pods."""
        for direction in directions:
            if not self.counted("isthmus_istio_connections_total", direction=direction, protocol=protocol):
                raise Failed(f"the sidecars of {self.name} have counted no {direction} connection of Istio's {protocol}")


class Checks:
    """Lets a story go on after a failed check, and fails it at its end."""

    def __init__(self) -> None:
        self.failures: list[str] = []

    @contextlib.contextmanager
    def that(self, what: str) -> Iterator[None]:
        try:
            yield
        except Failed as failed:
            print(f"   FAILED, {what}: {failed}", flush=True)
            self.failures.append(what)
        else:
            print(f"   holds: {what}", flush=True)

    def conclude(self) -> None:
        if self.failures:
            raise Failed(f"these checks failed: {'; '.join(self.failures)}")


def fail_if_any(wrong: list[str]) -> None:
    if wrong:
        raise Failed("".join(f"\n     {line}" for line in wrong))


def manifest(version: str, kind: str, name: str, spec: Json) -> Json:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def service(name: str, ports: dict[str, int]) -> Json:
    """Returns the Service of an app. The name of a port begins with its protocol."""
    listed = [{"name": port, "port": number} for port, number in ports.items()]
    return manifest("v1", "Service", name, {"selector": {"app": name}, "ports": listed})


def peer_authentication(mode: str, app: str | None = None) -> Json:
    selector = {"selector": {"matchLabels": {"app": app}}} if app else {}
    return manifest("security.istio.io/v1", "PeerAuthentication", app or "default", selector | {"mtls": {"mode": mode}})


def authorization(app: str, rules: list[Json], action: str = "ALLOW") -> Json:
    spec = {"selector": {"matchLabels": {"app": app}}, "action": action, "rules": rules}
    return manifest("security.istio.io/v1", "AuthorizationPolicy", f"{app}-{action.lower()}", spec)


def principal(namespace: str, account: str) -> str:
    return f"cluster.local/ns/{namespace}/sa/{account}"


def allow(app: str, *principals: str) -> Json:
    return authorization(app, [{"from": [{"source": {"principals": principals}}]}])


def deploy_demo(namespace: Namespace, replicas: int = 1) -> None:
    """Applies the demo's echo with its Service: HTTP at 9080, and TCP at 9000, where the server speaks first."""
    container = {
        "name": "app",
        "image": "docker.io/istio/examples-bookinfo-details-v1:1.20.3",
        "readinessProbe": {"httpGet": {"path": "/health", "port": 9080}, "periodSeconds": 2, "timeoutSeconds": 5},
        "lifecycle": PAUSE_BEFORE_STOP,
    }
    # The program takes its role from the name of its pod.
    namespace.deploy("echo-v1", {"containers": [container]}, {"labels": {"app": "echo"}}, replicas)
    namespace.apply(service("echo", {"http": 9080, "tcp": 9000}))


def demo_urls(namespace: str) -> list[str]:
    return [f"http://echo.{namespace}:9080/", f"tcp://echo.{namespace}:9000"]


def proxies(pod: Json) -> list[str]:
    containers = pod["spec"].get("initContainers", []) + pod["spec"]["containers"]
    return [one["name"] for one in containers if one["name"] in ("istio-proxy", "isthmus-proxy")]


def has(cluster: Cluster, namespace: str, deployment: str) -> bool:
    return bool(cluster.kubectl("-n", namespace, "get", "deployment", deployment, "--ignore-not-found"))


def remove_namespaces(mesh: Mesh) -> None:
    for cluster in mesh.clusters:
        cluster.kubectl("delete", "namespaces", "-l", STORY_LABEL, "--timeout=300s")


def uninstall_isthmus(mesh: Mesh, cluster: Cluster) -> None:
    if cluster.kubectl("get", "namespace", SYSTEM, "--ignore-not-found"):
        mesh.isthmus(cluster, "uninstall", "--yes", "--force")
        cluster.kubectl("delete", "namespace", SYSTEM, "--ignore-not-found", "--timeout=300s")


@contextlib.contextmanager
def beside_istio(mesh: Mesh, clusters: list[Cluster]) -> Iterator[Traffic]:
    """Removes what an earlier story left, and makes these clusters one mesh of Istio. A failed story keeps its namespaces."""
    remove_namespaces(mesh)
    for cluster in mesh.clusters:
        has_network = has(cluster, ISTIO_SYSTEM, "istio-eastwestgateway")
        crds = cluster.kubectl("get", "crd", "gateways.networking.istio.io", "--ignore-not-found", "-o", "yaml")
        # After `migrate finish`, the CRDs are no longer those of Istio's chart.
        is_intact = has(cluster, ISTIO_SYSTEM, "istiod") and "meta.helm.sh/release-name: istio-base" in crds
        if cluster not in clusters or not is_intact or has_network != (len(clusters) > 1):
            uninstall_isthmus(mesh, cluster)
            run([BED / "istio/uninstall", "--purge", cluster.name])
    run([BED / "istio/install", *(cluster.name for cluster in clusters)], timeout=3600)
    for cluster in clusters:
        # The first pods of a new istiod may come before the API server reaches its webhooks.
        strict = json.dumps(peer_authentication("STRICT"))
        eventually("Istio accepts objects", lambda: cluster.kubectl("-n", ISTIO_SYSTEM, "apply", "-f", "-", text=strict))
    results = istio_directory() / "results"
    shutil.rmtree(results, ignore_errors=True)
    results.mkdir()
    try:
        yield Traffic(results)
    except Failed:
        print_proxy_logs(clusters)
        raise
    remove_namespaces(mesh)


def print_proxy_logs(clusters: list[Cluster]) -> None:
    for cluster in clusters:
        for namespace in cluster.get("namespaces", "-l", STORY_LABEL)["items"]:
            for pod in cluster.get("-n", namespace["metadata"]["name"], "pods")["items"]:
                for proxy in proxies(pod):
                    where = ["-n", pod["metadata"]["namespace"], pod["metadata"]["name"], "-c", proxy]
                    with contextlib.suppress(Failed):
                        print(f"== {cluster.name}: logs {' '.join(where)}\n{cluster.kubectl('logs', *where, '--tail=8')}")


def as_settings(values: Json, path: str = "") -> list[str]:
    """Returns values of the chart as the arguments of `--set`, for which `meshConfig` is one value."""
    if isinstance(values, dict) and path != "meshConfig":
        return [setting for key in values for setting in as_settings(values[key], f"{path}.{key}".lstrip("."))]
    return [f"{path}={values if isinstance(values, str) else json.dumps(values)}"]


def install_isthmus(mesh: Mesh, cluster: Cluster, ambient: bool = False) -> None:
    """Installs or upgrades Isthmus with the values that `migrate check` prints."""
    values = mesh.isthmus.rows(cluster, "migrate", "check")["clusters"][0]["values"]
    if not values.get("istio", {}).get("coexist"):
        raise Failed(f"the values of `migrate check` lack istio.coexist: {values}")
    settings = [*as_settings(values), *SMALL, "ingress.enabled=false", f"istio.ambient={json.dumps(ambient)}"]
    command = ["upgrade"] if has(cluster, SYSTEM, "isthmus-control") else ["install", "--cluster", cluster.name]
    mesh.isthmus(cluster, *command, "--image", mesh.image, *(f"--set={setting}" for setting in settings))


def migrate_command(mesh: Mesh, cluster: Cluster, *arguments: str) -> list[str]:
    return [mesh.isthmus.binary, "--kubeconfig", str(cluster.kubeconfig), "migrate", *arguments]


def migrate(mesh: Mesh, cluster: Cluster, *arguments: str, succeeds: bool = True) -> str:
    """Runs `isthmus migrate`, and shows and returns what it prints. Fails unless it ends as expected."""
    print(f"   $ isthmus migrate {' '.join(arguments)}", flush=True)
    output = ""
    command = ["timeout", "1800", *migrate_command(mesh, cluster, *arguments)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        for line in process.stdout or []:
            print(f"     {time.strftime('%H:%M:%S', time.gmtime())} {line}", end="", flush=True)
            output += line
    if process.returncode != (0 if succeeds else 1):
        raise Failed(f"migrate {' '.join(arguments)} ended with {process.returncode}: {output[-500:]}")
    return output


def certificate(cluster: Cluster, identity: str, directory: Path) -> Path:
    """Writes cert.pem and key.pem, signed by Istio's CA of the cluster, into a new directory."""
    directory.mkdir()
    run([BED / "istio/certificate", cluster.name, f"spiffe://{identity}", directory])
    return directory
