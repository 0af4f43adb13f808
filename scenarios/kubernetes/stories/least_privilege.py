"""Control uses every permission that it has, and requests nothing else."""

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.mesh import BOOKINFO, SHOP, SYSTEM, Mesh
from scenarios.kubernetes.rbac import Permission, compare, permissions, report, requests
from scenarios.kubernetes.stories.wasm_plugins import plugin_fails_closed

ACCOUNT = "control"
KINDS = "roles,clusterroles,rolebindings,clusterrolebindings"
# Requests for which no story lasts long enough: an Event is counted after half a minute, a Secret written when a key is renewed.
RARE = {("patch", "events"), ("patch", "secrets"), ("get", "pods")}
OBJECTS = """
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: unused, namespace: bookinfo}
spec: {selector: {app: unused}, servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: [unused.test]}]}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: unused, namespace: bookinfo}
spec: {hosts: [www.unused.test], ports: [{number: 8099, name: http, protocol: HTTP}]}
---
apiVersion: networking.istio.io/v1
kind: WorkloadEntry
metadata: {name: unused, namespace: bookinfo}
spec: {address: 192.0.2.1}
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {name: unused, namespace: bookinfo}
spec: {workloadSelector: {labels: {app: unused}}, egress: [{hosts: ["./*"]}]}
---
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {name: unused, namespace: bookinfo}
spec: {workloadSelector: {labels: {app: unused}}}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: unused, namespace: bookinfo}
spec: {selector: {matchLabels: {app: unused}}}
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: unused, namespace: bookinfo}
spec: {selector: {matchLabels: {app: unused}}}
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {name: unused, namespace: bookinfo}
spec: {selector: {matchLabels: {app: unused}}}
---
apiVersion: isthmus.dev/v1alpha1
kind: RateLimit
metadata: {name: unused, namespace: bookinfo}
spec: {selector: {matchLabels: {app: unused}}, rules: [{name: all, requests: 1}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: ratings, namespace: bookinfo}
spec: {host: ratings}
---
apiVersion: extensions.istio.io/v1alpha1
kind: TrafficExtension
metadata: {name: nothing, namespace: bookinfo}
spec: {selector: {matchLabels: {app: ratings}}, lua: {inlineCode: function envoy_on_request() end}}
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: logs, namespace: bookinfo}
spec: {accessLogging: [{providers: [{name: envoy}]}]}
---
apiVersion: isthmus.dev/v1alpha1
kind: MeshCluster
metadata: {name: NAME}
spec: {}
"""
# Control watches the kinds of Flagger and Argo Rollouts only while their CRDs are installed.
ROLLOUT_CRDS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: canaries.flagger.app}
spec:
  group: flagger.app
  scope: Namespaced
  names: {kind: Canary, plural: canaries}
  versions: [{name: v1beta1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: rollouts.argoproj.io}
spec:
  group: argoproj.io
  scope: Namespaced
  names: {kind: Rollout, plural: rollouts}
  versions: [{name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
"""


def collect_metrics(mesh: Mesh) -> None:
    """Keeps the metrics of each replica of control: the next story may delete some of them."""
    for cluster in mesh.clusters:
        for pod in cluster.pods(SYSTEM, f"app.kubernetes.io/component={ACCOUNT}"):
            path = f"/api/v1/namespaces/{SYSTEM}/pods/{pod['metadata']['name']}:15020/proxy/metrics"
            mesh.control_metrics[pod["metadata"]["uid"]] = cluster.kubectl("get", "--raw", path)


def is_for_gateway_api(permission: Permission) -> bool:
    """Returns true if only clusters with the Gateway API's CRDs need it. .ci/gateway-conformance runs on such a cluster.

    The cluster proxy needs the same permissions for Services, and is off here."""
    if permission.resource == "services":
        return permission.verb not in ("list", "watch")
    groups = ("gateway.networking.k8s.io", "autoscaling", "policy")
    return permission.group in groups or permission.resource in ("deployments", "serviceaccounts")


def check_nothing_forbidden(mesh: Mesh) -> None:
    """Fails if control has made a request for which it has no permission now."""
    collect_metrics(mesh)
    granted = permissions(mesh.first.get("-A", KINDS)["items"], SYSTEM, ACCOUNT)
    _, forbidden = compare(granted, [request for text in mesh.control_metrics.values() for request in requests(text)])
    if forbidden:
        raise Failed("\n".join(report([], forbidden)))


def least_privilege(mesh: Mesh) -> None:
    """control has used each of its permissions by now, and none of its requests was forbidden"""
    cluster = mesh.first
    plugin_fails_closed(mesh)
    cluster.kubectl("apply", "-f", BOOKINFO / "failoverpolicy.yaml")
    cluster.apply(OBJECTS.replace("NAME", cluster.name))
    cluster.kubectl("create", "-f", "-", text=ROLLOUT_CRDS)
    mesh.third.kubectl("-n", SHOP, "delete", "serviceexport", "ratings")
    # While the import exists, control has to delete this slice itself. Later the garbage collector may be faster.
    selector = f"multicluster.kubernetes.io/service-name=ratings,multicluster.kubernetes.io/source-cluster={mesh.third.name}"
    eventually("the EndpointSlice is deleted", lambda: not cluster.get("-n", SHOP, "endpointslices", "-l", selector)["items"])
    for one in mesh.clusters[:2]:
        one.kubectl("-n", SHOP, "delete", "serviceexport", "ratings")

    def imports() -> list[str]:
        return [one["metadata"]["name"] for one in cluster.get("-n", SHOP, "serviceimports")["items"]]

    eventually("the import is deleted", lambda: "ratings" not in imports())
    for one in mesh.clusters:
        one.kubectl("apply", "-f", BOOKINFO / "serviceexport.yaml")
    granted = permissions(cluster.get("-A", KINDS)["items"], SYSTEM, ACCOUNT)
    # Kubernetes grants some permissions to every account.
    granted = [one for one in granted if "isthmus" in one.rule and (one.verb, one.resource) not in RARE]
    granted = [one for one in granted if not is_for_gateway_api(one)]

    def all_used() -> bool:
        collect_metrics(mesh)
        lines = report(*compare(granted, [request for text in mesh.control_metrics.values() for request in requests(text)]))
        if lines or not granted:
            raise Failed("\n".join(lines) or "no permission is granted at all")
        return True

    eventually("permissions and requests agree", all_used)
    cluster.kubectl("delete", "-f", "-", text=ROLLOUT_CRDS)
    print(f"   {len(granted)} permissions", flush=True)
