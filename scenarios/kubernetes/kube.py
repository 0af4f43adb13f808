"""A cluster as kubectl and helm reach it, and the `isthmus` command."""

import json
import re
import subprocess
import time
import urllib.request
from pathlib import Path

from scenarios.harness import ROOT, Failed, Json, run

BED = ROOT / "scenarios/kubernetes/testbed"

# What kubectl prints when the API server had no time to begin with a request.
API_SERVER_BUSY = re.compile(
    "connection refused|TLS handshake timeout|error dialing backend|currently unable to handle the request|"
    "etcdserver: (request timed out|leader changed)"
)


class Cluster:
    """One Kubernetes cluster."""

    def __init__(self, name: str, kubeconfig: Path) -> None:
        self.name, self.kubeconfig = name, kubeconfig

    @property
    def is_on_test_bed(self) -> bool:
        return (self.kubeconfig.parent.parent / "fabric.pid").exists()

    @property
    def variants(self) -> list[str]:
        """The variants with which the test bed has started the nodes. Other clusters have none."""
        file = self.kubeconfig.with_name("variants")
        return file.read_text().split() if file.exists() else []

    def kubectl(self, *arguments: object, text: str | None = None, timeout: float = 420) -> str:
        """Returns what kubectl prints. Asks up to three times while the API server is too busy to begin."""
        for is_last in [False, False, True]:
            try:
                return run(["kubectl", "--kubeconfig", self.kubeconfig, *arguments], text=text, timeout=timeout)
            except Failed as failed:
                if is_last or not API_SERVER_BUSY.search(str(failed)):
                    raise
                time.sleep(1)
        raise AssertionError("the last attempt returns or raises")

    def warnings(self, *arguments: object, text: str | None = None) -> str:
        """Returns what kubectl prints on standard error."""
        command = ["kubectl", "--kubeconfig", self.kubeconfig, *arguments]
        return subprocess.run([str(part) for part in command], input=text, capture_output=True, text=True, timeout=180).stderr

    def get(self, *arguments: object) -> Json:
        return json.loads(self.kubectl("get", *arguments, "-o", "json"))

    def apply(self, text: str) -> str:
        return self.kubectl("apply", "-f", "-", text=text)

    def rejects(self, text: str, reason: str) -> bool:
        """Applies an object that must be rejected with this reason. While a webhook has no time, its failure policy decides."""
        try:
            self.apply(text)
        except Failed as failed:
            if reason not in str(failed):
                raise
            return True
        self.kubectl("delete", "-f", "-", text=text)
        raise Failed(f"it was accepted: {text}")

    def helm(self, *arguments: object) -> str:
        return run(["helm", "--kubeconfig", self.kubeconfig, *arguments])

    def wait_rollout(self, namespace: str, workload: str, seconds: int = 300) -> None:
        self.kubectl("-n", namespace, "rollout", "status", workload, f"--timeout={seconds}s", timeout=seconds + 10)

    def scale(self, namespace: str, replicas: int, *workload: str) -> None:
        self.kubectl("-n", namespace, "scale", *workload, f"--replicas={replicas}")

    def pods(self, namespace: str, selector: str) -> list[Json]:
        pods: list[Json] = self.get("-n", namespace, "pods", "-l", selector)["items"]
        return pods

    def exec(self, namespace: str, workload: str, container: str, *command: object, timeout: float = 60) -> str:
        return self.kubectl("-n", namespace, "exec", workload, "-c", container, "--", *command, timeout=timeout)

    def admin(self, namespace: str, pod: str, path: str, port: int = 15000) -> Json:
        """Returns what the admin port of a mesh process in a pod answers. The port listens on loopback only."""
        command = ["kubectl", "--kubeconfig", str(self.kubeconfig), "-n", namespace, "port-forward", f"pod/{pod}", f":{port}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forward:
            try:
                line = forward.stdout.readline() if forward.stdout else ""
                found = re.search(r"127\.0\.0\.1:(\d+)", line)
                if not found:
                    raise Failed(f"cannot forward to the admin port of {pod}: {line}")
                with urllib.request.urlopen(f"http://127.0.0.1:{found.group(1)}{path}", timeout=10) as answer:
                    return json.load(answer)
            except OSError as error:
                raise Failed(f"the admin port of {pod}: {error}") from error
            finally:
                forward.terminate()


class Isthmus:
    """The `isthmus` command."""

    def __init__(self, binary: str) -> None:
        self.binary = binary

    def command(self, cluster: Cluster) -> list[str]:
        """Returns the beginning of a command line for a cluster."""
        # `check` dials the gateways. In this machine's own network, their addresses on the test bed may be someone else's.
        enter = [str(BED / "exec"), "fabric"] if cluster.is_on_test_bed else []
        return [*enter, self.binary, "--kubeconfig", str(cluster.kubeconfig)]

    def __call__(self, cluster: Cluster, *arguments: object, text: str | None = None) -> str:
        return run([*self.command(cluster), *arguments], text=text)

    def rows(self, cluster: Cluster, *arguments: object) -> Json:
        return json.loads(self(cluster, *arguments, "-o", "json"))
