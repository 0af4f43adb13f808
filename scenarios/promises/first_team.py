"""The calls of the first team that must all succeed, whatever another team writes and however full a disk is."""

import asyncio
import time

from scenarios.harness import CLUSTERS, EAST, Failed, eventually_async
from scenarios.promises.history import History
from scenarios.promises.services import PublicService, Service

# A call fails only if it is refused or hangs, and not because the machine is busy.
CALL_SECONDS = 10
PAUSE_SECONDS = 0.2
# An earlier step may have left failures that come and go.
SETTLED_AFTER_SECONDS = 1


class FirstTeam:
    def __init__(self, history: History, services: list[Service], resident: Service, site: PublicService) -> None:
        self.history = history
        self.site = site
        self.callers = [(service, cluster) for service in [*services, site] for cluster in CLUSTERS]
        # The server of the resident service in EAST fails on purpose.
        self.callers += [(resident, cluster) for cluster in CLUSTERS if cluster != EAST]

    async def failure(self, seconds: float = 0) -> str | None:
        """Keeps calling for this time, and describes the first calls that fail."""
        deadline = time.monotonic() + seconds
        while True:
            servers = await asyncio.gather(*(service.call(cluster, CALL_SECONDS) for service, cluster in self.callers))
            outcomes = zip(self.callers, servers, strict=True)
            if failed := [f"{service.name} from {cluster}" for (service, cluster), server in outcomes if not server]:
                return f"calls to {', '.join(failed)} fail"
            if time.monotonic() > deadline:
                return None
            await asyncio.sleep(PAUSE_SECONDS)

    async def until_served(self) -> None:
        async def attempt() -> None:
            if failure := await self.failure(SETTLED_AFTER_SECONDS):
                raise Failed(failure)

        await eventually_async("the first team is served", attempt)

    async def expect_no_harm(self, circumstance: str, seconds: float) -> None:
        if failure := await self.failure(seconds):
            self.report(f"{circumstance}, {failure}")

    def report(self, harm: str) -> None:
        """Records a violation. The run goes on, and may find more."""
        print(f"     HARM: {harm}", flush=True)
        self.history.harms.append(harm)
