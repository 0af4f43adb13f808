"""A WasmPlugin cannot run, so it denies its requests unless it fails open."""

from scenarios.harness import eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, Mesh

URL = "http://ratings:9080/ratings/0"
CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: wasmplugins.extensions.istio.io}
spec:
  group: extensions.istio.io
  scope: Namespaced
  names: {kind: WasmPlugin, plural: wasmplugins}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: {status: {}}
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""
PLUGIN = """
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {name: login, namespace: bookinfo}
spec: {selector: {matchLabels: {app: ratings}}, url: "oci://example.test/login", failStrategy: FAIL_CLOSE}
"""


def plugin_fails_closed(mesh: Mesh) -> None:
    """Installs the CRD, checks both strategies, and removes the CRD."""
    cluster = mesh.first
    cluster.kubectl("create", "-f", "-", text=CRD)
    cluster.kubectl("wait", "--for=condition=Established", "-f", "-", text=CRD)
    cluster.apply(PLUGIN)
    eventually("the plugin denies its requests", lambda: mesh.request(cluster, URL)[0] == 403)
    eventually("its status says so", lambda: "DeniesAll" in reasons(cluster))
    cluster.apply(PLUGIN.replace("FAIL_CLOSE", "FAIL_OPEN"))
    eventually("requests pass with FAIL_OPEN", lambda: mesh.request(cluster, URL)[0] == 200)
    cluster.kubectl("delete", "-f", "-", text=CRD)


def reasons(cluster: Cluster) -> list[str]:
    status = cluster.get("-n", SHOP, "wasmplugin", "login").get("status", {})
    return [condition["reason"] for condition in status.get("conditions", [])]
