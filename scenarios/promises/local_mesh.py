"""A mesh of `isthmus up`, and what an administrator can do to it."""

import asyncio
import contextlib
import json
import os
import shutil
import signal
import socket
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

from benches.outages.namespaces import entered

CLUSTERS = EAST, WEST, EUROPE = "us-east", "us-west", "eu-west"
NAMESPACE = "bookinfo"
# Every wait ends after this time, which only a hang reaches.
PATIENCE = 180
API_VERSIONS = {
    "Service": "v1",
    "ServiceExport": "multicluster.x-k8s.io/v1alpha1",
    "FailoverPolicy": "isthmus.dev/v1alpha1",
    "RateLimit": "isthmus.dev/v1alpha1",
    **dict.fromkeys(["AuthorizationPolicy", "PeerAuthentication", "RequestAuthentication"], "security.istio.io/v1"),
    **dict.fromkeys(["Gateway", "VirtualService", "DestinationRule", "ServiceEntry", "Sidecar"], "networking.istio.io/v1"),
    "EnvoyFilter": "networking.istio.io/v1alpha3",
    **dict.fromkeys(["TrafficExtension", "WasmPlugin"], "extensions.istio.io/v1alpha1"),
    "Telemetry": "telemetry.istio.io/v1",
    "HTTPRoute": "gateway.networking.k8s.io/v1",
}

Json = dict[str, Any]


class Failed(Exception):
    """The mesh has not done what the manual says."""


def manifest(kind: str, name: str, spec: Json, namespace: str = NAMESPACE) -> Json:
    return {"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec}


async def eventually(what: str, attempt: Callable[[], Awaitable[object]], seconds: float = PATIENCE) -> None:
    """Repeats an attempt until it neither fails nor returns False."""
    reason = "it does not hold"
    deadline = asyncio.get_running_loop().time() + seconds
    while asyncio.get_running_loop().time() < deadline:
        try:
            if await attempt() is not False:
                return
        except Failed as failure:
            reason = str(failure)
        await asyncio.sleep(0.5)
    raise Failed(f"not within {seconds} s: {what}: {reason}")


class Mesh:
    def __init__(self, binary: Path, folder: Path, emulates_wan: bool) -> None:
        self.binary = binary
        self.folder = folder
        self.emulates_wan = emulates_wan
        self.gateways = ["gateway", "gateway-2"] if emulates_wan else ["gateway"]
        self.plan: dict[str, Json] = {}
        # The clusters whose processes a step may stop, and which may become the primary of a database.
        self.targets = list(CLUSTERS)

    async def isthmus(self, *arguments: str) -> str:
        """Runs a command, and returns its standard output."""
        pipe = asyncio.subprocess.PIPE
        words = [*arguments, "--state-dir", str(self.folder)]
        process = await asyncio.create_subprocess_exec(
            self.binary, *words, stdin=asyncio.subprocess.DEVNULL, stdout=pipe, stderr=pipe
        )
        output, errors = await asyncio.wait_for(process.communicate(), PATIENCE)
        if process.returncode != 0:
            raise Failed(f"isthmus {' '.join(arguments)[:100]}: {errors.decode().strip()}")
        return output.decode()

    async def situation(self) -> Json:
        """Returns the headline and the problems of the status."""
        status: Json = json.loads(await self.isthmus("status", "-o", "json"))
        return status["summary"] or {}

    async def insist(self, *arguments: str) -> None:
        """Repeats a command until it succeeds, as an operator does after a fault."""
        await eventually(f"isthmus {arguments[0]}", lambda: self.isthmus(*arguments))

    async def up(self, first_number: int, seed: int) -> None:
        options = ["--first-number", str(first_number), "--gateways", str(len(self.gateways))]
        if self.emulates_wan:
            options += ["--emulate-wan", "--seed", str(seed)]
        await self.isthmus("up", "--detach", *options)
        clusters = json.loads((self.folder / "mesh.json").read_text())["plan"]["clusters"]
        self.plan = {cluster["name"]: cluster for cluster in clusters}
        # The demo's Gateway serves every host in every cluster, so no ingress would ever be the last one of a host.
        self.remove(CLUSTERS, "bookinfo-gateway")

    def workload(self, cluster: str, app: str) -> Json:
        workloads: list[Json] = self.plan[cluster]["workloads"]
        return next(workload for workload in workloads if workload["labels"]["app"] == app)

    def network(self, cluster: str) -> str:
        """Returns the first two octets of the cluster's addresses."""
        return f"{241 if self.emulates_wan else 127}.{self.plan[cluster]['number']}"

    def address(self, cluster: str, app: str) -> str:
        return f"{self.network(cluster)}.{10 + self.workload(cluster, app)['index']}.1"

    def ingress(self, cluster: str) -> str:
        return f"{self.network(cluster)}.80.1"

    def sidecar(self, cluster: str, app: str) -> str:
        return f"{self.workload(cluster, app)['name']}.sidecar"

    def listen(self, cluster: str, app: str, port: int) -> socket.socket:
        namespace = f"isthmus-{self.plan[cluster]['number']}-{cluster}"
        with entered(namespace) if self.emulates_wan else contextlib.nullcontext():
            return socket.create_server((self.address(cluster, app), port))

    def path(self, cluster: str, *parts: str) -> Path:
        return self.folder.joinpath("clusters", cluster, *parts)

    def apply(self, clusters: Iterable[str], kind: str, name: str, spec: Json) -> None:
        self.write(clusters, f"{kind}-{name}", [manifest(kind, name, spec)])

    def delete(self, clusters: Iterable[str], kind: str, name: str) -> None:
        self.remove(clusters, f"{kind}-{name}")

    def write(self, clusters: Iterable[str], file: str, manifests: list[Json]) -> None:
        text = "\n---\n".join(map(json.dumps, manifests))
        for cluster in clusters:
            unfinished = self.path(cluster, "config", f"{file}.new")
            unfinished.write_text(text)
            unfinished.rename(unfinished.with_suffix(".yaml"))

    def remove(self, clusters: Iterable[str], file: str) -> None:
        for cluster in clusters:
            self.path(cluster, "config", f"{file}.yaml").unlink(missing_ok=True)

    async def pause(self, cluster: str, names: list[str], seconds: float) -> None:
        status = json.loads(await self.isthmus("status", "-o", "json"))
        processes = next(one["processes"] for one in status["clusters"] if one["name"] == cluster)
        pids = {one["name"]: one["pid"] for one in processes}
        for name in names:
            os.kill(pids[name], signal.SIGSTOP)
        try:
            await asyncio.sleep(seconds)
        finally:
            for name in names:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pids[name], signal.SIGCONT)

    async def crash(self, cluster: str, names: list[str], seconds: float) -> None:
        """Kills these processes, and starts them again after this time."""
        await self.isthmus("cluster", "kill", cluster, *(f"--only={name}" for name in names))
        await asyncio.sleep(seconds)
        await self.isthmus("cluster", "start", cluster, *(f"--only={name}" for name in names))

    async def take_over(self, lost: str) -> None:
        for survivor in CLUSTERS:
            if survivor != lost:
                await self.insist("federation", "take-over", "--lost", lost, "--at", survivor, "--yes")

    async def rebuild(self, cluster: str) -> None:
        """Starts a stopped cluster with nothing but its manifests."""
        for path in self.path(cluster).iterdir():
            if path.name in ("config", "run", "enrol"):
                continue
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
        await self.isthmus("cluster", "start", cluster)

    async def operator(self, asked: str) -> str:
        return (await self.isthmus("cluster", "operators", "--at", asked)).split()[0]

    async def join(self, cluster: str) -> None:
        async def attempt() -> None:
            operator = await self.operator(next(other for other in CLUSTERS if other != cluster))
            token = await self.isthmus("token", "create", "--at", operator, "--cluster", cluster)
            await self.isthmus("join", "--at", cluster, token.strip())

        await eventually(f"{cluster} joins", attempt)
