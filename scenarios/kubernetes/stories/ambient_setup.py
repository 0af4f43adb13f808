"""What the stories of ambient mode share: its values, the nodes, and a namespace that collects the checks which have failed."""

import contextlib
import json
import re
import secrets
import traceback
from collections.abc import Callable, Iterator

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.clusterset_setup import wait_for
from scenarios.kubernetes.stories.node_setup import AGENTS, DEFAULTS, Node, plaintext_outcome
from scenarios.kubernetes.stories.workload_namespace import PORT, Namespace

ISTIO_LABEL = "istio.io/dataplane-mode"
OWN_LABEL = "isthmus.dev/dataplane-mode"
AMBIENT = {ISTIO_LABEL: "ambient"}
# The namespaces of these stories have this label, so that each story can delete what a failed one has left.
STORY_LABEL = "stories.example/ambient"
RETIRING_SELECTOR = "app.kubernetes.io/component=node-retiring"
GENERATION_SELECTOR = "app.kubernetes.io/component in (node,node-retiring)"
AGENT_METRICS_PORT = 15020
PROXY_ADMIN_PORT = 15030
PROXY_METRICS_PORT = 15031
# The time for a change to take effect on a busy machine.
SECONDS = 60
# After a failed check, later ones often fail for the same reason. They wait less, so that the story still ends soon.
SECONDS_AFTER_FAILURE = 15


def metric(cluster: Cluster, namespace: str, pod: str, port: int, name: str, *labels: str) -> float:
    """Returns the sum of a pod's series of a metric that have all these labels, such as `reporter="source"`."""
    text = cluster.kubectl("get", "--raw", f"/api/v1/namespaces/{namespace}/pods/{pod}:{port}/proxy/metrics")
    series = re.findall(rf"^{name}(\{{.*\}})? (\S+)$", text, re.MULTILINE)
    return sum(float(value) for found, value in series if all(label in found for label in labels))


def pod_names(cluster: Cluster, selector: str) -> list[str]:
    """Returns the names of pods of the mesh itself."""
    return sorted(pod["metadata"]["name"] for pod in cluster.pods(SYSTEM, selector))


class AmbientNode(Node):
    """A node with its agent and its proxy."""

    def __init__(self, mesh: Mesh, cluster: Cluster, node: Json) -> None:
        super().__init__(mesh, cluster)
        self.name = node["metadata"]["name"]
        self.hostname = node["metadata"]["labels"]["kubernetes.io/hostname"]

    def pod_name(self) -> str:
        """Returns the name of the node's current pod of isthmus-node."""
        return str(self.agent()["metadata"]["name"])

    def proxy_metric(self, name: str, *labels: str) -> float:
        return metric(self.cluster, SYSTEM, self.pod_name(), PROXY_METRICS_PORT, name, *labels)

    def agent_rows(self, own: Namespace) -> dict[str, Json]:
        """Returns what the agent says about each pod of a namespace."""
        return {row["name"]: row for row in self.cluster.admin(SYSTEM, self.pod_name(), "/pods") if row["namespace"] == own.name}

    def proxy_phases(self, own: Namespace) -> dict[str, str]:
        """Returns the phase of each pod of a namespace that the proxy has."""
        rows = self.cluster.admin(SYSTEM, self.pod_name(), "/pods", PROXY_ADMIN_PORT)
        return {row["name"]: row["phase"] for row in rows if row["namespace"] == own.name}


class AmbientNamespace(Namespace):
    """The namespace of one story. With several nodes, its clients and its servers run on different ones."""

    def __init__(self, mesh: Mesh, name: str, cluster: Cluster, labels: dict[str, str]) -> None:
        super().__init__(mesh, name, cluster)
        self.labels = labels
        self.failures: list[str] = []
        nodes = [node for node in cluster.get("nodes")["items"] if not node["spec"].get("taints")]
        if not nodes:
            raise Failed(f"every node of {cluster.name} has a taint")
        self.client_node = AmbientNode(mesh, cluster, nodes[0])
        self.server_node = AmbientNode(mesh, cluster, nodes[-1])
        self.nodes = [self.client_node, self.server_node][: len(nodes)]

    def create(self) -> None:
        metadata = {"name": self.name, "labels": self.labels | {STORY_LABEL: "true"}}
        self.cluster.apply(json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
        eventually("control knows the namespace", lambda: self.get("serviceaccount/default", "configmap/isthmus-roots"))

    def start(self, *objects: Json) -> None:
        """Waits less long than other stories, because a pod that the node does not serve stays at its gate for good."""
        self.apply(*objects)
        pods = [f"pod/{one['metadata']['name']}" for one in objects if one["kind"] == "Pod"]
        self.kubectl("wait", "--for=condition=Ready", *pods, f"--timeout={2 * SECONDS}s")

    @contextlib.contextmanager
    def check(self, what: str) -> Iterator[None]:
        """Records a failure in a `with` block, and lets the story go on."""
        try:
            yield
        except Exception as error:
            self.record(what, error)

    def record(self, what: str, error: Exception) -> None:
        reason = str(error) if isinstance(error, Failed) else "".join(traceback.format_exception(error))
        print(f"   failed: {what}: {reason}", flush=True)
        self.failures.append(f"{what}: {reason}")
        # Later steps replace pods, and with them the logs that explain this failure.
        if len(self.failures) == 1:
            dump_generations(self.cluster)

    def patience(self) -> float:
        return SECONDS_AFTER_FAILURE if self.failures else SECONDS

    def expect(self, what: str, read: Callable[[], object], wanted: object, seconds: float | None = None) -> None:
        """Checks that `read` returns a value sooner or later."""
        with self.check(what):
            wait_for("the value", read, wanted, self.patience() if seconds is None else seconds)

    def expect_served(self, node: AmbientNode, names: list[str]) -> None:
        """Checks that the proxy of a node serves these pods, and that the agent has all their rules in place."""

        def states() -> dict[str, object]:
            rows = node.agent_rows(self)
            phases = node.proxy_phases(self)
            return {name: [rows[name]["mode"], rows[name]["state"], phases.get(name)] for name in names}

        self.expect(f"{node.name} serves {names}", states, {name: ["ambient", "captured", "serving"] for name in names})

    def expect_mutual_tls(self, client: str, host: str = "echo", account: str = "default") -> None:
        """Checks that a server answers, and that its proxy has told it the identity of the client."""
        self.expect(f"{client} calls {host} over mutual TLS", lambda: self.caller(client, host), f"{self.name}/sa/{account}")

    def expect_plaintext_closed(self, server: str) -> None:
        """Checks that a STRICT server closes a connection of the pod `plain`."""

        def outcome() -> str:
            return plaintext_outcome(self, self.address(server), seconds=5)

        self.expect(f"{server} closes a plaintext connection", outcome, "closed")

    def call(self, client: str, host: str, path: str = "/") -> Json:
        """Returns what an echo server has received."""
        return json.loads(self.shell(f"curl -fsS -m 5 http://{host}:{PORT}{path}", client))

    def caller(self, client: str, host: str = "echo") -> str:
        """Returns the caller that a server sees, as NAMESPACE/sa/ACCOUNT. A plaintext call has none."""
        return str(self.call(client, host)["peer_identity"] or "").rpartition("/ns/")[2]

    def statuses(self, client: str, host: str, paths: list[str], options: str = "") -> dict[str, int]:
        """Returns the status of each path, or 0 without a response. `options` are those of curl."""
        curl = f"curl -s -m 5 -o /dev/null -w '%{{http_code}} ' {options}"
        script = "".join(f"{curl} http://{host}:{PORT}{path}; " for path in paths) + "true"
        return dict(zip(paths, map(int, self.shell(script, client).split()), strict=True))

    def address(self, pod: str) -> str:
        return str(self.get("pod", pod)["status"]["podIP"])

    def containers(self) -> dict[str, str]:
        """Returns the id of each container of the applications, which changes when the container restarts."""
        pods = self.get("pods")["items"]
        statuses = [(pod["metadata"]["name"], one) for pod in pods for one in pod["status"]["containerStatuses"]]
        return {f"{pod}/{one['name']}": one["containerID"] for pod, one in statuses}

    def failed_probes(self) -> int:
        events = self.get("events", "--field-selector=reason=Unhealthy")["items"]
        return sum(event.get("count") or 1 for event in events)

    @contextlib.contextmanager
    def undisturbed(self) -> Iterator[None]:
        """Checks that no container restarts and no probe fails during a `with` block."""
        containers = self.containers()
        failed_probes = self.failed_probes()
        yield
        self.expect("no container has restarted", self.containers, containers, 0)
        self.expect("no probe has failed", lambda: self.failed_probes() - failed_probes, 0, 0)


def with_sidecar(pod: Json) -> Json:
    """Injection has precedence over the ambient label of the namespace."""
    pod["metadata"]["labels"]["sidecar.istio.io/inject"] = "true"
    return pod


def outside(pod: Json) -> Json:
    pod["metadata"]["labels"][ISTIO_LABEL] = "none"
    return pod


def with_container(pod: Json, name: str, image: str) -> Json:
    """Adds an idle container, in which a story can run the commands of an image."""
    first = pod["spec"]["containers"][0]
    container = {"name": name, "image": image, "imagePullPolicy": "IfNotPresent", "command": ["sleep", "1000000"]}
    pod["spec"]["containers"].append(container | {"securityContext": first["securityContext"]})
    return pod


def with_account(pod: Json, account: str) -> Json:
    pod["spec"]["serviceAccountName"] = account
    return pod


def service_account(name: str) -> Json:
    return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}


def set_values(mesh: Mesh, cluster: Cluster, values: dict[str, str]) -> None:
    node_setup.upgrade(mesh, cluster, [f"--set={key}={value}" for key, value in values.items()])


def is_enabled(cluster: Cluster) -> bool:
    containers = "jsonpath={.spec.template.spec.containers[*].name}"
    return "proxy" in cluster.kubectl("-n", SYSTEM, "get", AGENTS, "--ignore-not-found", "-o", containers).split()


def enable(mesh: Mesh, cluster: Cluster, values: dict[str, str]) -> None:
    """Turns ambient mode on, unless an earlier story has done so, and waits until each node has one generation."""
    if values or not is_enabled(cluster):
        set_values(mesh, cluster, {"ambient.enabled": "true"} | values)
    cluster.wait_rollout(SYSTEM, AGENTS)
    wait_for("the earlier generations have ended", lambda: pod_names(cluster, RETIRING_SELECTOR), [])


def unused_name(prefix: str) -> str:
    """Names a namespace for single-active services, because the mesh remembers their active cluster after its deletion."""
    return f"{prefix}-{secrets.token_hex(3)}"


@contextlib.contextmanager
def ambient_namespace(
    mesh: Mesh, name: str, cluster: Cluster, labels: dict[str, str], values: dict[str, str] | None = None
) -> Iterator[AmbientNamespace]:
    """Creates the namespace ambient-NAME for the time of a `with` block, and fails at its end if a check has failed.

    Ambient mode stays on, and `values` get their defaults again. After a failure the namespace stays until the next story."""
    cluster.kubectl("delete", "namespaces", "-l", STORY_LABEL, "--timeout=300s")
    own = AmbientNamespace(mesh, f"ambient-{name}", cluster, labels)
    with own.check("the story cannot go on"):
        enable(mesh, cluster, values or {})
        own.create()
        yield own
    if own.failures:
        own.dump()
        dump_generations(cluster)
    else:
        own.delete()
    if values:
        with own.check("the values get their defaults"):
            set_values(mesh, cluster, {key: DEFAULTS[key] for key in values})
    if own.failures:
        raise Failed(f"{len(own.failures)} failed in {cluster.name}:" + "".join(f"\n - {one}" for one in own.failures))


def dump_generations(cluster: Cluster) -> None:
    """Prints the logs of both containers of each pod of isthmus-node, and the pods that its agent and its proxy list."""

    def show(title: str, read: Callable[[], object]) -> None:
        try:
            print(f"== {cluster.name}: {title}\n{str(read())[-8000:]}", flush=True)
        except (Failed, ValueError) as error:
            print(f"== {cluster.name}: {title}: {error}", flush=True)

    def show_kubectl(*arguments: str) -> None:
        show(" ".join(arguments), lambda: cluster.kubectl("-n", SYSTEM, *arguments))

    def listed(pod: str, port: int) -> str:
        rows = cluster.admin(SYSTEM, pod, "/pods", port)
        return "\n".join(json.dumps(row) for row in rows if row["namespace"] not in (SYSTEM, "kube-system"))

    show_kubectl("get", "pods", "-o", "wide")
    show_kubectl("get", "events", "--field-selector=type=Warning", "--sort-by=.lastTimestamp")
    show_kubectl("logs", "-l", "app.kubernetes.io/component=control", "--prefix", "--ignore-errors", "--tail=20")
    with contextlib.suppress(Failed):
        for pod in cluster.pods(SYSTEM, GENERATION_SELECTOR):
            name = pod["metadata"]["name"]
            for container in pod["status"].get("containerStatuses", []):
                show_kubectl("logs", name, "-c", container["name"], "--tail=60")
                if container["restartCount"]:
                    show_kubectl("logs", name, "-c", container["name"], "--tail=30", "--previous")
            show(f"/pods of the agent in {name}", lambda: listed(name, 15000))
            show(f"/pods of the proxy in {name}", lambda: listed(name, PROXY_ADMIN_PORT))
