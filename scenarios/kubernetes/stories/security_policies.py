"""Security policies are enforced at their destination, and their status says what is in force."""

import json

from scenarios.harness import ROOT, Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, Mesh

POD = "echo-v1-guarded"
URL = f"http://guarded.{SHOP}.svc.clusterset.local:9080"
POLICY, PEER = "AuthorizationPolicy", "PeerAuthentication"
# The schema accepts it, and control does not.
INVALID = {"rules": [{"from": [{"source": {"ipBlocks": ["nowhere"]}}]}]}


def security_policies(mesh: Mesh) -> None:
    """STRICT refuses a pod without a sidecar; a policy denies within and across clusters, and no error loses it"""
    cluster = mesh.first
    manifest = (ROOT / "scenarios/kubernetes/security.yaml").read_text().replace("MESH", mesh.image).replace("CLIENT", mesh.client)
    cluster.apply(manifest)
    cluster.kubectl("-n", SHOP, "wait", "--for=condition=Ready", f"pod/{POD}", "pod/plain", "--timeout=300s")
    peer_authentication(mesh)
    authorization(mesh)
    cluster.kubectl("-n", SHOP, "delete", POLICY, "guarded")
    cluster.kubectl("delete", "-f", "-", text=manifest)


def peer_authentication(mesh: Mesh) -> None:
    cluster = mesh.first
    address = cluster.get("-n", SHOP, "pod", POD)["status"]["podIP"]

    def plain_status() -> str:
        script = f"curl -s -m 5 -o /dev/null -w '%{{http_code}}' http://{address}:9080/status/200; true"
        return cluster.exec(SHOP, "plain", "curl", "sh", "-c", script).strip()

    expect(mesh, "/status/200", local=200, remote=200)
    eventually("STRICT closes a plain connection", lambda: plain_status() == "000")
    apply(cluster, PEER, {"mtls": {"mode": "STRICT"}, "portLevelMtls": {"9080": {"mode": "PERMISSIVE"}}}, "Programmed")
    eventually("a PERMISSIVE port serves a plain connection", lambda: plain_status() == "200")


def authorization(mesh: Mesh) -> None:
    cluster = mesh.first
    apply(cluster, POLICY, INVALID, "DeniesAll")
    expect(mesh, "/status/200", local=403, remote=403)
    callers = {
        "/status/201": {"principals": [f"cluster.local/ns/{SHOP}/sa/default"]},
        "/status/202": {"clusters": [mesh.second.name]},
    }
    rules = [{"from": [{"source": source}], "to": [{"operation": {"paths": [path]}}]} for path, source in callers.items()]
    apply(cluster, POLICY, {"action": "DENY", "rules": rules}, "Programmed")
    expect(mesh, "/status/200", local=200, remote=200)
    expect(mesh, "/status/201", local=403, remote=403)
    status = apply(cluster, POLICY, INVALID, "Invalid")
    if "/status/202" not in status.get("isthmusLastValid", ""):
        raise Failed(f"the status lacks the last valid version: {status}")
    expect(mesh, "/status/202", local=202, remote=403)


def apply(cluster: Cluster, kind: str, spec: Json, reason: str) -> Json:
    """Applies a policy for the server, and returns its status once its condition Programmed has this reason."""
    head = {"apiVersion": "security.istio.io/v1", "kind": kind, "metadata": {"name": "guarded", "namespace": SHOP}}
    cluster.apply(json.dumps({**head, "spec": {"selector": {"matchLabels": {"app": "guarded"}}, **spec}}))

    def current_status() -> Json:
        found = cluster.get("-n", SHOP, kind, "guarded")
        programmed = {one["type"]: one for one in found["status"]["conditions"]}["Programmed"]
        if (programmed["reason"], programmed["observedGeneration"]) != (reason, found["metadata"]["generation"]):
            raise Failed(str(found["status"]))
        return found["status"]

    return eventually(f"the status of the {kind} is {reason}", current_status)


def expect(mesh: Mesh, path: str, local: int, remote: int) -> None:
    """Waits for the statuses that clients get in the server's cluster and in another one."""

    def answers(cluster: Cluster, wanted: int) -> bool:
        status, body = mesh.request(cluster, URL + path)
        if status != wanted:
            raise Failed(f"{status}: {body[:200]}")
        return True

    for cluster, wanted in [(mesh.first, local), (mesh.second, remote)]:
        eventually(f"{path} answers {cluster.name} with {wanted}", lambda: answers(cluster, wanted))
