"""No other name for a workload or a host takes a caller past its policies."""

from scenarios.harness import Json
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, ambient_namespace, outside, with_sidecar
from scenarios.kubernetes.stories.ambient_waypoints import WAYPOINT, gateway_api, waypoint
from scenarios.kubernetes.stories.workload_namespace import PORT, manifest, service


def ambient_detours(mesh: Mesh) -> None:
    """each Service and ServiceEntry of a waypoint has its own policies, and the caller of a pod's address is itself"""
    mesh.need_ambient()
    labels = AMBIENT | {"istio.io/use-waypoint": WAYPOINT}
    with gateway_api(mesh.first), ambient_namespace(mesh, "detours", mesh.first, labels) as own:
        plain = outside(own.echo("plain"))
        plain["metadata"]["labels"]["app"] = "plain"
        own.start(own.echo("a"), plain, own.client(), with_sidecar(own.client("sidecar")))
        only_waypoint = {"from": [{"source": {"principals": [f"cluster.local/ns/{own.name}/sa/{WAYPOINT}"]}}]}
        of_entry = {"group": "networking.istio.io", "kind": "ServiceEntry", "name": "api"}
        own.apply(
            waypoint(),
            service("public"),
            service("staff"),
            entry("api", "STATIC", own.address("echo-v1-plain")),
            policy("public", targetRefs=[{"group": "", "kind": "Service", "name": "public"}], rules=[{}]),
            policy("staff", targetRefs=[{"group": "", "kind": "Service", "name": "staff"}]),
            policy("pods", selector={"matchLabels": {"app": "echo"}}, rules=[only_waypoint]),
            policy("api", targetRefs=[of_entry], rules=[{"to": [{"operation": {"methods": ["GET"]}}]}]),
        )
        for client in ["client", "sidecar"]:
            for host, method, status in [
                ("staff", "GET", 403),
                ("public", "GET", 200),
                (own.address("echo-v1-a"), "GET", 403),
                ("api.example.test", "POST", 403),
                ("api.example.test", "GET", 200),
            ]:
                own.expect(f"{client}: {method} {host}", lambda: own.statuses(client, host, ["/"], f"-X {method}"), {"/": status})


def ambient_entry_for_import(mesh: Mesh) -> None:
    """a pod of the mesh does not become the cluster proxy, by a ServiceEntry or by a port that is not captured"""
    mesh.need_ambient()
    with ambient_namespace(mesh, "entry", mesh.first, AMBIENT, {"clusterProxy.enabled": "true"}) as own:
        uncaptured = with_sidecar(own.client("uncaptured"))
        uncaptured["metadata"]["annotations"]["traffic.sidecar.istio.io/excludeOutboundPorts"] = str(PORT)
        export = manifest("multicluster.x-k8s.io/v1alpha1", "ServiceExport", "echo", {})
        own.apply(service("echo"), export, entry("former", "DNS", f"echo.{own.name}.svc.clusterset.local"))
        own.start(own.echo("a"), own.client(), uncaptured, outside(own.client("plain")))

        def proxy() -> str:
            return own.kubectl("get", "serviceimport/echo", "-o", "jsonpath={.spec.ips[0]}").strip()

        own.expect("the caller keeps its identity", lambda: own.caller("client", "former.example.test"), f"{own.name}/sa/default")
        own.expect("a pod outside the mesh is served", lambda: own.caller("plain", proxy()), "isthmus-system/sa/cluster-proxy")
        own.expect("a pod of the mesh is refused", lambda: own.statuses("uncaptured", proxy(), ["/"]), {"/": 0})


def entry(name: str, resolution: str, address: str) -> Json:
    spec = {
        "hosts": [f"{name}.example.test"],
        "exportTo": ["."],
        "resolution": resolution,
        "endpoints": [{"address": address}],
        "ports": [{"name": "http", "number": PORT, "protocol": "HTTP"}],
    }
    return manifest("networking.istio.io/v1", "ServiceEntry", name, spec)


def policy(name: str, **spec: Json) -> Json:
    return manifest("security.istio.io/v1", "AuthorizationPolicy", name, spec)
