"""Kiali, on two clusters and one Prometheus, returns the graph that its page draws."""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scenarios.harness import ROOT, Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP
from scenarios.monitoring.servers import Prometheus, free_port, get_json, go_build, running

MODULE, VERSION = "github.com/kiali/kiali", "v1.82.0"
# Kiali waits for all of Istio's kinds. A cluster that had Istio has their definitions.
KINDS = {
    "networking.istio.io/v1beta1": "DestinationRule Gateway ServiceEntry Sidecar VirtualService WorkloadEntry WorkloadGroup",
    "networking.istio.io/v1alpha3": "EnvoyFilter",
    "security.istio.io/v1beta1": "AuthorizationPolicy PeerAuthentication RequestAuthentication",
    "telemetry.istio.io/v1alpha1": "Telemetry",
    "extensions.istio.io/v1alpha1": "WasmPlugin",
}


def build(work: Path) -> Path:
    return go_build(MODULE, VERSION, work)


def definition(api_version: str, kind: str) -> Json:
    group, version = api_version.split("/")
    plural = "gateways" if kind == "Gateway" else f"{kind.lower()}s".replace("ys", "ies")
    versions = [{"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}]
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": spec,
    }


def define_kinds(cluster: Cluster) -> None:
    definitions = [definition(version, kind) for version, kinds in KINDS.items() for kind in kinds.split()]
    existing = {one["metadata"]["name"] for one in cluster.get("crd")["items"]}
    definitions = [one for one in definitions if one["metadata"]["name"] not in existing]
    cluster.apply(json.dumps({"apiVersion": "v1", "kind": "List", "items": definitions}))
    cluster.kubectl("wait", "--for=condition=Established", "crd", "--all")


@contextmanager
def remote_secret(cluster: Cluster) -> Iterator[None]:
    """Puts a kubeconfig where Kiali's pod has those of other clusters. No setting changes that place."""
    directory = Path("/kiali-remote-cluster-secrets") / cluster.name
    directory.mkdir(parents=True)
    try:
        (directory / cluster.name).symlink_to(cluster.kubeconfig)
        yield
    finally:
        (directory / cluster.name).unlink()
        os.removedirs(directory)


def configure(prometheus: Prometheus, home: Cluster, port: int, work: Path) -> Path:
    """Sets only what Kiali needs outside a pod. All that concerns the mesh has its default."""
    (work / "console").mkdir(exist_ok=True)
    config = {
        "auth": {"strategy": "anonymous"},
        "login_token": {"signing_key": "0123456789abcdef"},
        "deployment": {"remote_secret_path": str(home.kubeconfig)},
        "server": {
            "address": "127.0.0.1",
            "port": port,
            "static_content_root_directory": str(work / "console"),
            "observability": {"metrics": {"enabled": False}},
        },
        "external_services": {
            "prometheus": {"url": prometheus.url},
            **{name: {"enabled": False} for name in ["custom_dashboards", "grafana", "tracing"]},
        },
    }
    (work / "kiali.yaml").write_text(json.dumps(config))
    return work / "kiali.yaml"


def check(program: Path, prometheus: Prometheus, clusters: list[Cluster], work: Path) -> None:
    (east, west), port = clusters, free_port()
    expected = {f"curl-v1@{west.name} → echo-v1@{east.name} {protocol}, mTLS 100 %" for protocol in ["http", "grpc", "tcp"]}

    def edges() -> set[str]:
        graph = get_json(f"http://127.0.0.1:{port}/api/namespaces/graph", namespaces=SHOP, graphType="workload", duration="60s")[
            "elements"
        ]
        nodes = {node["data"]["id"]: node["data"] for node in graph["nodes"]}
        found = {describe(edge["data"], nodes) for edge in graph["edges"]}
        if not expected <= found:
            raise Failed(f"its edges are {sorted(found)}")
        return found

    for cluster in clusters:
        define_kinds(cluster)
        cluster.kubectl("create", "namespace", "istio-system")
    east.kubectl("apply", "-f", ROOT / "deploy/kiali/istiod.yaml")
    east.kubectl("-n", "istio-system", "set", "env", "deployment/istiod", f"CLUSTER_ID={east.name}")
    with remote_secret(west), running([program, "-config", configure(prometheus, east, port, work)], work / "kiali.log"):
        print("Kiali's graph:", *sorted(eventually("Kiali's graph of both clusters", edges, seconds=90)), sep="\n  ", flush=True)


def describe(edge: Json, nodes: dict[str, Json]) -> str:
    def name(node: Json) -> str:
        marks = "".join(f" ({mark})" for mark in ["isOutOfMesh", "isDead"] if node.get(mark))
        return f"{node.get('workload') or node.get('service')}@{node['cluster']}{marks}"

    return f"{name(nodes[edge['source']])} → {name(nodes[edge['target']])} {edge['traffic']['protocol']}, mTLS {edge.get('isMTLS', 0)} %"
