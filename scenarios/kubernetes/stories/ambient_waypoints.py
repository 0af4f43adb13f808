"""Routes and policies that were written for Istio's waypoints keep their effect, although no waypoint runs."""

import contextlib
import json
from collections.abc import Iterator

from scenarios.harness import Json
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_setup import (
    AMBIENT,
    AmbientNamespace,
    ambient_namespace,
    outside,
    service_account,
    with_account,
    with_sidecar,
)
from scenarios.kubernetes.stories.workload_namespace import PORT, manifest, service

GROUP = "gateway.networking.k8s.io"
KINDS = {"GatewayClass": "gatewayclasses", "Gateway": "gateways", "HTTPRoute": "httproutes"}
# In Istio, the waypoint's service account has the name of its Gateway.
WAYPOINT = "waypoint"
FRIENDS = ["friend-ambient", "friend-sidecar"]
# Each path is named after the policies that allow it.
BOTH = "/status/200"
ONLY_GATEWAY = "/status/201"
ONLY_SELECTOR = "/status/202"
SERVICE_AND_SELECTOR = "/status/203"
# The route adds a header for this path, which both stages allow.
ROUTED = "/routed"
# The route rewrites this path to one that both stages allow. Istio's waypoint denies it before it routes.
REWRITTEN = "/rewritten"


def ambient_waypoints(mesh: Mesh) -> None:
    """a waypoint is accepted and deploys nothing; its route applies, and both its policies and the workload's must allow a call"""
    mesh.need_ambient()
    with gateway_api(mesh.first), ambient_namespace(mesh, "waypoints", mesh.first, AMBIENT) as own:
        bound = service("echo")
        bound["metadata"]["labels"]["istio.io/use-waypoint"] = WAYPOINT
        own.apply(service_account("friend"), waypoint(), bound, route(), *policies(own))
        own.start(own.server_node.server(own), *clients(own))

        own.expect("the Gateway is accepted", lambda: conditions(own).get("Accepted"), "True")
        allowed = {BOTH: 200, ONLY_GATEWAY: 403, ONLY_SELECTOR: 403, SERVICE_AND_SELECTOR: 203, REWRITTEN: 403}
        for client in FRIENDS:
            own.expect(f"both stages judge {client}", lambda: own.statuses(client, "echo", list(allowed)), allowed)
            own.expect(f"the route applies to {client}", lambda: "x-routed" in str(own.call(client, "echo", ROUTED)), True)
        # In Istio, a client outside the mesh passes the waypoint by.
        for client in ["stranger", "plain"]:
            denied = dict.fromkeys(allowed, 403)
            own.expect(f"the waypoint's policies deny {client}", lambda: own.statuses(client, "echo", list(denied)), denied)
        own.expect(
            "nothing is deployed", lambda: own.kubectl("get", "deployments,services", "-o", "name").split(), ["service/echo"], 0
        )

        # Without the binding, the workload's policy sees the true caller, whom it does not allow.
        own.kubectl("delete", "authorizationpolicy", "of-service")
        own.kubectl("label", "service", "echo", "istio.io/use-waypoint-")
        own.expect("an unbound workload denies the friend", lambda: own.statuses(FRIENDS[0], "echo", [BOTH]), {BOTH: 403})


@contextlib.contextmanager
def gateway_api(cluster: Cluster) -> Iterator[None]:
    """Defines the kinds of the Gateway API that a cluster lacks, for the time of a `with` block.

    The test bed cannot download the API's own CRDs, so these have no schema."""
    present = cluster.kubectl("get", "crds", "-o", "jsonpath={.items[*].metadata.name}").split()
    missing = [crd(kind, plural) for kind, plural in KINDS.items() if f"{plural}.{GROUP}" not in present]
    names = [f"crd/{one['metadata']['name']}" for one in missing]
    try:
        if missing:
            cluster.apply(json.dumps({"apiVersion": "v1", "kind": "List", "items": missing}))
            cluster.kubectl("wait", "--for=condition=Established", *names)
        yield
    finally:
        if missing:
            cluster.kubectl("delete", "--ignore-not-found", *names)


def crd(kind: str, plural: str) -> Json:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": GROUP,
        "scope": "Cluster" if kind == "GatewayClass" else "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}],
    }
    definition = manifest("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{plural}.{GROUP}", spec)
    # The API server requires this annotation in the groups of k8s.io.
    definition["metadata"]["annotations"]["api-approved.kubernetes.io"] = "unapproved, only for a test"
    return definition


def waypoint() -> Json:
    """Returns what `istioctl waypoint generate` writes."""
    spec = {"gatewayClassName": "istio-waypoint", "listeners": [{"name": "mesh", "port": 15008, "protocol": "HBONE"}]}
    return manifest(f"{GROUP}/v1", "Gateway", WAYPOINT, spec)


def route() -> Json:
    backends = [{"name": "echo", "port": PORT}]

    def rule(path: str, change: Json) -> Json:
        return {"matches": [{"path": {"type": "PathPrefix", "value": path}}], "filters": [change], "backendRefs": backends}

    header = {"type": "RequestHeaderModifier", "requestHeaderModifier": {"add": [{"name": "x-routed", "value": "yes"}]}}
    rewrite = {"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplaceFullPath", "replaceFullPath": BOTH}}}
    rules = [rule(ROUTED, header), rule(REWRITTEN, rewrite), {"backendRefs": backends}]
    parent = {"group": "", "kind": "Service", "name": "echo", "port": PORT}
    return manifest(f"{GROUP}/v1", "HTTPRoute", "echo", {"parentRefs": [parent], "rules": rules})


def policies(own: AmbientNamespace) -> list[Json]:
    def allow(name: str, target: Json, account: str, paths: list[str]) -> Json:
        source = {"principals": [f"cluster.local/ns/{own.name}/sa/{account}"]}
        rule = {"from": [{"source": source}], "to": [{"operation": {"paths": paths}}]}
        return manifest("security.istio.io/v1", "AuthorizationPolicy", name, {**target, "action": "ALLOW", "rules": [rule]})

    gateway = {"targetRefs": [{"group": GROUP, "kind": "Gateway", "name": WAYPOINT}]}
    bound = {"targetRefs": [{"group": "", "kind": "Service", "name": "echo"}]}
    selector = {"selector": {"matchLabels": {"app": "echo"}}}
    return [
        allow("of-gateway", gateway, "friend", [BOTH, ONLY_GATEWAY, ROUTED]),
        allow("of-service", bound, "friend", [SERVICE_AND_SELECTOR]),
        allow("of-workload", selector, WAYPOINT, [BOTH, ONLY_SELECTOR, SERVICE_AND_SELECTOR, ROUTED]),
    ]


def clients(own: AmbientNamespace) -> list[Json]:
    node = own.client_node
    ambient, sidecar = [with_account(node.client(own, name), "friend") for name in FRIENDS]
    return [ambient, with_sidecar(sidecar), node.client(own, "stranger"), outside(node.client(own, "plain"))]


def conditions(own: AmbientNamespace) -> dict[str, str]:
    return {one["type"]: one["status"] for one in own.get(f"gateways.{GROUP}", WAYPOINT)["status"]["conditions"]}
