"""The chart's ingress serves a Gateway and an Ingress with the certificate of a Secret."""

import json
import tempfile
from pathlib import Path

from scenarios.harness import ROOT, Failed, eventually
from scenarios.kubernetes.certificates import openssl
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, SYSTEM, Mesh
from scenarios.kubernetes.stories.upgrade import CHART

GATEWAY = ROOT / "deploy/examples/ingress/bookinfo-gateway.yaml"
# The search list completes this name, whatever the cluster domain is.
HOST = f"istio-ingressgateway.{SYSTEM}.svc"
HTTPS = {
    "port": {"number": 443, "name": "https", "protocol": "HTTPS"},
    "hosts": [HOST],
    "tls": {"mode": "SIMPLE", "credentialName": "page"},
}


def ingress(mesh: Mesh) -> None:
    """the ingress of the chart serves the page over HTTP and HTTPS, and its configuration dump has no key"""
    cluster = mesh.first
    configure(cluster, "ingress.enabled=true,ingress.replicas=1")
    cluster.kubectl("apply", "-f", GATEWAY)
    patch = json.dumps([{"op": "add", "path": "/spec/servers/-", "value": HTTPS}])
    cluster.kubectl("-n", SHOP, "patch", "gateways.networking.istio.io/bookinfo-gateway", "--type=json", "-p", patch)
    create_secret(cluster)
    cluster.wait_rollout(SYSTEM, "deploy/isthmus-ingress")
    for scheme in ["http", "https"]:
        command = ["curl", "-fsSk", "-m", "5", f"{scheme}://{HOST}/productpage"]
        eventually(f"the page over {scheme}", lambda: "ISBN" in cluster.exec(SHOP, "deploy/curl", "curl", *command))
    pod = cluster.pods(SYSTEM, "istio=ingressgateway")[0]["metadata"]["name"]
    dump = json.dumps(cluster.admin(SYSTEM, pod, "/config_dump"))
    if "credential/" not in dump or "PRIVATE KEY" in dump:
        raise Failed("the configuration dump must name the credential, without its key")
    cluster.kubectl("delete", "-f", GATEWAY)
    check_ingress_object(cluster)
    cluster.kubectl("-n", SYSTEM, "delete", "secret", "page")
    configure(cluster, "ingress.enabled=false")


def check_ingress_object(cluster: Cluster) -> None:
    rule = f"--rule={HOST}/details*=details:9080,tls=page"
    cluster.kubectl("-n", SHOP, "create", "ingress", "details", "--class=istio", rule)
    command = ["curl", "-fsSk", "-m", "5", f"https://{HOST}/details/0"]
    eventually("the path of the Ingress", lambda: "ISBN" in cluster.exec(SHOP, "deploy/curl", "curl", *command))
    address = cluster.get("-n", SYSTEM, "service/istio-ingressgateway")["status"]["loadBalancer"]["ingress"][0]["ip"]
    has_address = f"--for=jsonpath={{.status.loadBalancer.ingress[0].ip}}={address}"
    cluster.kubectl("-n", SHOP, "wait", "ingress/details", has_address)
    cluster.kubectl("-n", SHOP, "delete", "ingress/details")


def configure(cluster: Cluster, values: str) -> None:
    cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", "--set", values)


def create_secret(cluster: Cluster) -> None:
    with tempfile.TemporaryDirectory() as folder:
        openssl(Path(folder), "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=page", "-keyout", "k", "-out", "c")
        cluster.kubectl("-n", SYSTEM, "create", "secret", "tls", "page", f"--cert={folder}/c", f"--key={folder}/k")
