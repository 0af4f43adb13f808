"""The script of the guide runs in a pod, and a faulty edit of it changes nothing."""

import re

from scenarios.harness import ROOT, Failed, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, Mesh

GUIDE = ROOT / "docs/traffic/lua.md"
URL = "http://ratings:9080/ratings/0"


def script_of_the_guide(mesh: Mesh) -> None:
    """a TrafficExtension runs in a sidecar; a syntax error is in its status with the line, and the last valid script stays"""
    cluster = mesh.first
    extension = re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)[0]
    cluster.apply(extension)
    eventually("a request without a key is refused", lambda: mesh.request(cluster, URL) == (401, "a key is required\n"))
    head = cluster.exec(SHOP, "deploy/curl", "curl", "curl", "-sS", "-D-", "-o/dev/null", "-H", "x-api-key: a", URL)
    if " 200 " not in head or not re.search(r"^x-checked-by: ratings-v1-[\w-]+\s*$", head, re.MULTILINE):
        raise Failed(f"a request with a key gets this response: {head}")

    warnings = cluster.warnings("apply", "-f", "-", text=extension.replace('"x-api-key") then', '"x-api-key")'))
    if "line 3 of the script" not in warnings:
        raise Failed(f"the webhook does not name the line: {warnings}")
    eventually("the status names the line", lambda: "line 3 of the script" in messages(cluster))
    status, body = mesh.request(cluster, URL)
    if status != 401:
        raise Failed(f"the last valid script is not in force: {status} {body}")

    cluster.kubectl("delete", "-f", "-", text=extension)
    eventually("requests pass again", lambda: mesh.request(cluster, URL)[0] == 200)


def messages(cluster: Cluster) -> str:
    status = cluster.get("-n", SHOP, "trafficextension", "api-key").get("status", {})
    return " ".join(condition["message"] for condition in status.get("conditions", []))
