"""What an administrator can do to a mesh, and the faults of its processes."""

import asyncio
import contextlib
import json
import os
import shutil
import signal
from pathlib import Path

from scenarios.harness import CLUSTERS, JsonObject, LocalMesh, eventually_async


class Mesh(LocalMesh):
    def __init__(self, binary: Path, state: Path, emulates_wan: bool) -> None:
        super().__init__(binary, state, emulates_wan)
        self.gateways = ["gateway", "gateway-2"] if emulates_wan else ["gateway"]
        # The clusters whose processes a step may stop, and which may become the primary of a database.
        self.targets = list(CLUSTERS)

    async def situation(self) -> JsonObject:
        """Returns the headline and the problems of the status."""
        status: JsonObject = json.loads(await self.isthmus_async("status", "-o", "json"))
        return status["summary"] or {}

    async def insist(self, *arguments: str) -> None:
        """Repeats a command until it succeeds, as an operator does after a fault."""
        await eventually_async(f"isthmus {arguments[0]}", lambda: self.isthmus_async(*arguments))

    def start(self, first_number: int, seed: int) -> None:
        seed_of_links = ["--seed", seed] if self.emulates_wan else []
        self.up("--gateways", len(self.gateways), *seed_of_links, first_number=first_number)
        # The demo's Gateway serves every host in every cluster, so no ingress would ever be the last one of a host.
        self.remove_config(CLUSTERS, "bookinfo-gateway")

    def sidecar(self, cluster: str, app: str) -> str:
        return f"{self.workload(cluster, app)['name']}.sidecar"

    async def pause(self, cluster: str, names: list[str], seconds: float) -> None:
        status = json.loads(await self.isthmus_async("status", "-o", "json"))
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
        await self.isthmus_async("cluster", "kill", cluster, *(f"--only={name}" for name in names))
        await asyncio.sleep(seconds)
        await self.isthmus_async("cluster", "start", cluster, *(f"--only={name}" for name in names))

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
        await self.isthmus_async("cluster", "start", cluster)

    async def operator(self, asked: str) -> str:
        return (await self.isthmus_async("cluster", "operators", "--at", asked)).split()[0]

    async def join(self, cluster: str) -> None:
        async def attempt() -> None:
            operator = await self.operator(next(other for other in CLUSTERS if other != cluster))
            token = await self.isthmus_async("token", "create", "--at", operator, "--cluster", cluster)
            await self.isthmus_async("join", "--at", cluster, token.strip())

        await eventually_async(f"{cluster} joins", attempt)
