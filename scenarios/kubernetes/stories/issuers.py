"""The examples for cert-manager and Vault renew the CAs of two clusters many times, while the clusters call each other."""

import json
import re
import shutil
import tempfile
import time
from pathlib import Path

from scenarios.harness import Failed, Json, eventually, run
from scenarios.kubernetes.certificates import Root
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.ca_rotation import check
from scenarios.kubernetes.stories.clusterset_setup import wait_until_alive
from scenarios.kubernetes.stories.issuer_programs import CertManager, Issuer, Vault, directory, issued_pem
from scenarios.kubernetes.stories.rollouts_setup import install_mesh
from scenarios.kubernetes.traffic import Traffic, judge

NAMESPACE = "issuers"
RENEWALS = 20
RENEWAL_WHILE_CUT_OFF = 3
# The shortest announcement that the chart allows, and the interval at which control reads the Secret, in seconds.
ANNOUNCE = 30
SYNC = 10
# Control keeps this many roots that no process uses any more, the signer included.
KEPT_ROOTS = 8


def issuers(mesh: Mesh) -> None:
    """cert-manager renews one cluster's CA 20 times with new keys, and Vault the other's with the same key, once while the
    clusters are cut off from each other: no request fails, the roots stay few, and nothing warns of an expiry"""
    # Certificates keep their lifetime of a day, so no root makes room by expiring.
    install_mesh(mesh, "control.replicas=2", f"control.announceSeconds={ANNOUNCE}")
    traffic = start_traffic(mesh)
    senders = [cluster.name for cluster in mesh.clusters]
    since = traffic.wait_settled(senders)
    with tempfile.TemporaryDirectory() as folder:
        root = Root(Path(folder, "root"))
        cert_manager = CertManager(mesh.first)
        vault = Vault(mesh.second, Path(folder))
        with cert_manager.started(root), vault.started(root):
            wait_signing(cert_manager, vault)
            roots_with_vault = len(roots(vault.cluster))
            for number in range(1, RENEWALS + 1):
                if number == RENEWAL_WHILE_CUT_OFF:
                    traffic.check(since, senders)
                    since = renew_while_cut_off(mesh, traffic, cert_manager, vault)
                else:
                    renew(cert_manager, vault)
                wait_signing(cert_manager, vault)
                print(f"   renewal {number}: roots {[len(roots(cluster)) for cluster in mesh.clusters]}", flush=True)
    traffic.check(since, senders)
    eventually("new keys leave few roots", lambda: len(roots(cert_manager.cluster)) <= KEPT_ROOTS)
    eventually("the same key adds no root", lambda: len(roots(vault.cluster)) == roots_with_vault)
    for cluster in mesh.clusters:
        start_server(mesh, cluster, "late")
        eventually("check finds no fault of a certificate", lambda: has_sound_certificates(mesh, cluster), pause=5)
        cluster.kubectl("delete", "namespace", NAMESPACE, "--wait=false")


def renew_while_cut_off(mesh: Mesh, traffic: Traffic, cert_manager: CertManager, vault: Vault) -> float:
    """The same key signs at once, and a new key waits for the other cluster. Returns when the clusters called each other again."""
    cut_at = time.time()
    run([BED / "fault", vault.cluster.name, "loss", 100])
    try:
        renew(cert_manager, vault)
        wait_signing(vault)
        # No event shows that something does not happen.
        time.sleep(ANNOUNCE + 3 * SYNC)
        if issued(cert_manager) not in roots(cert_manager.cluster)[1:]:
            raise Failed("a new key should stay announced while the other cluster cannot know it")
    finally:
        run([BED / "fault", vault.cluster.name, "loss", 0])
    wait_until_alive(mesh)
    healed_at = traffic.wait_settled([cluster.name for cluster in mesh.clusters])
    local = [one for one in traffic.results(cut_at) if one.url == url_of(one.sender)]
    print(f"   inside the clusters while cut off: {judge(local)}", flush=True)
    return healed_at


def renew(*programs: Issuer) -> None:
    """Waits until each issuer has written another certificate."""
    before = {issued(issuer) for issuer in programs}
    for issuer in programs:
        issuer.renew()
    for issuer in programs:
        eventually(f"{issuer.cluster.name} has a new CA in cacerts", lambda: issued(issuer) not in before, pause=4)


def wait_signing(*programs: Issuer) -> None:
    for issuer in programs:
        certificate = eventually(f"{issuer.cluster.name} has the Secret cacerts", lambda: issued(issuer), pause=4)
        eventually(f"the new CA of {issuer.cluster.name} signs", lambda: roots(issuer.cluster)[0] == certificate, pause=4)


def issued(issuer: Issuer) -> str:
    return certificates_in(issued_pem(issuer))[0]


def roots(cluster: Cluster) -> list[str]:
    """Returns the roots of a cluster, the signer first."""
    return certificates_in("".join(cluster.get("-n", SYSTEM, "configmap/isthmus-roots")["data"].values()))


def certificates_in(pem: str) -> list[str]:
    return re.findall(r"BEGIN CERTIFICATE-+([^-]+)", pem.replace("\n", ""))


def has_sound_certificates(mesh: Mesh, cluster: Cluster) -> bool:
    subjects = {"Signing", "Certificate authority", "Certificates", "Roots"}
    findings = [one for one in check(mesh, cluster) if one["what"] in subjects]
    if {one["what"] for one in findings} != subjects or any(one["severity"] != "ok" for one in findings):
        raise Failed(f"check reports {findings}")
    return True


def url_of(cluster: str) -> str:
    return f"http://{cluster}.{NAMESPACE}.svc.clusterset.local:8080/hostname"


def start_traffic(mesh: Mesh) -> Traffic:
    """Gives each cluster a server with the cluster's name, and a sender that calls all servers."""
    traffic = Traffic(directory() / "results")
    shutil.rmtree(traffic.directory, ignore_errors=True)
    traffic.directory.mkdir()
    run([BED / "load", directory() / "images/traffic.tar"])
    urls = [url_of(cluster.name) for cluster in mesh.clusters]
    for cluster in mesh.clusters:
        cluster.kubectl("delete", "namespace", NAMESPACE, "--ignore-not-found")
        cluster.kubectl("create", "namespace", NAMESPACE)
        cluster.kubectl("label", "namespace", NAMESPACE, "istio-injection=enabled")
        start_server(mesh, cluster, cluster.name)
        # The port is opaque and the server closes each connection. So each request has a handshake, and none is retried.
        service = {"selector": {"app": cluster.name}, "ports": [{"name": "tcp", "port": 8080}]}
        apply(cluster, "v1", "Service", cluster.name, spec=service)
        apply(cluster, "multicluster.x-k8s.io/v1alpha1", "ServiceExport", cluster.name)
        apply(cluster, "v1", "Pod", "sender", spec=traffic.pod_spec(cluster.name, mesh.options.rate, urls))
    return traffic


def start_server(mesh: Mesh, cluster: Cluster, name: str) -> None:
    container = {"name": "app", "image": mesh.client, "command": ["httpd", "-f", "-p", "8080", "-h", "/etc"]}
    apply(cluster, "v1", "Pod", name, spec={"containers": [container]})
    cluster.kubectl("-n", NAMESPACE, "wait", "--for=condition=Ready", f"pod/{name}", "--timeout=180s")
    if not cluster.admin(NAMESPACE, name, "/certificates"):
        raise Failed(f"the sidecar of {name} has no certificate")


def apply(cluster: Cluster, api_version: str, kind: str, name: str, **fields: Json) -> None:
    metadata = {"name": name, "namespace": NAMESPACE, "labels": {"app": name}}
    text = json.dumps({"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields})
    # A new namespace takes pods only once it has its service account.
    eventually(f"{kind} {name} is accepted", lambda: cluster.apply(text), pause=2)
