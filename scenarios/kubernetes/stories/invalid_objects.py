"""Invalid objects get one clear answer, and nothing else is affected."""

import json
import time

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, Mesh

ISTHMUS, ISTIO = "isthmus.dev/v1alpha1", "networking.istio.io/v1"
PORTS = 1000


def rejected(mesh: Mesh) -> None:
    """invalid objects of every kind are rejected when they are applied, with field and reason; valid ones stay in force"""
    cluster = mesh.first
    for version, kind, spec, reason in [
        (ISTHMUS, "FailoverPolicy", {"leave": {"healthyShare": 1.5}}, "must be above 0 and at most 1"),
        (ISTHMUS, "FailoverPolicy", {"tier": ["x"]}, 'unknown field "spec.tier"'),
        (ISTHMUS, "FailoverPolicy", {"leave": {"errorRate": {"above": 0.1, "below": 0.5, "over": "10s"}}}, "must not exceed"),
        (ISTHMUS, "FailoverPolicy", {"failback": {"after": "soon"}}, "not a valid duration"),
        (ISTHMUS, "MeshCluster", {"operators": 5}, "must be of type array"),
        ("multicluster.x-k8s.io/v1alpha1", "ServiceImport", {"type": "Odd", "ports": [{"port": 1}]}, "supported values"),
        (
            ISTIO,
            "DestinationRule",
            {"host": "details", "trafficPolicy": {"loadBalancer": {"simple": "FASTEST"}}},
            "supported values",
        ),
    ]:
        text = document(version, kind, spec)
        eventually(f"{kind} {spec} is rejected", lambda: cluster.rejects(text, reason), seconds=30)
    eventually("an unsupported route is accepted with a warning", lambda: warns(cluster), seconds=30)
    eventually("details are served", lambda: mesh.served_by(cluster, "details"))


def warns(cluster: Cluster) -> bool:
    """Istio may support what we do not, so such a route is accepted."""
    route = {"hosts": ["details"], "http": [{"match": [{"uri": {"regex": "("}}], "route": [{"destination": {"host": "details"}}]}]}
    warnings = cluster.warnings("apply", "-f", "-", text=document(ISTIO, "VirtualService", route))
    cluster.kubectl("-n", SHOP, "delete", "virtualservice", "invalid")
    if "spec.http[0].match[0].uri" not in warnings:
        raise Failed(f"it is accepted without a warning: {warnings}")
    return True


# Whether these are valid depends on other objects, so it is not known when they are applied.
DEPENDENT = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: dependent, namespace: bookinfo}
spec: {hosts: [target], http: [{route: [{destination: {host: HOST}}]}]}
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: dependent, namespace: bookinfo}
---
apiVersion: isthmus.dev/v1alpha1
kind: MeshCluster
metadata: {name: dependent}
---
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata: {name: before, namespace: bookinfo}
spec: {services: {names: [details]}}
---
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata: {name: dependent, namespace: bookinfo}
spec: {services: {names: [details]}}
---
apiVersion: v1
kind: Service
metadata: {name: target, namespace: bookinfo, annotations: {isthmus.dev/global: "perhaps"}}
spec: {ports: [{port: 80}]}
"""


def conditions(mesh: Mesh) -> None:
    """what is known only later is in the object's conditions, for its generation and with a reason; a Service gets an Event"""
    cluster = mesh.first
    cluster.apply(DEPENDENT.replace("HOST", "nowhere"))
    for kind, condition in [
        ("virtualservice", "ResolvedRefs=False"),
        ("virtualservice", "Programmed"),
        ("serviceexport", "Valid=False"),
        ("meshcluster", "Accepted"),
        ("meshcluster", "Programmed=False"),
        ("failoverpolicy", "Programmed=False"),
    ]:
        cluster.kubectl("-n", SHOP, "wait", f"{kind}/dependent", f"--for=condition={condition}", "--timeout=180s")
    _, resolved, is_current = resolved_refs(cluster)
    if "bookinfo/nowhere" not in resolved["message"] or not is_current:
        raise Failed(f"the condition of a route to nowhere: {resolved}")
    cluster.apply(DEPENDENT.replace("HOST", "details"))

    def is_resolved() -> bool:
        _, resolved, is_current = resolved_refs(cluster)
        return bool(resolved["status"] == "True" and is_current)

    events = ["get", "events", "--field-selector=involvedObject.kind=Service,involvedObject.name=target"]
    eventually("the condition follows the new generation", is_resolved)
    eventually("the Service has an Event", lambda: "perhaps" in cluster.kubectl("-n", SHOP, *events))
    eventually("the status is written once", lambda: status_is_stable(cluster), seconds=30)
    cluster.kubectl("delete", "-f", "-", text=DEPENDENT)


def resolved_refs(cluster: Cluster) -> tuple[Json, Json, bool]:
    """Returns the route, its condition ResolvedRefs, and whether that is for the route's current generation."""
    route = cluster.get("-n", SHOP, "virtualservice", "dependent")
    resolved = next(one for one in route["status"]["conditions"] if one["type"] == "ResolvedRefs")
    # Istio's CRD keeps unknown fields as they were written, so the number may be text.
    return route, resolved, int(resolved["observedGeneration"]) == route["metadata"]["generation"]


def status_is_stable(cluster: Cluster) -> bool:
    before = resolved_refs(cluster)[0]
    time.sleep(2)
    if resolved_refs(cluster)[0]["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"]:
        raise Failed(f"it is written again and again: {before}")
    return True


def document(version: str, kind: str, spec: Json) -> str:
    return json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": "invalid", "namespace": SHOP}, "spec": spec})


def webhook_flood(mesh: Mesh) -> None:
    """a webhook that gets 200 malformed reviews a second answers each, and keeps injecting sidecars"""
    cluster = mesh.first
    hook = "https://isthmus-control.isthmus-system.svc"
    script = f"""
        echo '{{"kind":"AdmissionReview",' >/tmp/half; head -c 20000 /dev/urandom >/tmp/junk
        printf 'POST {hook}/inject\\nContent-Type: application/json\\n@/tmp/junk\\n\\n' >/tmp/reviews
        printf 'POST {hook}/validate\\nContent-Type: application/json\\n@/tmp/half\\n' >>/tmp/reviews
        rm -f /tmp/flooded; {{ vegeta attack -insecure -rate=200 -duration=10s -timeout=60s -targets=/tmp/reviews -output=/tmp/flood
        touch /tmp/flooded; }} >/dev/null 2>&1 &"""
    cluster.exec(SHOP, "deploy/load", "load", "sh", "-c", script)
    # The API server refuses the pod if the webhook takes longer than its timeout; then it is created again, as controllers do.
    pod_arguments = [f"--image={mesh.client}", "--image-pull-policy=IfNotPresent", "--command", "--", "sleep", "1000000"]
    eventually("a pod is created meanwhile", lambda: cluster.kubectl("-n", SHOP, "run", "meanwhile", *pod_arguments))
    pod = cluster.get("-n", SHOP, "pod", "meanwhile")
    if "isthmus-proxy" not in [one["name"] for one in pod["spec"].get("initContainers", [])]:
        raise Failed("a pod that was created meanwhile has no sidecar")
    cluster.kubectl("-n", SHOP, "delete", "pod", "meanwhile", "--wait=false", "--grace-period=1")
    script = "[ -e /tmp/flooded ] && vegeta report -type=json /tmp/flood || true"
    report = json.loads(eventually("the flood ends", lambda: cluster.exec(SHOP, "deploy/load", "load", "sh", "-c", script)))
    codes = report["status_codes"]
    print(f"   {report['requests']} reviews, responses {codes}, slowest {report['latencies']['max'] / 1e6:.0f} ms")
    # Control limits the reviews that it handles at once. After a stall of the machine more may arrive together: they get 429.
    if codes.get("400", 0) + codes.get("429", 0) != report["requests"] or codes.get("400", 0) < report["requests"] / 2:
        raise Failed(f"malformed reviews get {codes}: {report['errors'][:3]}")


def many_ports(mesh: Mesh) -> None:
    """a Service of 1,000 ports is served on each of them"""
    cluster = mesh.first
    ports = [{"name": f"p{at}", "port": 10000 + at, "targetPort": 9080} for at in range(PORTS)]
    spec = {"selector": {"app": "details"}, "ports": ports}
    metadata = {"name": "wide", "namespace": SHOP}
    cluster.apply(json.dumps({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}))
    for port in [10000, 10000 + PORTS - 1]:
        url = f"http://wide:{port}/details/0"
        eventually(f"port {port}", lambda: mesh.request(cluster, url)[0] == 200)
    eventually("details are served", lambda: mesh.served_by(cluster, "details"))
    cluster.kubectl("-n", SHOP, "delete", "service", "wide")
