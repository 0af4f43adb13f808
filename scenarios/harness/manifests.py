"""Builds the objects that suites apply to a mesh."""

from typing import Any

# An object of Kubernetes, or any other parsed JSON.
Json = Any
JsonObject = dict[str, Any]

# The namespace of the demo.
NAMESPACE = "bookinfo"
API_VERSIONS = {
    **dict.fromkeys(["Service", "Secret"], "v1"),
    "ServiceExport": "multicluster.x-k8s.io/v1alpha1",
    **dict.fromkeys(["FailoverPolicy", "RateLimit"], "isthmus.dev/v1alpha1"),
    **dict.fromkeys(["AuthorizationPolicy", "PeerAuthentication", "RequestAuthentication"], "security.istio.io/v1"),
    **dict.fromkeys(["Gateway", "VirtualService", "DestinationRule", "ServiceEntry", "Sidecar"], "networking.istio.io/v1"),
    "EnvoyFilter": "networking.istio.io/v1alpha3",
    **dict.fromkeys(["TrafficExtension", "WasmPlugin"], "extensions.istio.io/v1alpha1"),
    "Telemetry": "telemetry.istio.io/v1",
    "IstioOperator": "install.istio.io/v1alpha1",
    "HTTPRoute": "gateway.networking.k8s.io/v1",
}


def manifest(kind: str, name: str, spec: JsonObject, namespace: str = NAMESPACE) -> JsonObject:
    return {"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec}
