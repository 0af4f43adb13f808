"""The real cert-manager and Vault, each with an intermediate certificate below a root, so that a cluster's CA is the third."""

import base64
import contextlib
import json
import secrets
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from scenarios.harness import ROOT, eventually, run
from scenarios.kubernetes.certificates import Root
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.mesh import SYSTEM

EXAMPLES = ROOT / "deploy/examples/issuers"
# The address of the network between the nodes. A cluster still reaches it while it is cut off from other clusters.
FABRIC = "10.200.255.254"
VAULT_PORT = 8200
# Vault dates a certificate back by this many seconds, and signs none that would be older than its own.
VAULT_BACKDATE = 30


def directory() -> Path:
    """Returns the directory with the programs and images that the test bed has built."""
    return Path(run([BED / "issuers/build", "directory"]).strip())


@contextlib.contextmanager
def running(name: str, *command: object) -> Iterator[None]:
    """Runs a program for the time of a `with` block, with a log beside the programs."""
    with (
        (directory() / f"{name}.log").open("w") as log,
        subprocess.Popen([str(word) for word in command], stdout=log, stderr=log) as process,
    ):
        try:
            yield
        finally:
            process.terminate()


def create(cluster: Cluster, *arguments: object) -> None:
    """Does what `kubectl create` does, also if an earlier run has left the object."""
    cluster.apply(cluster.kubectl("create", *arguments, "--dry-run=client", "-o", "yaml"))


class CertManager:
    """Issues the CA of one cluster, with a new key each time."""

    entry = "tls.crt"

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    @contextlib.contextmanager
    def started(self, root: Root) -> Iterator[None]:
        self.cluster.kubectl("apply", "--server-side", "-f", directory() / "crds")
        self.cluster.kubectl("wait", "--for=condition=Established", "-f", directory() / "crds")
        files = root.intermediate("cert-manager")
        entries = [f"--from-literal=tls.crt={files['cert-chain.pem']}", f"--from-literal=tls.key={files['ca-key.pem']}"]
        create(self.cluster, "namespace", "cert-manager")
        create(self.cluster, "-n", "cert-manager", "secret", "generic", "company", *entries)
        issuer = {"apiVersion": "cert-manager.io/v1", "kind": "ClusterIssuer", "metadata": {"name": "company"}}
        self.cluster.apply(json.dumps(issuer | {"spec": {"ca": {"secretName": "company"}}}))
        with running("cert-manager", directory() / "bin/cert-manager", self.cluster.kubeconfig):
            self.cluster.kubectl("apply", "-f", EXAMPLES / "cert-manager.yaml")
            yield

    def renew(self) -> None:
        """Sets the condition that `cmctl renew` sets."""
        condition = {"type": "Issuing", "status": "True", "reason": "ManuallyTriggered"}
        patch = json.dumps([{"op": "add", "path": "/status/conditions/-", "value": condition}])
        self.cluster.kubectl("-n", SYSTEM, "patch", "certificate/cacerts", "--subresource=status", "--type=json", "-p", patch)


class Vault:
    """Issues the CA of one cluster, always for the same key."""

    entry = "ca-cert.pem"

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster = cluster
        self.folder = folder
        self.program = [BED / "exec", "fabric", directory() / "vault/bin/vault"]
        self.address = f"https://{FABRIC}:{VAULT_PORT}"
        self.token = secrets.token_hex()

    def command(self, *arguments: object, text: str | None = None) -> str:
        environment = {"VAULT_ADDR": self.address, "VAULT_TOKEN": self.token, "VAULT_CACERT": str(self.folder / "vault-ca.pem")}
        return run([*self.program, *arguments], text=text, environment=environment)

    @contextlib.contextmanager
    def started(self, root: Root) -> Iterator[None]:
        for image in ["openssl", "vault", "kubectl"]:
            archive = directory() / f"images/{image}.tar"
            run([BED / "exec", self.cluster.name, "n1", "ctr", "-n", "k8s.io", "images", "import", archive])
        tls = ["-dev-tls", f"-dev-tls-san={FABRIC}", f"-dev-tls-cert-dir={self.folder}"]
        token = ["-dev-no-store-token", f"-dev-root-token-id={self.token}"]
        with running("vault", *self.program, "server", f"-dev-listen-address={FABRIC}:{VAULT_PORT}", *tls, *token):
            eventually("Vault is unsealed", lambda: self.command("token", "lookup"), pause=2)
            files = root.intermediate("vault")
            self.command("secrets", "enable", "pki")
            self.command("write", "pki/config/ca", "pem_bundle=-", text=files["ca-key.pem"] + files["cert-chain.pem"])
            self.enable_login()
            time.sleep(VAULT_BACKDATE)
            self.install_example()
            yield

    def enable_login(self) -> None:
        """Lets Vault review the tokens of the cluster's service accounts."""
        cluster = self.cluster
        create(cluster, "-n", "default", "serviceaccount", "vault")
        create(cluster, "clusterrolebinding", "vault", "--clusterrole=system:auth-delegator", "--serviceaccount=default:vault")
        server = cluster.get("-n", "default", "endpointslice/kubernetes")
        settings = {
            "kubernetes_host": f"https://{server['endpoints'][0]['addresses'][0]}:{server['ports'][0]['port']}",
            "kubernetes_ca_cert": cluster.get("-n", "default", "configmap/kube-root-ca.crt")["data"]["ca.crt"],
            "token_reviewer_jwt": cluster.kubectl("-n", "default", "create", "token", "vault", "--duration=6h").strip(),
            "disable_local_ca_jwt": True,
        }
        self.command("auth", "enable", f"-path={cluster.name}", "kubernetes")
        self.command("write", f"auth/{cluster.name}/config", "-", text=json.dumps(settings))

    def install_example(self) -> None:
        """Takes the steps of docs/security/issuers.md."""
        account = ["bound_service_account_names=vault-ca", f"bound_service_account_namespaces={SYSTEM}", "audience=vault"]
        self.command("policy", "write", "isthmus-ca", EXAMPLES / "vault-policy.hcl")
        self.command("write", f"auth/{self.cluster.name}/role/isthmus-ca", *account, "token_policies=isthmus-ca", "token_ttl=5m")
        settings = [
            f"--from-literal=CLUSTER={self.cluster.name}",
            f"--from-literal=VAULT_ADDR={self.address}",
            f"--from-file=VAULT_CACERT_BYTES={self.folder / 'vault-ca.pem'}",
        ]
        create(self.cluster, "-n", SYSTEM, "configmap", "vault-ca", *settings)
        self.cluster.kubectl("apply", "-f", EXAMPLES / "vault.yaml")
        self.renew()

    def renew(self) -> None:
        self.cluster.kubectl("-n", SYSTEM, "create", "job", f"vault-ca-{secrets.token_hex(4)}", "--from=cronjob/vault-ca")


Issuer = CertManager | Vault


def issued_pem(issuer: Issuer) -> str:
    """Returns the entry of the Secret cacerts that begins with the cluster's CA."""
    return base64.b64decode(issuer.cluster.get("-n", SYSTEM, "secret/cacerts")["data"][issuer.entry]).decode()
