"""The faults that open streams must outlive, alone and in pairs.

No restart or crash of gateways, and no outage shorter than 60 s, may cut a stream whose two ends live. Downloads and uploads
stay open during each step, over TCP and HTTP. Their readers are fast, take 64 KiB a second, or stall, and they check every byte.

By default each cluster has one gateway. In every fifth step, the gateways of a cluster restart, are away for 8 s, or crash while
a sidecar is paused. With --emulate-wan each cluster has two gateways, and every second step has such a fault. Gateways then also
crash or restart during an outage of up to 50 s. Delay, rate, loss, order and MTU change, with or without a crash. Half of these
steps have 16 more slow or stalled readers."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Awaitable, Callable

from scenarios.harness import CLUSTERS, EAST, EUROPE, WEST
from scenarios.promises.history import History
from scenarios.promises.mesh import Mesh
from scenarios.promises.open_streams import Kind, open_streams
from scenarios.promises.transfers import Pace, TransferService

# The longest outage leaves the commands of a busy machine 10 s until the outage timeout.
OUTAGE_SECONDS = (10, 10, 25, 50)
ABSENCE_SECONDS = 8
# This many further readers need more memory than a pod has for the bytes that it may have to send again.
CROWD = 16
LINK_CHANGES = (
    ("--delay 1ms", "--delay 100ms --jitter 20ms", "--delay 300ms"),
    ("--rate 2mbit", "--rate 10mbit --queue 16k", "--rate 20mbit --queue 1000k"),
    ("--loss 1", "--loss 5", "--loss 2 --burst 8"),
    ("--reorder 1", "--reorder 10"),
    ("--mtu 1280", "--mtu 1280 --icmp blocked"),
)


class StreamSteps:
    """The servers are in EAST, and the clients in one other cluster."""

    def __init__(
        self, mesh: Mesh, history: History, dice: random.Random, services: list[TransferService], disturbed: set[str]
    ) -> None:
        self.mesh = mesh
        self.history = history
        self.dice = dice
        self.services = services
        self.disturbed = disturbed
        self.client = WEST

    def all(self) -> list[Callable[[], Awaitable[None]]]:
        steps: list[Callable[[], Awaitable[None]]] = [
            self.lose_all_gateways,
            self.restart_the_gateways,
            self.pause_a_sidecar_during_a_crash,
        ]
        if self.mesh.emulates_wan:
            steps += [
                self.crash_during_an_outage,
                self.restart_during_an_outage,
                self.change_the_link,
                self.crash_on_a_changing_link,
            ]
        return steps

    async def restart_the_gateways(self) -> None:
        async with self.streams("a restart") as cluster:
            await self.restart(cluster)

    async def lose_all_gateways(self) -> None:
        async with self.streams(f"{ABSENCE_SECONDS} s without gateways") as cluster:
            await self.mesh.crash(cluster, self.mesh.gateways, ABSENCE_SECONDS)

    async def pause_a_sidecar_during_a_crash(self) -> None:
        async with self.streams("a pause and a crash") as cluster:
            paused, app = self.dice.choice([(EAST, "reviews"), (self.client, "curl")])
            seconds = self.dice.uniform(4, 12)
            print(f"     pause the sidecar of {app} for {seconds:.1f} s")
            self.disturbed.add(paused)
            await asyncio.gather(self.mesh.pause(paused, [self.mesh.sidecar(paused, app)], seconds), self.crash(cluster))

    async def crash_during_an_outage(self) -> None:
        async with self.streams("an outage and a crash") as cluster:
            await asyncio.gather(self.outage(), self.crash(cluster))

    async def restart_during_an_outage(self) -> None:
        async with self.streams("an outage and a restart") as cluster:
            await asyncio.gather(self.outage(), self.restart(cluster))

    async def change_the_link(self) -> None:
        async with self.streams("a changing link"):
            await self.link_changes()

    async def crash_on_a_changing_link(self) -> None:
        async with self.streams("a changing link and a crash") as cluster:
            await asyncio.gather(self.link_changes(), self.crash(cluster, gap_seconds=6))

    @contextlib.asynccontextmanager
    async def streams(self, fault: str) -> AsyncIterator[str]:
        """Keeps streams of every kind open, and yields the cluster at one of their ends."""
        self.client = self.dice.choice([WEST, EUROPE])
        cluster = self.dice.choice([end for end in (EAST, self.client) if end in self.mesh.targets])
        kinds = [Kind(service, is_upload, pace) for service in self.services for is_upload in (False, True) for pace in Pace]
        # A crowd takes too long for the short run, which has no emulated links.
        if self.mesh.emulates_wan and self.dice.random() < 0.5:
            kinds += [self.dice.choice([kind for kind in kinds if kind.pace is not Pace.FAST])] * CROWD
        print(f"     at {cluster}, under {len(kinds)} streams from {self.client}", flush=True)
        async with open_streams(self.history, self.client, kinds, f"{fault} at {cluster}"):
            self.disturbed.add(cluster)
            yield cluster

    async def crash(self, cluster: str, gap_seconds: float = 2) -> None:
        """Kills the gateways in turn. Each is back at once."""
        for gateway in self.mesh.gateways:
            await asyncio.sleep(gap_seconds)
            await self.mesh.crash(cluster, [gateway], 0)

    async def restart(self, cluster: str) -> None:
        for gateway in self.mesh.gateways:
            await asyncio.sleep(1)
            await self.mesh.isthmus_async("cluster", "restart", cluster, "--only", gateway)

    async def outage(self) -> None:
        seconds = self.dice.choice(OUTAGE_SECONDS)
        link = self.dice.choice([[EAST], [EAST, self.client], [EAST, self.client, "--one-way"], [self.client, EAST, "--one-way"]])
        print(f"     link cut {' '.join(link)} for {seconds} s")
        # The status cannot hear of the clients behind a cut.
        self.disturbed.update(CLUSTERS)
        await self.mesh.isthmus_async("link", "cut", *link)
        await asyncio.sleep(seconds)
        await self.mesh.isthmus_async("link", "heal")

    async def link_changes(self) -> None:
        """Changes each property of the link once. The changes add up."""
        self.disturbed.update([EAST, self.client])
        for choices in self.dice.sample(LINK_CHANGES, len(LINK_CHANGES)):
            change = self.dice.choice(choices)
            print(f"     link set {change}")
            await self.mesh.isthmus_async("link", "set", EAST, self.client, *change.split())
            await asyncio.sleep(4)
        await self.mesh.isthmus_async("link", "heal")
