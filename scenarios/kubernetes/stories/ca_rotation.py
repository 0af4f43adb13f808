"""A cluster's certificate authority is replaced while it serves other clusters: no request fails, invalid ones are rejected."""

import json
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

from scenarios.harness import ROOT, Failed, Json, Skipped, eventually
from scenarios.kubernetes.certificates import FILES, LEAF_EXTENSIONS, SECRET, Root, key_id, replace_secret, revocation_list
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, SYSTEM, Mesh
from scenarios.kubernetes.stories import workload_api
from scenarios.kubernetes.stories.upgrade import CHART, restart_deployments, serve_everywhere, serve_only_from

# Seconds for which a new authority is announced and for which leaf certificates are valid here: the chart allows little less.
ANNOUNCE, LEAF_TTL = 40, 600
# Leaf certificates are renewed at half of their validity, with jitter.
RENEWAL = LEAF_TTL * 0.7
# Until control has read the Secret, and this has asked control.
DETECTION = 40

Files = dict[str, str]


def ca_rotation(mesh: Mesh) -> None:
    """an authority made by openssl takes over under load, then one of the same root, then one of another root: no request to
    or from the cluster fails, and certificates are renewed in time; an invalid one is rejected, a missing one is reported;
    a revoked certificate is replaced; `trust rotate` retires the old authorities, returns to a self-signed root, and replaces
    that while control is replaced; `federation rotate-key` replaces the federation key"""
    if not mesh.options.authority:
        raise Skipped("needs --authority, and half an hour")
    server, client = mesh.second, mesh.first
    serve_only_from(mesh, server)
    server.scale(SHOP, 0, "deployment", "ratings-v1")
    set_lifetimes(server)
    with tempfile.TemporaryDirectory() as folder:
        root, other_root = Root(Path(folder, "root")), Root(Path(folder, "other"))
        secret = Secret(mesh, server, Path(folder))
        load = mesh.load(client, "details")
        first = root.intermediate(server.name)
        secret.takes_over(first)
        invalid(secret, root, other_root, first)
        missing(secret, first)
        secret.takes_over(root.intermediate(server.name), meanwhile=lambda: replace_control_replica(server))
        last = other_root.intermediate(server.name)
        secret.takes_over(last)
        all_renewed(server, last)
        revoke(secret, last)
        rotate_roots(mesh, server, client)
        rotate_federation_key(mesh, server, client)
        load.finish()
    server.scale(SHOP, 2, "deployment", "ratings-v1")
    serve_everywhere(mesh)


class Secret:
    """The Secret `cacerts` of one cluster, and what control does with its content."""

    def __init__(self, mesh: Mesh, cluster: Cluster, folder: Path) -> None:
        self.mesh, self.cluster, self.folder = mesh, cluster, folder

    def replace(self, files: Files) -> None:
        replace_secret(self.cluster, SYSTEM, files, self.folder)

    def wait_finding(self, text: str, seconds: float = DETECTION) -> Json:
        """Waits until check reports this of the signing authority, and returns the finding."""

        def find() -> list[Json]:
            findings = [one for one in check(self.mesh, self.cluster) if one["what"] == "Signing"]
            found = [one for one in findings if text in one["why"]]
            if not found:
                raise Failed(f"check reports {findings}")
            return found

        return eventually(f"check reports {text!r}", find, seconds)[0]

    def takes_over(self, files: Files, meanwhile: Callable[[], None] | None = None) -> None:
        """Replaces the authority. It is announced, then signs; calls succeed both ways, and check finds nothing."""
        self.replace(files)
        self.wait_finding(f"Secret {SYSTEM}/{SECRET} is announced")
        if meanwhile:
            meanwhile()
        self.signs(files, ANNOUNCE + DETECTION)

    def signs(self, files: Files, seconds: float) -> None:
        self.wait_finding(f"Secret {SYSTEM}/{SECRET} signs", seconds)
        # Check has asked one replica of control. The other may have read the Secret up to ten seconds later.
        eventually("the authority signs for a new pod", lambda: check_signer(self.cluster, files), DETECTION)
        check_outbound_calls(self.mesh, self.cluster)
        eventually("check finds nothing", lambda: self.mesh.isthmus(self.cluster, "check"))


def check_signer(cluster: Cluster, files: Files) -> str:
    """A new pod gets a certificate that this authority signed. Returns its name."""
    pod = restarted_pod(cluster)
    signer = signer_of(cluster, pod)
    if signer != key_id(files):
        raise Failed(f"the certificate of {pod} is signed by {signer}, not by {key_id(files)}")
    return pod


def invalid(secret: Secret, root: Root, other_root: Root, valid: Files) -> None:
    """Invalid files are rejected with Secret, entry, reason and remedy; the old authority keeps signing, also after a restart."""
    name, other = secret.cluster.name, other_root.intermediate(secret.cluster.name)
    reason = ""
    for entry, reason, files in [
        ("ca-key.pem", "it contains no private key", valid | {"ca-key.pem": "garbage\n"}),
        ("ca-key.pem", "it is not the key of ca-cert.pem", valid | {"ca-key.pem": other["ca-key.pem"]}),
        ("ca-cert.pem", "expired", root.intermediate(name, days=-1)),
        ("ca-cert.pem", "is not a certificate authority (CA:FALSE)", root.intermediate(name, extensions=LEAF_EXTENSIONS)),
        ("cert-chain.pem", "it does not lead to root-cert.pem", valid | {"root-cert.pem": other["root-cert.pem"]}),
        ("cert-chain.pem", "it is not valid PEM", valid | {"cert-chain.pem": "-----BEGIN CERTIFICATE-----\nx\n"}),
        ("root-cert.pem", "it is missing", {name: valid[name] for name in FILES if name != "root-cert.pem"}),
    ]:
        secret.replace(files)
        found = secret.wait_finding(reason)
        if f"Secret {SYSTEM}/{SECRET}, entry {entry}" not in found["why"] or not found["remedy"]:
            raise Failed(f"the Secret is not named, or there is no remedy: {found}")
        wait_event(secret.cluster, reason)
    replace_control_replica(secret.cluster)
    secret.wait_finding(reason)
    check_signer(secret.cluster, valid)
    check_outbound_calls(secret.mesh, secret.cluster)
    secret.replace(valid)
    secret.signs(valid, DETECTION)


def missing(secret: Secret, valid: Files) -> None:
    """A deleted Secret is reported; the authority that it held keeps signing until the Secret is back."""
    secret.cluster.kubectl("-n", SYSTEM, "delete", "secret", SECRET)
    secret.wait_finding(f"there is no certificate authority in Secret {SYSTEM}/{SECRET}")
    check_signer(secret.cluster, valid)
    secret.replace(valid)
    secret.signs(valid, DETECTION)


def all_renewed(cluster: Cluster, files: Files) -> None:
    """Pods that were not restarted have renewed their certificates too."""

    def renewed() -> bool:
        pods = [pod["metadata"]["name"] for pod in cluster.get("-n", SHOP, "pods")["items"]]
        old = {pod: signer for pod in pods if (signer := signer_of(cluster, pod)) != key_id(files)}
        if old:
            raise Failed(f"not renewed: {old}")
        return True

    eventually("the last authority has signed all certificates", renewed, RENEWAL)


def revoke(secret: Secret, files: Files) -> None:
    """A pod whose certificate is on the list in the Secret gets a new one long before its renewal, and calls with that."""
    mesh, cluster = secret.mesh, secret.cluster
    with workload_api.client_pod(mesh, cluster):
        stolen = workload_api.fetch_certificate(cluster)
        secret.replace(files | {"ca-crl.pem": revocation_list(files, stolen)})
        eventually("the pod has a new certificate", lambda: workload_api.fetch_certificate(cluster) != stolen, 2 * DETECTION)
        call = ["curl", "-fsS", "-m", "5", "http://ratings:9080/ratings/0"]
        eventually("another cluster answers the pod", lambda: cluster.exec(SHOP, workload_api.POD, "curl", *call))
    eventually("check finds nothing", lambda: mesh.isthmus(cluster, "check"))


def rotate_roots(mesh: Mesh, cluster: Cluster, peer: Cluster) -> None:
    """Rotates from a plugged-in authority, whose predecessors are still trusted, to two self-signed roots in turn."""
    rotation_fails(mesh, cluster, "remove it first", "--self-signed")
    rotate(mesh, cluster, peer, "cacerts")
    cluster.kubectl("-n", SYSTEM, "delete", "secret", SECRET)
    rotation_fails(mesh, cluster, "use --self-signed")
    rotate(mesh, cluster, peer, "own", "--self-signed")
    rotation_fails(mesh, cluster, "still signs and is not retired", "--timeout=1s")
    cluster.kubectl("-n", SYSTEM, "rollout", "restart", "deployment/isthmus-control")
    cluster.wait_rollout(SYSTEM, "deployment/isthmus-control")
    rotate(mesh, cluster, peer, "own")
    eventually("check finds nothing", lambda: mesh.isthmus(cluster, "check"))


def rotate(mesh: Mesh, cluster: Cluster, peer: Cluster, source: str, *options: str) -> None:
    """After a rotation the peer knows only the new root, pods are injected and start, and calls succeed."""
    new = mesh.isthmus.rows(cluster, "trust", "rotate", cluster.name, "--timeout=5m", *options)["root"]

    def is_only_root() -> bool:
        roots = next(row["roots"] for row in mesh.isthmus.rows(peer, "trust", "show") if row["cluster"] == cluster.name)
        if [(root["fingerprint"], root["source"], root["unconfirmed"]) for root in roots] != [(new, source, [])]:
            raise Failed(f"{peer.name} shows {roots}")
        return True

    eventually(f"{new} is the only root of {cluster.name}", is_only_root)
    signer_of(cluster, restarted_pod(cluster))
    check_outbound_calls(mesh, cluster)


def rotate_federation_key(mesh: Mesh, cluster: Cluster, peer: Cluster) -> None:
    """After the rotation the peer knows only the new key, with which the other replica of control signs too."""
    new = mesh.isthmus.rows(cluster, "federation", "rotate-key", cluster.name, "--timeout=5m")["key"]
    known = next(row for row in mesh.isthmus.rows(peer, "federation", "status") if row["cluster"] == cluster.name)
    if known["key"] != new or known["retiring_key"]:
        raise Failed(f"{peer.name} shows {known}")
    replace_control_replica(cluster)
    eventually("check finds nothing", lambda: mesh.isthmus(cluster, "check"))


def rotation_fails(mesh: Mesh, cluster: Cluster, reason: str, *options: str) -> None:
    try:
        mesh.isthmus(cluster, "trust", "rotate", cluster.name, *options)
    except Failed as error:
        if reason not in str(error):
            raise
    else:
        raise Failed(f"the rotation succeeded, and should fail with {reason!r}")


def set_lifetimes(cluster: Cluster) -> None:
    """Shortens certificates and announcements. Pods restart, because their certificates were issued for longer."""
    values = ["--set", f"control.leafTtlSeconds={LEAF_TTL}", "--set", f"control.announceSeconds={ANNOUNCE}"]
    wait = ["--wait", "--timeout=180s"]
    cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", *values, *wait)
    restart_deployments(cluster)


def replace_control_replica(cluster: Cluster) -> None:
    pod = cluster.pods(SYSTEM, "app.kubernetes.io/component=control")[0]["metadata"]["name"]
    cluster.kubectl("-n", SYSTEM, "delete", "pod", pod, "--wait=true")
    cluster.wait_rollout(SYSTEM, "deployment/isthmus-control")


def restarted_pod(cluster: Cluster) -> str:
    """Restarts `details` and returns one of its new pods."""
    before = {pod["metadata"]["uid"] for pod in cluster.pods(SHOP, "app=details")}
    cluster.kubectl("-n", SHOP, "rollout", "restart", "deployment/details-v1")
    cluster.wait_rollout(SHOP, "deployment/details-v1")
    new = [pod for pod in cluster.pods(SHOP, "app=details") if pod["metadata"]["uid"] not in before]
    return str(new[0]["metadata"]["name"])


def signer_of(cluster: Cluster, pod: str) -> str:
    """Returns the identifier of the key that signed a pod's certificate."""
    rows = cluster.admin(SHOP, pod, "/certificates")
    return next(str(row["authority"]) for row in rows if row["certificate"] == "leaf")


def check_outbound_calls(mesh: Mesh, cluster: Cluster) -> None:
    """Other clusters answer calls of this one."""
    _, server = mesh.served_by(cluster, "ratings")
    if server == cluster.name:
        raise Failed(f"{server} serves its own ratings")


def check(mesh: Mesh, cluster: Cluster) -> list[Json]:
    """Returns all findings of check, also when there are errors."""
    command = [*mesh.isthmus.command(cluster), "check", "-o", "json"]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=180, cwd=ROOT)
    findings: list[Json] = json.loads(ran.stdout)
    return findings


def wait_event(cluster: Cluster, text: str) -> None:
    """The Secret has an Event with the same reason."""

    def find() -> list[Json]:
        events = cluster.get("-n", SYSTEM, "events.events.k8s.io")["items"]
        return [one for one in events if one["regarding"]["name"] == SECRET and text in one["note"]]

    eventually(f"an Event of the Secret has {text!r}", find)
