"""A CRD that lacks the fields which name clusters widens no access. It needs an empty cluster of the test bed."""

import contextlib
import json
from collections.abc import Iterator

from scenarios.harness import Json, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_setup import AmbientNamespace
from scenarios.kubernetes.stories.removal import ambient_pods
from scenarios.kubernetes.stories.workload_namespace import manifest

SOURCE = "properties/rules/items/properties/from/items/properties/source/properties"


def removal_of_fields(mesh: Mesh) -> None:
    """with the CRDs of others, a dropped field makes its object invalid, and annotations name the clusters"""
    with ambient_pods(mesh) as own:
        policy(own)
        export(own)


def policy(own: AmbientNamespace) -> None:
    def status() -> int:
        return own.statuses("client", "echo", ["/"])["/"]

    rules = [{"from": [{"source": {"namespaces": [own.name], "clusters": ["elsewhere"]}}]}]
    written = manifest("security.istio.io/v1", "AuthorizationPolicy", "echo", {"rules": rules})
    with without_field(own, "authorizationpolicies.security.istio.io", f"{SOURCE}/clusters", written):
        own.expect("the policy denies", status, 403)
        for clusters, wanted in [(own.cluster.name, 200), ("elsewhere", 403)]:
            own.kubectl("annotate", "--overwrite", "authorizationpolicy/echo", f"isthmus.dev/source-clusters={clusters}")
            own.expect(f"the policy is for {clusters}", status, wanted)


def export(own: AmbientNamespace) -> None:
    written = manifest("multicluster.x-k8s.io/v1alpha1", "ServiceExport", "echo", {"consumers": ["elsewhere"]})
    with without_field(own, "serviceexports.multicluster.x-k8s.io", "properties/consumers", written):
        own.kubectl("annotate", "serviceexport/echo", "isthmus.dev/consumers=region:moon")
        own.expect("the annotation is read", lambda: "region moon" in str(own.get("serviceexport/echo")["status"]), True)


@contextlib.contextmanager
def without_field(own: AmbientNamespace, crd: str, field: str, written: Json) -> Iterator[None]:
    """Takes a field out of a CRD, and applies an object with that field as a client that does not validate."""

    def patch(*operations: Json) -> None:
        own.cluster.kubectl("patch", "crd", crd, "--field-manager=helm", "--type=json", "-p", json.dumps(operations))

    def apply(*options: str) -> Json:
        return json.loads(own.kubectl("apply", "--validate=false", "-o", "json", "-f", "-", *options, text=json.dumps(written)))

    versions = own.cluster.get("crd", crd)["spec"]["versions"]
    paths = [f"/spec/versions/{index}/schema/openAPIV3Schema/properties/spec/{field}" for index in range(len(versions))]
    patch(*[{"op": "remove", "path": path} for path in paths])
    try:
        eventually("the API server drops the field", lambda: apply("--dry-run=server")["spec"] != written["spec"])
        apply()
        own.expect("the status says so", lambda: "has dropped it" in str(own.get(crd, "echo")["status"]), True)
        yield
    finally:
        patch({"op": "replace", "path": "/spec/versions", "value": versions})
    own.kubectl("delete", crd, "echo")
