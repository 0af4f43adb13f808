"""Certificate authorities made by openssl as Istio's "Plug in CA Certificates" describes: a root, an intermediate for each
cluster, and four files in the Secret `cacerts`."""

import tempfile
from pathlib import Path

from scenarios.harness import run
from scenarios.kubernetes.kube import Cluster

SECRET = "cacerts"
FILES = ["ca-cert.pem", "ca-key.pem", "root-cert.pem", "cert-chain.pem"]
REQUEST = """
[ req ]
encrypt_key = no
prompt = no
utf8 = yes
default_md = sha256
default_bits = 4096
req_extensions = req_ext
x509_extensions = req_ext
distinguished_name = req_dn
[ req_dn ]
O = Istio
"""
CA_EXTENSIONS = """
[ req_ext ]
subjectKeyIdentifier = hash
basicConstraints = critical, CA:true
keyUsage = critical, digitalSignature, nonRepudiation, keyEncipherment, keyCertSign
"""
LEAF_EXTENSIONS = """
[ req_ext ]
subjectKeyIdentifier = hash
basicConstraints = critical, CA:false
"""
CRL_SETTINGS = """
[ ca ]
default_ca = mesh
[ mesh ]
database = index.txt
certificate = ca-cert.pem
private_key = ca-key.pem
default_md = sha256
default_crl_days = 30
"""


def openssl(folder: Path, *arguments: str) -> str:
    return run(["openssl", *arguments], directory=folder)


class Root:
    """The root of an organisation. Intermediates of several clusters may share it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        folder.mkdir()
        (folder / "root-ca.conf").write_text(REQUEST + "CN = Root CA\n" + CA_EXTENSIONS)
        openssl(folder, "genrsa", "-out", "root-key.pem", "4096")
        openssl(folder, "req", "-new", "-key", "root-key.pem", "-config", "root-ca.conf", "-out", "root-cert.csr")
        openssl(
            folder, "x509", "-req", "-days", "3650", "-signkey", "root-key.pem", "-extensions", "req_ext",
            "-extfile", "root-ca.conf", "-in", "root-cert.csr", "-out", "root-cert.pem",
        )  # fmt: skip

    def intermediate(self, cluster: str, days: int = 730, extensions: str = CA_EXTENSIONS) -> dict[str, str]:
        """Returns the four files of a cluster. All intermediates of a cluster have one subject, as Istio's do."""
        folder = self.folder / f"{cluster}-{len(list(self.folder.iterdir()))}"
        folder.mkdir()
        (folder / "intermediate.conf").write_text(REQUEST + f"CN = Intermediate CA\nL = {cluster}\n" + extensions)
        openssl(folder, "genrsa", "-out", "ca-key.pem", "4096")
        openssl(folder, "req", "-new", "-config", "intermediate.conf", "-key", "ca-key.pem", "-out", "cluster-ca.csr")
        openssl(
            folder, "x509", "-req", "-days", str(days), "-CA", "../root-cert.pem", "-CAkey", "../root-key.pem",
            "-CAcreateserial", "-extensions", "req_ext", "-extfile", "intermediate.conf", "-in", "cluster-ca.csr",
            "-out", "ca-cert.pem",
        )  # fmt: skip
        root, signing = (self.folder / "root-cert.pem").read_text(), (folder / "ca-cert.pem").read_text()
        return {
            "ca-cert.pem": signing,
            "ca-key.pem": (folder / "ca-key.pem").read_text(),
            "root-cert.pem": root,
            "cert-chain.pem": signing + root,
        }


def key_id(files: dict[str, str]) -> str:
    """Returns the identifier of the signing key, as leaf certificates name it."""
    printed = run(["openssl", "x509", "-noout", "-ext", "subjectKeyIdentifier"], text=files["ca-cert.pem"])
    return printed.splitlines()[-1].strip().replace(":", "").lower()


def revocation_list(files: dict[str, str], certificate: str) -> str:
    """Returns a list of this authority that revokes a certificate, made as docs/security/revocation.md describes."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for file, text in (files | {"stolen.pem": certificate, "crl.conf": CRL_SETTINGS, "index.txt": ""}).items():
            (folder / file).write_text(text)
        openssl(folder, "ca", "-config", "crl.conf", "-revoke", "stolen.pem")
        return openssl(folder, "ca", "-config", "crl.conf", "-gencrl")


def replace_secret(cluster: Cluster, namespace: str, files: dict[str, str], folder: Path) -> None:
    """Creates or replaces the Secret, with kubectl."""
    for name, text in files.items():
        (folder / name).write_text(text)
    secret = cluster.kubectl(
        "-n", namespace, "create", "secret", "generic", SECRET, "--dry-run=client", "-o", "yaml",
        *[f"--from-file={folder / name}" for name in files],
    )  # fmt: skip
    cluster.apply(secret)
