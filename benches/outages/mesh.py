"""A mesh of `isthmus up`. Each service has a port of its own behind the sidecars of the demo's workloads."""

import asyncio
import json
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from benches.outages.pods import Endpoint, Service
from benches.outages.sockets import Sockets
from benches.outages.topology import POD_VERSION, WORKLOADS, Workload
from benches.outages.traffic import Request
from benches.outages.way import NEVER, WHEN_FULL, Deployment
from scenarios.harness import CLUSTERS, NAMESPACE, PROXY_PORT, Failed, JsonObject, LocalMesh, files, manifest

# The ports of the services lie below those that the kernel gives to outgoing connections.
FIRST_PORT = 20000
READY_SECONDS = 90
# The FailoverPolicy of the ways that have one.
POLICIES = {WHEN_FULL: {"whenFull": "Fail"}, NEVER: {"spill": "Never"}}


def policy(service: str, way: str) -> JsonObject:
    return manifest("FailoverPolicy", service, {"services": {"names": [service]}, **POLICIES[way]})


def knows_when_full(binary: Path) -> bool:
    """An earlier release ignores a policy with this field, and would be measured under a wrong name."""
    with tempfile.TemporaryDirectory(prefix="outages-") as directory:
        file = Path(directory, "policy.yaml")
        file.write_text(json.dumps(policy("shop", WHEN_FULL)))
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
    """The way through an Isthmus mesh."""

    def __init__(self, binary: Path, first_number: int, has_delay: bool) -> None:
        self.mesh = LocalMesh(binary, Path(tempfile.mkdtemp(prefix="outages-mesh-")), emulates_wan=has_delay)
        self.first_number = first_number
        self.sockets = Sockets(proxy_half_closes=True)
        self.addresses: dict[Workload, str] = {}
        self.ports: dict[Service, int] = {}

    async def start(self, deployments: Sequence[Deployment]) -> None:
        try:
            self.mesh.up("--no-ingress", first_number=self.first_number)
        except Failed as failure:
            raise Failed(f"The mesh did not start. If the addresses are in use, try --first-number.\n{failure}") from failure
        self.find_workloads()
        for deployment in deployments:
            self.deploy(deployment)
        end = time.monotonic() + READY_SECONDS
        for deployment in deployments:
            await asyncio.gather(*(self.wait_until_ready(deployment.service, caller, end) for caller in deployment.callers))

    def find_workloads(self) -> None:
        for name, cluster in self.mesh.plan.items():
            for entry in cluster["workloads"]:
                workload = Workload(name, entry["zone"][-1], entry["name"])
                self.addresses[workload] = self.mesh.address_of(name, entry)
        for workload in WORKLOADS:
            if workload not in self.addresses:
                raise Failed(f"The demo of {self.mesh.binary} lacks {workload}. Adapt topology.py to the demo.")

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
        return self.mesh.listen(workload.cluster, self.addresses[workload], port)

    async def wait_until_ready(self, service: Service, caller: Workload, end: float) -> None:
        while not await self.sockets.is_ready(service, caller):
            if time.monotonic() > end:
                raise Failed(f"{service.name} has not answered {caller.name} in {caller.cluster} within {READY_SECONDS} s.")
            await asyncio.sleep(0.3)

    async def send(self, service: Service, request: Request) -> int:
        return await self.sockets.send(service, request)

    def publish(self, service: Service) -> None:
        ports = [{"name": service.protocol, "port": 80, "targetPort": self.ports[service]}]
        for cluster in service.clusters:
            definition = manifest("Service", service.name, {"selector": selector(service, cluster), "ports": ports})
            self.apply(cluster, service.name, definition, manifest("ServiceExport", service.name, {}))

    def apply(self, cluster: str, name: str, *manifests: JsonObject) -> None:
        path = self.mesh.path(cluster, "config", f"{name}.yaml")
        text = "\n---\n".join(map(json.dumps, manifests)) + "\n"
        if not path.exists() or path.read_text() != text:
            files.replace(path, text)

    async def stop(self) -> None:
        try:
            # Sidecars would wait for the requests that hang, so the connections are closed first.
            await self.sockets.close()
        finally:
            self.mesh.clean_up()
            shutil.rmtree(self.mesh.state)
