"""A namespace that an attacker controls."""

from scenarios.harness import ROOT, Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, SYSTEM, Mesh

TENANT = "attackers"


def isolated(mesh: Mesh) -> None:
    """a compromised namespace gets nothing that is not its own"""
    cluster = mesh.first
    cluster.apply((ROOT / "scenarios/kubernetes/tenant.yaml").read_text().replace("IMAGE", mesh.client))
    runs_without_sidecar(cluster)
    cluster.wait_rollout(TENANT, "deployment/attacker")
    pod = cluster.pods(TENANT, "app=attacker")[0]["metadata"]["name"]
    may_call_as_anybody(cluster, pod)
    reaches_no_admin_port(cluster, pod)
    reads_nothing(cluster, pod)
    invalid = (ROOT / "scenarios/kubernetes/invalid.yaml").read_text().replace("IMAGE", mesh.client)
    eventually("an invalid annotation is rejected", lambda: cluster.rejects(invalid, "excludeOutboundPorts"), seconds=30)
    cluster.kubectl("delete", "namespace", TENANT)


def runs_without_sidecar(cluster: Cluster) -> None:
    """A pod on the node's network cannot have a sidecar: it runs without one, and an Event says why."""

    def pods() -> list[Json]:
        return [pod for pod in cluster.pods(TENANT, "app=on-the-node") if "initContainers" not in pod["spec"]]

    def events() -> list[Json]:
        found = cluster.get("-n", TENANT, "events.events.k8s.io")["items"]
        found = [one for one in found if one["regarding"]["name"] == "on-the-node" and "hostNetwork" in one["note"]]
        return [one for one in found if one["reason"] == "SidecarNotInjected"]

    eventually("the pod on the node's network runs without a sidecar", pods)
    eventually("an Event says why", events)


def may_call_as_anybody(cluster: Cluster, pod: str) -> None:
    """Workloads outside the mesh may call services in it."""
    command = ["curl", "-sSf", "-m", "5", "-o", "/dev/null", "-w", "%{http_code}", f"http://details.{SHOP}:9080/details/0"]
    eventually("a client without a sidecar is answered", lambda: cluster.exec(TENANT, pod, "attacker", *command) == "200")


def reaches_no_admin_port(cluster: Cluster, pod: str) -> None:
    """Admin ports listen on loopback only."""
    for component in ["control", "federation", "gateway"]:
        address = cluster.pods(SYSTEM, f"app.kubernetes.io/component={component}")[0]["status"]["podIP"]
        script = f"curl -sS -m 3 -o /dev/null -w %{{http_code}} http://{address}:15000/version || true"
        status = cluster.exec(TENANT, pod, "attacker", "sh", "-c", script)
        if status.strip() != "000":
            raise Failed(f"an attacker reaches the admin port of the {component}: {status}")


def reads_nothing(cluster: Cluster, pod: str) -> None:
    """Its account reads nothing of the mesh or of other namespaces, and a sidecar's token is worthless at the API server."""
    curl = "curl -sk -o /dev/null -w '%{http_code} ' -H \"Authorization: Bearer $TOKEN\" https://kubernetes.default.svc/api/v1/namespaces"
    paths = f"{SYSTEM}/secrets/isthmus-ca {SYSTEM}/secrets {SHOP}/secrets {SYSTEM}/configmaps/isthmus"
    uid = cluster.get("-n", TENANT, "pod", pod)["metadata"]["uid"]
    bound = ["--bound-object-kind=Pod", f"--bound-object-name={pod}", f"--bound-object-uid={uid}"]
    sidecar = cluster.kubectl("-n", TENANT, "create", "token", "default", "--audience=isthmus.dev", *bound).strip()
    account = "$(cat /var/run/secrets/kubernetes.io/serviceaccount/token)"
    for what, token, status in [("its own", account, "403"), ("a sidecar's", sidecar, "401")]:
        script = f"TOKEN={token}; for path in {paths}; do {curl}/$path; done"

        def is_refused() -> bool:
            statuses = cluster.exec(TENANT, pod, "attacker", "sh", "-c", script).split()
            if statuses != [status] * 4:
                raise Failed(f"an attacker gets {statuses}")
            return True

        eventually(f"{what} token reads nothing", is_refused, seconds=30)
