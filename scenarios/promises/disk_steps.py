"""The steps in which the disk of one cluster is full. Requests go on, a failed write changes nothing, and the guarantees hold."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Awaitable, Callable

from scenarios.harness import CLUSTERS, EAST, NAMESPACE, Failed, eventually_async
from scenarios.promises.disks import Disks
from scenarios.promises.first_team import CALL_SECONDS, FirstTeam
from scenarios.promises.services import HttpService
from scenarios.promises.steps import Steps

WIKI_PORT = 21009
FULL_SECONDS = 4
SERVED_WITHIN_SECONDS = 30
# A command may wait for the disk. After this time the disk has room again, and the command can finish.
COMMAND_SECONDS = 10


class DiskSteps:
    def __init__(self, steps: Steps, dice: random.Random, disks: Disks, first_team: FirstTeam) -> None:
        self.steps = steps
        self.mesh = steps.mesh
        self.dice = dice
        self.disks = disks
        self.first_team = first_team

    def all(self) -> list[Callable[[], Awaitable[None]]]:
        if not self.disks.can_mount:
            return []
        return [self.edit_on_a_full_disk, self.restart_on_a_full_disk, self.switch_on_a_full_disk, self.expose_on_a_full_disk]

    async def edit_on_a_full_disk(self) -> None:
        """A new export is something to store for control, for the federation member and for each proxy."""
        cluster = self.dice.choice(self.mesh.targets)
        extra = HttpService(self.mesh, self.first_team.history, "extra", self.steps.shop.port)
        await self.provide_disk(cluster)
        async with self.full(cluster):
            extra.export()
            await self.first_team.expect_no_harm(f"while the disk of {cluster} is full", FULL_SECONDS)
        for client in CLUSTERS:
            await self.expect_served(extra, client, f"after the disk of {cluster} was full")
        for kind in ("ServiceExport", "Service"):
            self.mesh.delete(CLUSTERS, kind, extra.name)

    async def restart_on_a_full_disk(self) -> None:
        cluster = self.dice.choice(self.mesh.targets)
        await self.provide_disk(cluster)
        async with self.full(cluster):
            try:
                await self.mesh.crash(cluster, [], 0)
            except Failed as failure:
                self.first_team.report(f"{cluster} does not restart on a full disk: {failure}")
            else:
                await self.expect_served(self.steps.shop, cluster, f"after a restart of {cluster} on a full disk")
                return
        await self.mesh.isthmus_async("cluster", "start", cluster)

    async def switch_on_a_full_disk(self) -> None:
        """The cluster that cannot store the switchover then restarts, and must not become a second writer."""
        database = self.dice.choice(self.steps.databases)
        to = self.steps.standby_of(database)
        cluster = self.dice.choice([end for end in (database.primary() or EAST, to) if end in self.mesh.targets])
        await self.provide_disk(cluster)
        async with self.full(cluster):
            switchover = asyncio.create_task(self.steps.switch(database, to))
            await asyncio.wait([switchover], timeout=COMMAND_SECONDS)
            await self.mesh.isthmus_async("cluster", "kill", cluster)
        await self.mesh.isthmus_async("cluster", "start", cluster)
        with contextlib.suppress(Failed):
            await switchover
        await eventually_async(f"the switchover to {to}", lambda: self.steps.switch(database, to))

    async def expose_on_a_full_disk(self) -> None:
        """A change of an exposed server may be refused, but then the server stays exposed."""
        cluster = self.dice.choice(self.mesh.targets)
        wiki = HttpService(self.mesh, self.first_team.history, "wiki", WIKI_PORT)
        await self.provide_disk(cluster)
        server = await wiki.listen(cluster)
        expose = ["expose", wiki.name, "--namespace", NAMESPACE, "--cluster", cluster]
        options = ["--address", self.mesh.address(cluster, "reviews"), "--port", f"{wiki.port}/http", "--export"]
        with contextlib.closing(server):
            await self.mesh.isthmus_async(*expose, *options)
            await self.expect_served(wiki, cluster, "after `isthmus expose`")
            async with self.full(cluster):
                with contextlib.suppress(Failed):
                    await self.mesh.isthmus_async(*expose, *options, "--health-interval", "2s")
            await self.expect_served(wiki, cluster, f"after `isthmus expose` on the full disk of {cluster}")
            # If the server is no longer exposed, that has been reported.
            with contextlib.suppress(Failed):
                await self.mesh.isthmus_async(*expose, "--remove")

    async def provide_disk(self, cluster: str) -> None:
        print(f"     at {cluster}", flush=True)
        self.steps.disturbed.add(cluster)
        if cluster not in self.disks.mounted:
            await self.mesh.isthmus_async("cluster", "kill", cluster)
            self.disks.mount(cluster)
            await self.mesh.isthmus_async("cluster", "start", cluster)
        await self.first_team.until_served()

    @contextlib.asynccontextmanager
    async def full(self, cluster: str) -> AsyncIterator[None]:
        async with self.disks.full(cluster):
            yield
            if broken := sorted(self.disks.broken_files(cluster)):
                self.first_team.report(f"the full disk of {cluster} has broken {', '.join(broken)}")

    async def expect_served(self, service: HttpService, cluster: str, circumstance: str) -> None:
        async def attempt() -> None:
            if not await service.call(cluster, CALL_SECONDS):
                raise Failed(f"calls to {service.host} fail")

        try:
            await eventually_async(f"{service.name} is served in {cluster}", attempt, SERVED_WITHIN_SECONDS)
        except Failed as failure:
            self.first_team.report(f"{circumstance}, {failure}")
