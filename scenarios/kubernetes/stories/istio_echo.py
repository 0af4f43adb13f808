"""Istio's own echo server and client, which speak every protocol, and what a call of that client shows."""

import re
import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

from scenarios.harness import Json
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.stories.istio_setup import Namespace, service
from scenarios.kubernetes.traffic import istio_directory

IMAGE = "localhost/istio-echo:1"
PORTS = {"http": 8080, "http2": 8081, "grpc": 7070, "tcp": 9090, "tcp-first": 9091, "https": 8443}
SERVER = ["--port=8080,8081,8443", "--grpc=7070", "--tcp=9090,9091", "--server-first=9091"]
# For each protocol the client's arguments, and the protocol that the server must report.
PROTOCOLS = {
    "HTTP/1.1": ("http://{}:8080/", "HTTP/1.1"),
    "HTTP/2": ("--http2 http://{}:8081/", "HTTP/2.0"),
    "gRPC": ("grpc://{}:7070", "GRPC"),
    "WebSocket": ("ws://{}:8080/", "HTTP/1.1"),
    "TCP": ("tcp://{}:9090", "TCP"),
    "server first": ("--server-first tcp://{}:9091", "TCP"),
    "own TLS": ("-k https://{}:8443/", "HTTP/1.1"),
}
# The protocols in which a proxy names the caller to the application.
WITH_HEADERS = ["HTTP/1.1", "HTTP/2", "gRPC", "WebSocket"]
TIMEOUT = "--timeout=15s"


@dataclass
class Answer:
    """What the client has printed for one call."""

    output: str

    def field(self, name: str) -> str | None:
        # Over a WebSocket, the status follows the echoed message on the same line.
        start = "" if name == "StatusCode" else r"\] "
        found = re.search(rf"{start}{name}=(\S+)", self.output)
        return found[1] if found else None

    @property
    def outcome(self) -> str:
        """Returns `answered`, `403`, `closed` if the connection ended without an answer, or else `failed`."""
        if "requests succeeded" in self.output:
            return {"200": "answered", "403": "403"}.get(self.field("StatusCode") or "", "failed")
        return "closed" if re.search("EOF|reset by peer|broken pipe", self.output) else "failed"

    @property
    def caller(self) -> str | None:
        """Returns the namespace and the service account in x-forwarded-client-cert. The meshes have different trust domains."""
        found = re.search(r"(?i)x-forwarded-client-cert:.*URI=spiffe://[^/]+/ns/([^/]+)/sa/([\w-]+)", self.output)
        return f"{found[1]}/{found[2]}" if found else None

    def __str__(self) -> str:
        return repr(self.output.strip()[-400:])


def deploy_server(namespace: Namespace, name: str, certificate: Path, more: Json = None, hbone: bool = False) -> None:
    """Applies a server with its Service. `more` has further ports by their names. With `hbone` it poses as an ambient pod."""
    more = more or {}
    arguments = [*SERVER, "--tls=8443", "--crt=/tls/cert.pem", "--key=/tls/key.pem"]
    arguments += [f"--{'port' if port.startswith('http') else 'tcp'}={number}" for port, number in more.items()]
    arguments += ["--hbone=15008", "--tls=15008"] if hbone else []
    container = {
        "name": "app",
        "image": IMAGE,
        "command": ["server", *arguments],
        "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 3, "timeoutSeconds": 5},
        "volumeMounts": [{"name": "tls", "mountPath": "/tls"}],
    }
    spec = {"containers": [container], "volumes": [volume(certificate)], "terminationGracePeriodSeconds": 1}
    namespace.deploy(name, spec, as_ambient() if hbone else None)
    namespace.apply(service(name, PORTS | more))


def deploy_client(namespace: Namespace, certificate: Path, name: str = "client", hbone: bool = False) -> None:
    mounts = [{"name": "tls", "mountPath": "/tls"}]
    container = {"name": "app", "image": IMAGE, "command": ["sleep", "1000000"], "volumeMounts": mounts}
    spec = {"containers": [container], "volumes": [volume(certificate)], "terminationGracePeriodSeconds": 1}
    namespace.deploy(name, spec, as_ambient() if hbone else None)


def volume(certificate: Path) -> Json:
    return {"name": "tls", "hostPath": {"path": str(certificate)}}


def as_ambient() -> Json:
    """Returns the metadata that istio-cni gives a pod of which ztunnel has taken charge."""
    return {"annotations": {"ambient.istio.io/redirection": "enabled"}}


def arguments(protocol: str, host: str, word: str = "hello") -> str:
    """Returns the client's arguments for a call whose request and response both contain the word."""
    return f"--msg={word} -H x-word:{word} {PROTOCOLS[protocol][0].format(host)}"


def through_hbone(address: str, certificate: Path) -> str:
    """Returns the client's arguments for a tunnel to a pod. The client can verify only host names, which the pod has none of."""
    files = f"--hbone-client-cert={certificate}/cert.pem --hbone-client-key={certificate}/key.pem"
    return f"--hbone={address}:15008 --hbone-insecure-skip-verify {files}"


def call(namespace: Namespace, calls: list[str], client: str = "client") -> list[Answer]:
    """Runs the client once for each list of arguments."""
    script = "".join(f"client {TIMEOUT} {one} 2>&1; echo '-- end of a call'\n" for one in calls)
    return [Answer(output) for output in namespace.shell(client, script).split("-- end of a call")[:-1]]


def call_from_node(cluster: Cluster, certificate: Path | None, words: str) -> Answer:
    """Runs the client outside any pod, where no proxy speaks for it. With a certificate, it begins with TLS."""
    client = [str(istio_directory() / "bin/client"), TIMEOUT, "-k"]
    files = [f"--client-cert={certificate}/cert.pem", f"--client-key={certificate}/key.pem"] if certificate else []
    command = [str(BED / "exec"), cluster.name, "n1", *client, *files, *shlex.split(words)]
    return Answer(subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60).stdout)
