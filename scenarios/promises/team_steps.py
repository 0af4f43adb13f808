"""What a second team does in its own namespace. Nothing of it may change the requests or the promises of the first team.

Its random objects stay in force during the steps that follow. The objects that use up a limit are removed when their step ends."""

import asyncio
import contextlib
import json
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

from scenarios.harness import CLUSTERS, EAST, Failed, JsonObject, eventually_async
from scenarios.promises import team_limits
from scenarios.promises.first_team import CALL_SECONDS, FirstTeam
from scenarios.promises.mesh import Mesh
from scenarios.promises.services import HttpService, PublicService
from scenarios.promises.team_objects import TEAM, own_gateway, random_objects

BATCH = 10
# A small change reaches the proxies within this time, and many objects within the longer one.
EFFECT_SECONDS = 1.5
LARGE_EFFECT_SECONDS = 6
LAUNCH_SECONDS = 30
# A file may have 4 MiB.
FILE_BYTES = 1 << 20


class TeamSteps:
    def __init__(self, mesh: Mesh, dice: random.Random, first_team: FirstTeam) -> None:
        self.mesh = mesh
        self.dice = dice
        self.first_team = first_team
        # The objects of the team's files in each cluster, with the newest file last.
        self.files: dict[str, dict[str, list[JsonObject]]] = {}
        self.launches = 0

    def all(self) -> list[Callable[[], Awaitable[None]]]:
        return [self.team_writes_random_objects, *self.at_limits()]

    def at_limits(self) -> list[Callable[[], Awaitable[None]]]:
        return [
            self.team_has_many_hosts,
            self.team_has_many_services,
            self.team_has_many_databases,
            self.team_has_many_external_hosts,
            self.team_has_many_policies,
            self.team_has_many_filters,
        ]

    async def team_writes_random_objects(self) -> None:
        await self.begin()
        objects = random_objects(self.dice)
        for first in range(0, len(objects), BATCH):
            for one in objects[first : first + BATCH]:
                clusters = self.dice.choice([CLUSTERS, self.dice.sample(CLUSTERS, 1)])
                self.write(clusters, f"{one['kind']}-{one['metadata']['name']}", [one])
            if failure := await self.first_team.failure(EFFECT_SECONDS):
                self.first_team.report(f"{failure} {await self.remove_the_cause()}")

    async def team_has_many_hosts(self) -> None:
        async with self.many("hosts", team_limits.hosts()) as newcomer:
            await self.mesh.insist("cluster", "drain", EAST, "--over", "0s")
            await self.first_team.expect_no_harm(f"during a drain beside many hosts of {TEAM}", LARGE_EFFECT_SECONDS)
            if not await newcomer.passes_health_check(EAST):
                self.first_team.report(f"beside many hosts of {TEAM}, a drain has withdrawn the last ingress of {newcomer.host}")
            await self.mesh.insist("cluster", "undrain", EAST)

    async def team_has_many_services(self) -> None:
        await self.use_up("services", team_limits.services())

    async def team_has_many_databases(self) -> None:
        await self.use_up("databases", team_limits.databases())

    async def team_has_many_external_hosts(self) -> None:
        await self.use_up("external hosts", team_limits.external_hosts())

    async def team_has_many_policies(self) -> None:
        await self.use_up("policies", team_limits.gateway_policies())

    async def team_has_many_filters(self) -> None:
        await self.use_up("filters", team_limits.gateway_filters())

    async def use_up(self, what: str, objects: list[JsonObject]) -> None:
        async with self.many(what, objects):
            await self.first_team.expect_no_harm(f"after a launch beside many {what} of {TEAM}", EFFECT_SECONDS)

    @contextlib.asynccontextmanager
    async def many(self, what: str, objects: list[JsonObject]) -> AsyncIterator[PublicService]:
        """Keeps the objects in force. A limit hits those who come later, so the first team launches a service meanwhile."""
        await self.begin()
        count = len(json.dumps(objects)) // FILE_BYTES + 1
        files = [f"many-{number}" for number in range(count)]
        for number, file in enumerate(files):
            self.write(CLUSTERS, file, objects[number::count])
        await self.first_team.expect_no_harm(f"beside many {what} of {TEAM}", LARGE_EFFECT_SECONDS)
        newcomer = await self.launch(f"beside many {what} of {TEAM}")
        yield newcomer
        for kind in ("VirtualService", "Gateway", "ServiceExport", "Service"):
            self.mesh.delete(CLUSTERS, kind, newcomer.name)
        for file in files:
            self.remove(file)
        await self.first_team.until_served()

    async def launch(self, circumstance: str) -> PublicService:
        """Gives the servers of the first team's site a new service, and a new host that only EAST has."""
        self.launches += 1
        site = self.first_team.site
        public = PublicService(self.mesh, site.history, f"launch-{self.launches}", site.port)
        internal = HttpService(self.mesh, site.history, public.name, site.port)
        public.export([EAST])
        public.publish([EAST])

        async def attempt() -> None:
            for service, cluster in [(public, EAST), *((internal, cluster) for cluster in CLUSTERS)]:
                if not await service.call(cluster, CALL_SECONDS):
                    raise Failed(f"calls to {service.host} from {cluster} fail")

        try:
            await eventually_async("a new service of the first team is served", attempt, LAUNCH_SECONDS)
        except Failed as failure:
            self.first_team.report(f"{circumstance}, {failure}")
        return public

    async def begin(self) -> None:
        await self.first_team.until_served()
        self.write(CLUSTERS, "own-gateway", [own_gateway()])

    async def remove_the_cause(self) -> str:
        """Removes the team's files, the newest first, until the first team is served. Returns words for the last of them."""
        cause = f"for a moment after {TEAM} has written {', '.join(list(self.files)[-BATCH:])}"
        while await self.first_team.failure():
            if not self.files:
                raise Failed(f"the first team is not served, although {TEAM} has removed all its objects")
            file = next(reversed(self.files))
            versions = {json.dumps(objects) for objects in self.files[file].values()}
            cause = f"until {TEAM} removes {' and '.join(sorted(versions))}"
            self.remove(file)
            await asyncio.sleep(EFFECT_SECONDS)
        return cause

    def write(self, clusters: Sequence[str], file: str, objects: list[JsonObject]) -> None:
        self.files[file] = self.files.pop(file, {}) | dict.fromkeys(clusters, objects)
        self.mesh.write_objects(clusters, f"{TEAM}-{file}", objects)

    def remove(self, file: str) -> None:
        del self.files[file]
        self.mesh.remove_config(CLUSTERS, f"{TEAM}-{file}")

    def remove_all(self) -> None:
        for file in list(self.files):
            self.remove(file)
