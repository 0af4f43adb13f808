"""An application in a pod gets its certificate from the SPIFFE Workload API."""

import base64
import contextlib
import ssl
from collections.abc import Iterator

from scenarios.harness import ROOT, Failed, eventually, run
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, Mesh

POD = "svid"
# An empty gRPC message. The answer is a stream, so curl ends by its time limit.
FETCH = r"""
printf '\0\0\0\0\0' | curl -sN -m 2 --http2-prior-knowledge --unix-socket "${SPIFFE_ENDPOINT_SOCKET#unix://}" --data-binary @- \
    -H 'content-type: application/grpc' -H 'workload.spiffe.io: true' http://localhost/SpiffeWorkloadAPI/FetchX509SVID | base64
"""
# A certificate begins with a SEQUENCE whose length has two bytes.
DER_START = b"\x30\x82"


def workload_api(mesh: Mesh) -> None:
    """an application that asks for the Workload API gets the certificate of its service account, whatever its user is"""
    cluster = mesh.first
    with client_pod(mesh, cluster):
        names = run(["openssl", "x509", "-noout", "-ext", "subjectAltName"], text=fetch_certificate(cluster))
    if f"URI:spiffe://{cluster.name}.mesh.local/ns/{SHOP}/sa/default" not in names:
        raise Failed(f"the certificate is for {names}")


@contextlib.contextmanager
def client_pod(mesh: Mesh, cluster: Cluster) -> Iterator[None]:
    """Runs the pod for the time of a `with` block."""
    cluster.apply((ROOT / "scenarios/kubernetes/workload_api.yaml").read_text().replace("CLIENT", mesh.client))
    cluster.kubectl("-n", SHOP, "wait", "--for=condition=Ready", f"pod/{POD}", "--timeout=300s")
    yield
    cluster.kubectl("-n", SHOP, "delete", "pod", POD, "--wait=false")


def fetch_certificate(cluster: Cluster) -> str:
    """Returns the pod's certificate in PEM. It is the first one in the answer."""

    def fetch() -> str:
        answer = base64.b64decode(cluster.exec(SHOP, POD, "curl", "sh", "-c", FETCH))
        _, found, rest = answer.partition(DER_START)
        if not found:
            raise Failed(f"the answer has no certificate: {answer[:200]!r}")
        return ssl.DER_cert_to_PEM_cert(found + rest[: 2 + int.from_bytes(rest[:2])])

    return eventually("the Workload API answers", fetch)
