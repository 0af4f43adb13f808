"""What the stories of the node agent share: its values, a namespace that enforces `restricted`, pods for it, and the agent."""

import contextlib
import json
import re
from collections.abc import Iterator

from scenarios.harness import Failed, Json, eventually, run
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.clusterset_setup import wait_for, without_sidecar
from scenarios.kubernetes.stories.dashboard import expect
from scenarios.kubernetes.stories.upgrade import CHART
from scenarios.kubernetes.stories.workload_namespace import PORT, Namespace, manifest, service

AGENTS = "daemonset/isthmus-node"
AGENT_SELECTOR = "app.kubernetes.io/component=node"
GATE = "isthmus-wait"
NODE_VALUES = {"node.enabled": "true", "injection.capture": "node"}
DEFAULTS = {"node.enabled": "false", "injection.capture": "initContainer", "cni.enabled": "false", "clusterProxy.enabled": "false"}
SERVER = "echo-v1-strict"
# On this port, the echo application sends a line with its name, and then returns every byte.
TCP_PORT = 9000
# The exit codes of curl for a connection that was accepted and then closed without a response.
CLOSED = {"52", "55", "56"}
CONNECT_FAILED = "7"
# Neither root nor the sidecar's user, which is the default of the mesh's image.
USER = 1000
POD_SECURITY = {"runAsNonRoot": True, "runAsUser": USER, "runAsGroup": USER, "seccompProfile": {"type": "RuntimeDefault"}}
CONTAINER_SECURITY = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
# No node has this label.
NOWHERE = "stories.example/nowhere"


def is_installed_by_helm(cluster: Cluster) -> bool:
    return "isthmus" in cluster.helm("list", "-q", "-n", SYSTEM).split()


def upgrade(mesh: Mesh, cluster: Cluster, options: list[str]) -> None:
    """Upgrades with the tool that installed the mesh, and waits until only the new control injects."""
    if is_installed_by_helm(cluster):
        cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", *options)
    else:
        control = cluster.get("-n", SYSTEM, "deployment/isthmus-control")
        mesh.isthmus(cluster, "upgrade", "--image", control["spec"]["template"]["spec"]["containers"][0]["image"], *options)
    for workload in cluster.kubectl("-n", SYSTEM, "get", "deploy,statefulset,daemonset", "-o", "name").split():
        cluster.wait_rollout(SYSTEM, workload)

    def terminating() -> list[str]:
        pods = cluster.pods(SYSTEM, "app.kubernetes.io/component=control")
        return [pod["metadata"]["name"] for pod in pods if "deletionTimestamp" in pod["metadata"]]

    # The API server keeps its connections to a terminating replica, which injects with the earlier values.
    wait_for("the earlier replicas of control have ended", terminating, [], 180)


def reset(mesh: Mesh, cluster: Cluster, changed: dict[str, str]) -> None:
    if is_installed_by_helm(cluster):
        upgrade(mesh, cluster, [f"--set={key}={DEFAULTS[key]}" for key in changed])
    else:
        upgrade(mesh, cluster, [f"--unset={key}" for key in changed])
    wait_for("the agents have ended", lambda: agent_names(cluster), [])


@contextlib.contextmanager
def values(own: Namespace, changed: dict[str, str]) -> Iterator[None]:
    """Sets values for the time of a `with` block. They also get their defaults after a failure, so that other stories can run."""
    try:
        upgrade(own.mesh, own.cluster, [f"--set={key}={value}" for key, value in changed.items()])
        yield
    except Exception:
        dump_agents(own.cluster)
        own.dump()
        try:
            own.delete()
            reset(own.mesh, own.cluster, changed)
        except Failed as failed:
            # The first failure is the one to report.
            print(f"== {own.cluster.name} may still have the values {changed}: {failed}")
        raise
    # A pod with a gate must not outlive the agents, because it could not start again.
    own.kubectl("delete", "pods", "-l", "isthmus.dev/injected")
    reset(own.mesh, own.cluster, changed)


def dump_agents(cluster: Cluster) -> None:
    for what in [
        ["describe", AGENTS],
        ["get", "pods", "-l", AGENT_SELECTOR, "-o", "wide"],
        ["logs", "-l", AGENT_SELECTOR, "--prefix", "--ignore-errors", "--tail=60"],
        ["logs", "deploy/isthmus-control", "--tail=20"],
    ]:
        try:
            print(f"== {cluster.name}: {' '.join(what)}\n{cluster.kubectl('-n', SYSTEM, *what)[-8000:]}")
        except Failed as failed:
            print(f"== {cluster.name}: {failed}")


def agent_names(cluster: Cluster) -> list[str]:
    return [pod["metadata"]["name"] for pod in cluster.pods(SYSTEM, AGENT_SELECTOR)]


class Node:
    """The node on which a story runs all its pods, and the agent there."""

    def __init__(self, mesh: Mesh, cluster: Cluster) -> None:
        self.mesh = mesh
        self.cluster = cluster
        # A node that runs control admits ordinary pods.
        self.name: str = cluster.pods(SYSTEM, "app.kubernetes.io/component=control")[0]["spec"]["nodeName"]
        self.hostname: str = cluster.get("node", self.name)["metadata"]["labels"]["kubernetes.io/hostname"]

    def fault(self, *arguments: str) -> str:
        """Acts on the node. The fault command calls the node us-east-n1 of the cluster us-east `n1`."""
        return run([self.mesh.fault, self.cluster.name, self.name.removeprefix(f"{self.cluster.name}-"), *arguments])

    def agent(self) -> Json:
        """Returns the pod of the agent, once the node has exactly one."""

        def only_pod() -> Json:
            pods = [pod for pod in self.cluster.pods(SYSTEM, AGENT_SELECTOR) if pod["spec"].get("nodeName") == self.name]
            return pods[0] if len(pods) == 1 and is_ready(pods[0]) else None

        return eventually(f"{self.name} has one agent, which is ready", only_pod)

    def metric(self, name: str, label: str = "") -> float:
        """Returns the sum of the agent's series of a metric that have a label, such as `state="waiting"`."""
        path = f"/api/v1/namespaces/{SYSTEM}/pods/{self.agent()['metadata']['name']}:15020/proxy/metrics"
        series = re.findall(rf"^{name}(\{{.*\}})? (\S+)$", self.cluster.kubectl("get", "--raw", path), re.MULTILINE)
        return sum(float(value) for labels, value in series if label in labels)

    def states(self, own: Namespace) -> dict[str, str]:
        """Returns the state of each pod of a namespace that the agent lists."""
        pods = self.cluster.admin(SYSTEM, self.agent()["metadata"]["name"], "/pods")
        return {pod["name"]: pod["state"] for pod in pods if pod["namespace"] == own.name}

    def wait_until_captured(self, own: Namespace, names: list[str]) -> None:
        """Waits until the agent lists exactly these pods of a namespace, and all as captured."""
        wait_for("the pods that the agent lists", lambda: self.states(own), dict.fromkeys(names, "captured"), 180)

    @contextlib.contextmanager
    def agents_unscheduled(self) -> Iterator[None]:
        """Lets the DaemonSet select no node for the time of a `with` block. Its pods may still be terminating in the block."""

        def select(value: str | None) -> None:
            patch = {"spec": {"template": {"spec": {"nodeSelector": {NOWHERE: value}}}}}
            self.cluster.kubectl("-n", SYSTEM, "patch", AGENTS, "--type=merge", "-p", json.dumps(patch))

        select("true")
        try:
            yield
        finally:
            select(None)
        self.agent()

    def admissible(self, pod: Json) -> Json:
        """Makes a pod meet `restricted`, and binds it to this node."""
        pod["spec"]["nodeSelector"] = {"kubernetes.io/hostname": self.hostname}
        pod["spec"]["securityContext"] = POD_SECURITY
        for container in pod["spec"]["containers"] + pod["spec"].get("initContainers", []):
            container["securityContext"] = CONTAINER_SECURITY
        return pod

    def client(self, own: Namespace, name: str = "client") -> Json:
        return self.admissible(own.client(name))

    def plain_client(self, own: Namespace, name: str = "plain") -> Json:
        return without_sidecar(self.client(own, name))

    def server(self, own: Namespace) -> Json:
        """Returns the pod SERVER."""
        return self.admissible(own.echo("strict"))


def restricted_namespace(mesh: Mesh, cluster: Cluster, name: str) -> Namespace:
    """Creates a namespace with sidecars that enforces `restricted`."""
    own = Namespace(mesh, name, cluster)
    own.create()
    cluster.kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")
    return own


def strict_service() -> list[Json]:
    """Returns the Service `echo` of the server, and the policy that makes its namespace STRICT."""
    ports = [{"name": "http", "port": PORT}, {"name": "tcp", "port": TCP_PORT}]
    policy = manifest("security.istio.io/v1", "PeerAuthentication", "default", {"mtls": {"mode": "STRICT"}})
    return [policy, service("echo", ports=ports)]


def is_ready(pod: Json) -> bool:
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def container_statuses(own: Namespace, pod: str) -> dict[str, Json]:
    status = own.get("pod", pod)["status"]
    return {one["name"]: one for one in status.get("initContainerStatuses", []) + status.get("containerStatuses", [])}


def expect_gate_passed(own: Namespace, pod: str) -> None:
    """The gate is the first container of the pod, takes the place of isthmus-capture, and has seen the agent's rule."""
    names = [one["name"] for one in own.get("pod", pod)["spec"]["initContainers"]]
    expect(f"the first container of {pod}", names[0], GATE)
    if "isthmus-capture" in names:
        raise Failed(f"{pod} has both the gate and isthmus-capture")
    if "captured by the node agent" not in (log := own.kubectl("logs", pod, "-c", GATE)):
        raise Failed(f"the gate of {pod} has ended with the log {log!r}")


def expect_mutual_tls(own: Namespace, response: str) -> None:
    """The server has answered, and its sidecar has told it the identity of the caller."""
    seen = json.loads(response)
    if seen["workload"] != SERVER or not str(seen["peer_identity"]).endswith(f"/ns/{own.name}/sa/default"):
        raise Failed(f"{SERVER} has not seen a caller of {own.name}: {seen}")


def call_server(own: Namespace, client: str = "client", host: str = "echo") -> None:
    """Waits until a call succeeds. That call must have used mutual TLS."""
    script = f"curl -fsS -m 5 http://{host}:{PORT}/"
    expect_mutual_tls(own, eventually(f"{client} reaches {host}", lambda: own.shell(script, client)))


def plaintext_outcome(own: Namespace, address: str, seconds: int) -> str:
    """Calls an address from the pod `plain`. Returns "closed" if the connection was accepted and ended without a response."""
    log = own.shell(f"curl -sv -m {seconds} -o /dev/null http://{address}:{PORT}/ 2>&1; echo $?", "plain")
    code = log.split()[-1]
    # A proxy resets the connection at once. If the reset arrives before curl has looked at the result of `connect`, the
    # exit code is the same as for a port at which nothing listens, and only the message differs.
    is_reset_early = code == CONNECT_FAILED and "Connection reset by peer" in log
    return "closed" if code in CLOSED or is_reset_early else f"curl exits with {code}"


def expect_plaintext_refused(own: Namespace) -> None:
    """The server's sidecar closes a connection of the pod `plain`. Without capture, the application would answer."""
    address = own.get("pod", SERVER)["status"]["podIP"]
    outcome = plaintext_outcome(own, address, seconds=10)
    if outcome != "closed":
        raise Failed(f"{SERVER} has not closed a plaintext connection: {outcome}")
