"""Captured traffic of pods reaches its destination, and traffic to them their application."""

import json
import re

from scenarios.harness import ROOT, Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, Mesh

NAMESPACE = "capture"


def captured(mesh: Mesh) -> None:
    """pods call every kind of name and address, servers that speak first, themselves and the outside: all are reached"""
    cluster = mesh.first
    domain = mesh.domain(cluster)
    manifest = (ROOT / "scenarios/kubernetes/capture.yaml").read_text().replace("DOMAIN", domain)
    cluster.apply(manifest.replace("MESH", mesh.image).replace("CLIENT", mesh.client))
    cluster.wait_rollout(NAMESPACE, "statefulset/echo-v1")
    for pod in ["capture/echo-v2-transparent", "elsewhere/echo-v3-away"]:
        namespace, name = pod.split("/")
        cluster.kubectl("-n", namespace, "wait", "--for=condition=Ready", f"pod/{name}", "--timeout=300s")
    calls = Calls(cluster)
    calls.names_and_addresses()
    calls.nameservers(domain)
    calls.outside_the_mesh()
    calls.server_speaks_first()
    calls.itself()
    calls.client_address()
    calls.probes()
    cluster.kubectl("-n", NAMESPACE, "wait", "--for=condition=Complete", "job/once", "--timeout=300s")
    for namespace in [NAMESPACE, "elsewhere"]:
        cluster.kubectl("delete", "namespace", namespace, "--wait=false")


class Calls:
    """Calls to the echo application, which answers what it saw of the request."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.addresses = {pod["metadata"]["name"]: pod["status"]["podIP"] for pod in cluster.pods(NAMESPACE, "")}

    def request(self, url: str, pod: str = "deploy/curl", namespace: str = SHOP, container: str = "curl") -> Json:
        return json.loads(self.cluster.exec(namespace, pod, container, "curl", "-sS", "-m", "5", url))

    def expect(self, what: str, url: str, wanted: dict[str, str], **client: str) -> None:
        """Waits until the answer's fields match these regular expressions."""

        def matches() -> bool:
            seen = self.request(url, **client)
            differs = {key: seen.get(key) for key, pattern in wanted.items() if not re.search(pattern, str(seen.get(key)))}
            if differs:
                raise Failed(f"{url}: {differs}")
            return True

        eventually(what, matches)

    def names_and_addresses(self) -> None:
        curl = r"/ns/bookinfo/sa/default$"
        self.expect("a Service's name", "http://front.capture/", {"workload": "^echo-v1-[01]$", "peer_identity": curl})
        self.expect("a headless Service's name", "http://echo.capture:9080/", {"workload": "^echo-v1-[01]$"})
        for pod in ["echo-v1-0", "echo-v1-1"]:
            self.expect(f"{pod} by name", f"http://{pod}.echo.capture:9080/", {"workload": f"^{pod}$"})
            self.expect(f"{pod} by address", f"http://{self.addresses[pod]}:9080/", {"workload": f"^{pod}$"})

    def nameservers(self, domain: str) -> None:
        """The sidecar answers for the pod's own nameserver. Any other server, such as a pod of the cluster's DNS, answers itself."""
        other = self.cluster.pods("kube-system", "k8s-app=kube-dns")[0]["status"]["podIP"]

        def addresses(name: str, server: str = "") -> list[str]:
            answer = self.cluster.exec(SHOP, "deploy/curl", "curl", "sh", "-c", f"nslookup -type=a {name} {server} 2>&1; true")
            found = re.findall(r"^Address(?: \d+)?:\s*([\d.]+)", answer, re.MULTILINE)
            return [address for address in found if address != server]

        clusterset = "details.bookinfo.svc.clusterset.local"
        local = f"kubernetes.default.svc.{domain}"
        eventually("a name of the clusterset", lambda: any(one.startswith("242.") for one in addresses(clusterset)))
        eventually(f"a name of the cluster from {other}", lambda: addresses(local, other))
        if found := addresses(clusterset, other):
            raise Failed(f"{other} does not know {clusterset}, but the answer is {found}")

    def outside_the_mesh(self) -> None:
        """The server has no sidecar, so it sees no identity."""
        node = self.cluster.get("-n", "elsewhere", "pod", "echo-v3-away")["status"]["hostIP"]
        for what, host in [("a node's address", node), ("an ExternalName", "alias.capture"), ("its target", "away.elsewhere")]:
            self.expect(what, f"http://{host}:9080/", {"workload": "^echo-v3-away$", "peer_identity": "^None$"})

    def server_speaks_first(self) -> None:
        """By a Service, a headless Service and an address."""
        for host in ["front.capture", "echo.capture", self.addresses["echo-v1-1"]]:

            def is_greeted() -> bool:
                script = f"curl -s -m 2 telnet://{host}:9000 </dev/null; true"
                greeting = self.cluster.exec(SHOP, "deploy/curl", "curl", "sh", "-c", script)
                return str(json.loads(greeting)["workload"]).startswith("echo-v1-")

            eventually(f"the first bytes of {host}", is_greeted)

    def itself(self) -> None:
        """Calls over loopback bypass the sidecar; calls to its own Service may return to it."""
        client = {"pod": "echo-v1-0", "namespace": NAMESPACE, "container": "shell"}
        wanted = {"workload": "^echo-v1-0$", "peer_identity": "^None$"}
        self.expect("itself over loopback", "http://127.0.0.1:9080/", wanted, **client)
        for pod in ["echo-v1-0", "echo-v1-1"]:
            self.expect(f"{pod} by the Service of both", "http://front/", {"workload": f"^{pod}$"}, **client)
        address = self.addresses["echo-v1-0"]
        self.expect("itself by its address", f"http://{address}:9080/", {"workload": "^echo-v1-0$"}, **client)

    def client_address(self) -> None:
        """With TPROXY the application sees the client's address."""
        client = self.cluster.pods(SHOP, "app=curl")[0]["status"]["podIP"]
        script = "(curl -s -m 4 telnet://transparent.capture:9000 </dev/null >/dev/null 2>&1 &) ; sleep 0.2"
        connection = re.compile(rf":9000\s+\S*{re.escape(client)}:\d+\s+ESTABLISHED")

        def is_seen() -> list[str]:
            self.cluster.exec(SHOP, "deploy/curl", "curl", "sh", "-c", script)
            table = self.cluster.exec(NAMESPACE, "echo-v2-transparent", "shell", "netstat", "-tn")
            return [line for line in table.splitlines() if connection.search(line)]

        eventually("the client's address", is_seen)

    def probes(self) -> None:
        """The sidecar answers TCP, HTTP and gRPC probes for the application; none has failed."""
        for name in ["echo-v1-0", "echo-v1-1"]:
            pod = self.cluster.get("-n", NAMESPACE, "pod", name)
            container = next(one for one in pod["spec"]["containers"] if one["name"] == "echo")
            probes = [container[f"{kind}Probe"] for kind in ["startup", "readiness", "liveness"]]
            if [probe.get("httpGet", {}).get("port") for probe in probes] != [15021] * 3:
                raise Failed(f"the probes of {name} do not go to its sidecar: {probes}")
            self.cluster.kubectl("-n", NAMESPACE, "wait", "--for=condition=Ready", f"pod/{name}", "--timeout=300s")
            status = next(one for one in pod["status"]["containerStatuses"] if one["name"] == "echo")
            if status["restartCount"]:
                raise Failed(f"{name} was restarted by its probes: {status}")
