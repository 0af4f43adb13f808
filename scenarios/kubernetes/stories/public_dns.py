"""The ingresses of two clusters are the name servers of a public name, behind Unbound and BIND."""

import json
import subprocess
import tempfile
import time
from pathlib import Path

from scenarios.harness import Failed, Json, eventually, run
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.resolvers import HOST, RESOLVERS, ZONE, Resolvers, name_server_of
from scenarios.kubernetes.stories import install
from scenarios.kubernetes.stories.upgrade import CHART
from scenarios.kubernetes.visitors import Visitors
from scenarios.readiness.credentials import certificate

TTL = 20
# After the TTL, new visitors must be served within this time.
GRACE_SECONDS = 10


def public_dns(mesh: Mesh) -> None:
    """the chart's values and the records that check prints give a name that outlives a cluster, and one that loses its ingress"""
    if not mesh.first.kubectl("get", "namespace", SYSTEM, "--ignore-not-found"):
        install.install(mesh)
        install.join(mesh)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        resolvers = Resolvers(folder, [str(BED / "exec"), "fabric"])
        roots = folder / "roots.pem"
        roots.write_text("".join(publish(mesh, cluster, folder) for cluster in mesh.clusters))
        eventually("all clusters serve the name", lambda: ", ".join(sorted(one.name for one in mesh.clusters)) in status(mesh))
        with resolvers.running([]):
            records = [line for finding in check(mesh, resolvers) for line in finding.get("lines", "").splitlines()]
        with resolvers.running(records):
            findings = check(mesh, resolvers)
            if [finding["severity"] for finding in findings] != ["ok"]:
                raise Failed(f"check does not accept its own records: {findings}")
        for resolver in RESOLVERS:
            for fault in ["cluster", "ingress"]:
                with resolvers.running(records), Visitors(resolvers, roots) as visitors:
                    lose(mesh, visitors, resolver, fault)
    for cluster in mesh.clusters:
        cluster.kubectl("-n", SYSTEM, "delete", "secret/www", "gateways.networking.istio.io/www", "virtualservice/www")


def publish(mesh: Mesh, cluster: Cluster, folder: Path) -> str:
    """Gives a cluster the zone and the host. Returns its certificate."""
    servers = {one.name: name_server_of(one.name) for one in mesh.clusters}
    ingress = {"enabled": True, "replicas": 1, "dns": {"zone": ZONE, "clusters": servers, "names": {"www": HOST}}}
    (folder / "values.yaml").write_text(json.dumps({"ingress": ingress}))
    if cluster is mesh.last:
        mesh.isthmus(cluster, "upgrade", "--values", folder / "values.yaml", "--image", mesh.image)
    else:
        cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", "--values", folder / "values.yaml")
    secret = certificate(HOST, cluster.name, days=1)
    port = {"number": 443, "name": "https", "protocol": "HTTPS"}
    server = {"port": port, "hosts": [HOST], "tls": {"mode": "SIMPLE", "credentialName": "www"}}
    routes = {"hosts": [HOST], "gateways": ["www"], "http": [{"directResponse": {"status": 200}}]}
    objects: list[tuple[str, str, Json]] = [
        ("v1", "Secret", {"type": "kubernetes.io/tls", "stringData": secret}),
        ("networking.istio.io/v1", "Gateway", {"spec": {"selector": {"istio": "ingressgateway"}, "servers": [server]}}),
        ("networking.istio.io/v1", "VirtualService", {"spec": routes}),
    ]
    for api_version, kind, fields in objects:
        metadata = {"name": "www", "namespace": SYSTEM}
        cluster.apply(json.dumps({"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}))
    return str(secret["tls.crt"])


def status(mesh: Mesh) -> str:
    """Returns the line of the name in the status."""
    return next((line for line in mesh.isthmus(mesh.first, "status").splitlines() if line.startswith(f"www.{ZONE}")), "")


def check(mesh: Mesh, resolvers: Resolvers) -> list[dict[str, str]]:
    command = resolvers.with_resolver(mesh.isthmus.binary, "--kubeconfig", str(mesh.first.kubeconfig), "check", "-o", "json")
    output = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False).stdout
    return [finding for finding in json.loads(output) if finding["what"] == "Public DNS"]


def address_of(cluster: Cluster) -> str:
    return str(cluster.get("-n", SYSTEM, "service/istio-ingressgateway")["status"]["loadBalancer"]["ingress"][0]["ip"])


def lose(mesh: Mesh, visitors: Visitors, resolver: str, fault: str) -> None:
    clusters = {address_of(cluster): cluster for cluster in mesh.clusters}
    visitors.wait_until(lambda visit: not visit.failure, since=0)
    address = visitors.fresh_address(resolver, TTL)
    victim = clusters[address]
    since = time.monotonic()
    if fault == "cluster":
        run([BED / "fault", victim.name, "cut"])
    else:
        victim.scale(SYSTEM, 0, "deploy/isthmus-ingress")
        victim.kubectl("-n", SYSTEM, "delete", "pods", "-l", "istio=ingressgateway", "--force", "--grace-period=0")
    try:
        visitors.wait_until(lambda visit: not visit.failure and visit.address != address, since + TTL)
    finally:
        run([BED / "fault", victim.name, "heal"])
        victim.scale(SYSTEM, 1, "deploy/isthmus-ingress")
    seconds = visitors.recovery(resolver, since)
    print(
        f"   after the loss of the {fault} {victim.name}, the visitors of {resolver} are served within {seconds:.1f} s", flush=True
    )
    if seconds > TTL + GRACE_SECONDS:
        raise Failed(f"that is more than the TTL and {GRACE_SECONDS} s")
    victim.wait_rollout(SYSTEM, "deploy/isthmus-ingress")
    eventually(f"{victim.name} serves again", lambda: status(mesh).endswith(" -"))
