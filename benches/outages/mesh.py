"""A mesh of `isthmus up`. Each service has a port of its own behind the sidecars of the demo's workloads."""

import asyncio
import contextlib
import json
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import files
import namespaces
from pods import Endpoint, Service
from sockets import Sockets
from topology import CLUSTERS, POD_VERSION, WORKLOADS, Workload
from traffic import Request
from way import NEVER, WHEN_FULL, BenchmarkError, Deployment

NAMESPACE = "bookinfo"
PROXY_PORT = 15080
# The ports of the services lie below those that the kernel gives to outgoing connections.
FIRST_PORT = 20000
READY_SECONDS = 90
API_VERSIONS = {
    "Service": "v1",
    "ServiceExport": "multicluster.x-k8s.io/v1alpha1",
    "FailoverPolicy": "isthmus.dev/v1alpha1",
    "VirtualService": "networking.istio.io/v1",
    "DestinationRule": "networking.istio.io/v1",
    "AuthorizationPolicy": "security.istio.io/v1",
}
# The FailoverPolicy of the ways that have one.
POLICIES = {WHEN_FULL: {"whenFull": "Fail"}, NEVER: {"spill": "Never"}}


def manifest(kind: str, name: str, spec: dict[str, Any]) -> str:
    metadata = {"name": name, "namespace": NAMESPACE}
    return json.dumps({"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": metadata, "spec": spec})


def policy(service: str, way: str) -> str:
    return manifest("FailoverPolicy", service, {"services": {"names": [service]}, **POLICIES[way]})


def knows_when_full(binary: Path) -> bool:
    """An earlier release ignores a policy with this field, and would be measured under a wrong name."""
    with tempfile.TemporaryDirectory(prefix="outages-") as directory:
        file = Path(directory, "policy.yaml")
        file.write_text(policy("shop", WHEN_FULL))
        analysis = subprocess.run([binary, "analyze", file], capture_output=True, text=True)
    return analysis.returncode == 0 or "whenFull" not in analysis.stdout + analysis.stderr


def selector(service: Service, cluster: str) -> dict[str, str]:
    """The labels of the demo can select all pods of a cluster, none, or those of one application."""
    apps = {pod.workload.app for pod in service.pods_in(cluster)}
    if not apps:
        return {"app": "none"}
    if len(apps) == 1:
        return {"app": apps.pop(), "version": POD_VERSION}
    return {"version": POD_VERSION}


class Mesh:
    def __init__(self, binary: Path, first_number: int, has_delay: bool) -> None:
        self.binary = binary
        self.first_number = first_number
        self.has_delay = has_delay
        self.state = Path(tempfile.mkdtemp(prefix="outages-mesh-"))
        self.sockets = Sockets(proxy_half_closes=True)
        self.addresses: dict[Workload, str] = {}
        self.ports: dict[Service, int] = {}

    def isthmus(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.binary), "--state-dir", str(self.state), *arguments]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    async def start(self, deployments: Sequence[Deployment]) -> None:
        network = ["--emulate-wan"] if self.has_delay else []
        started = self.isthmus("up", "--detach", "--no-ingress", "--first-number", str(self.first_number), *network)
        if started.returncode:
            raise BenchmarkError(f"`isthmus up` failed. If the addresses are in use, try --first-number.\n{started.stdout[-1000:]}")
        self.find_workloads()
        for deployment in deployments:
            self.deploy(deployment)
        end = time.monotonic() + READY_SECONDS
        for deployment in deployments:
            await asyncio.gather(*(self.wait_until_ready(deployment.service, caller, end) for caller in deployment.callers))

    def number(self, cluster: str) -> int:
        return self.first_number + CLUSTERS.index(cluster)

    def find_workloads(self) -> None:
        first_octet = 241 if self.has_delay else 127
        for cluster in json.loads((self.state / "mesh.json").read_text())["plan"]["clusters"]:
            for entry in cluster["workloads"]:
                workload = Workload(cluster["name"], entry["zone"][-1], entry["name"])
                self.addresses[workload] = f"{first_octet}.{cluster['number']}.{10 + entry['index']}.1"
        for workload in WORKLOADS:
            if workload not in self.addresses:
                raise BenchmarkError(f"The demo of {self.binary} lacks {workload}. Adapt topology.py to the demo.")

    def deploy(self, deployment: Deployment) -> None:
        service = deployment.service
        self.ports[service] = FIRST_PORT + len(self.ports)
        for pod in service.pods:
            self.sockets.listen(Endpoint(service, pod), self.listener(pod.workload, self.ports[service]))
        self.publish(service)
        if deployment.way in POLICIES:
            for cluster in CLUSTERS:
                self.apply(cluster, f"{service.name}-policy", policy(service.name, deployment.way))
        for cluster, kind, spec in deployment.config(service.name, self.ports[service]):
            self.apply(cluster, f"{service.name}-{kind}", manifest(kind, service.name, spec))
        # Callers need not enter a namespace, because this machine reaches every sidecar without delay.
        for caller in deployment.callers:
            proxy = (self.addresses[caller], PROXY_PORT)
            self.sockets.connect(service, caller, proxy, f"{service.name}.{NAMESPACE}.svc.clusterset.local")

    def listener(self, workload: Workload, port: int) -> socket.socket:
        namespace = f"isthmus-{self.number(workload.cluster)}-{workload.cluster}"
        with namespaces.entered(namespace) if self.has_delay else contextlib.nullcontext():
            return socket.create_server((self.addresses[workload], port))

    async def wait_until_ready(self, service: Service, caller: Workload, end: float) -> None:
        while not await self.sockets.is_ready(service, caller):
            if time.monotonic() > end:
                raise BenchmarkError(f"{service.name} has not answered {caller.name} in {caller.cluster} within {READY_SECONDS} s.")
            await asyncio.sleep(0.3)

    async def send(self, service: Service, request: Request) -> int:
        return await self.sockets.send(service, request)

    def publish(self, service: Service) -> None:
        ports = [{"name": service.protocol, "port": 80, "targetPort": self.ports[service]}]
        for cluster in service.clusters:
            definition = manifest("Service", service.name, {"selector": selector(service, cluster), "ports": ports})
            self.apply(cluster, service.name, definition, manifest("ServiceExport", service.name, {}))

    def apply(self, cluster: str, name: str, *manifests: str) -> None:
        path = self.state / "clusters" / cluster / "config" / f"{name}.yaml"
        text = "\n---\n".join(manifests) + "\n"
        if not path.exists() or path.read_text() != text:
            files.replace(path, text)

    async def stop(self) -> None:
        try:
            # Sidecars would wait for the requests that hang, so the connections are closed first.
            await self.sockets.close()
        finally:
            self.isthmus("down")
            shutil.rmtree(self.state)
