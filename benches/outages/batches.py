"""Runs trials in batches. The trials of a batch run at the same time, with at most one mesh, which is new for each batch."""

import asyncio
import contextlib
import gc
import math
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from benches.outages import machine_load
from benches.outages.envoy import Envoy
from benches.outages.mesh import Mesh
from benches.outages.oracle import Oracle
from benches.outages.results import MachineLoad, Results
from benches.outages.trial import Trial
from benches.outages.way import BASELINE, ENVOY_FLAT, ENVOY_TUNED, ISTHMUS, NEVER, ORACLE, WHEN_FULL, Way

# The ways that a program carries. The oracle needs none.
PROGRAMS = {
    ISTHMUS: "isthmus",
    WHEN_FULL: "isthmus",
    NEVER: "isthmus",
    BASELINE: "baseline",
    ENVOY_FLAT: "envoy",
    ENVOY_TUNED: "envoy",
}


@dataclass(frozen=True)
class Carrier:
    """Trials with the same carrier share its processes."""

    program: str | None
    emulates_wan: bool = False

    @property
    def is_mesh(self) -> bool:
        return self.program in ("isthmus", "baseline")


def carrier(trial: Trial) -> Carrier:
    plain = Carrier(PROGRAMS.get(trial.way))
    return Carrier(plain.program, trial.has_delay) if plain.is_mesh else plain


def cost(trial: Trial) -> float:
    """Estimates the CPU time. In an overload, requests are retried, and each one that is abandoned costs new connections."""
    if trial.way == ORACLE:
        return 0.2 * len(trial.measured)
    return (3 if trial.situation.is_overload else 1) * len(trial.measured)


def pack(trials: Sequence[Trial], parallel: int) -> list[list[Trial]]:
    """Gives each mesh the batches that it needs, and fills them with the other trials so that all cost about the same."""
    dearest_first = sorted(trials, key=cost, reverse=True)
    batches: list[list[Trial]] = []
    for mesh in dict.fromkeys(carrier(trial) for trial in trials if carrier(trial).is_mesh):
        members = [trial for trial in dearest_first if carrier(trial) == mesh]
        count = math.ceil(len(members) / parallel)
        batches += [members[first::count] for first in range(count)]
    while not batches or len(batches) * parallel < count_with_proxy(trials):
        batches.append([])
    for trial in dearest_first:
        if not carrier(trial).is_mesh:
            with_room = [batch for batch in batches if trial.way == ORACLE or count_with_proxy(batch) < parallel]
            min(with_room, key=lambda batch: sum(map(cost, batch))).append(trial)
    return batches


def halve(batch: Sequence[Trial]) -> list[list[Trial]]:
    """Returns two batches that cost about the same, or one if there is only one trial."""
    halves: list[list[Trial]] = [[], []]
    for trial in sorted(batch, key=cost, reverse=True):
        min(halves, key=lambda half: sum(map(cost, half))).append(trial)
    return [half for half in halves if half]


def count_with_proxy(trials: Sequence[Trial]) -> int:
    return sum(trial.way != ORACLE for trial in trials)


@dataclass(frozen=True)
class Runner:
    binaries: dict[str, Path]
    first_number: int

    async def run(self, batches: Sequence[Sequence[Trial]], results: Results) -> None:
        seconds = results.settings.calm_seconds + results.settings.seconds
        for number, batch in enumerate(batches, start=1):
            title = f"batch {number} of {len(batches)}"
            load = await self.run_batch(title, batch, seconds)
            if not load.is_too_busy:
                record(batch, load, results)
                continue
            # The load decides this, and never the goodput. Halves also fit a machine that is too slow for the whole batch.
            for part, half in enumerate(halve(batch), start=1):
                for trial in half:
                    trial.reset()
                record(half, await self.run_batch(f"{title} again, part {part}", half, seconds), results)

    async def run_batch(self, title: str, batch: Sequence[Trial], seconds: float) -> MachineLoad:
        counts = Counter(trial.way + (" with delay" if trial.has_delay else "") for trial in batch)
        progress(f"{title}: " + ", ".join(f"{count} {way}" for way, count in counts.items()))
        async with contextlib.AsyncExitStack() as cleanup:
            ways = {}
            for one in dict.fromkeys(map(carrier, batch)):
                way = self.create(one)
                cleanup.push_async_callback(way.stop)
                await way.start([deployment for trial in batch if carrier(trial) == one for deployment in trial.deployments()])
                ways[one] = way
            progress(f"  running for {seconds:g} s")
            # A collection of this many objects would stop all pods and callers for a tenth of a second.
            gc.disable()
            cleanup.callback(gc.enable)
            running = [asyncio.create_task(trial.run(ways[carrier(trial)])) for trial in batch]
            for task in running:
                cleanup.callback(task.cancel)
            load = await machine_load.watch(seconds)
            await asyncio.gather(*running)
        progress(f"  {load.describe()}" + (": the machine was too busy" if load.is_too_busy else ""))
        return load

    def create(self, carrier: Carrier) -> Way:
        if carrier.program is None:
            return Oracle()
        if carrier.is_mesh:
            return Mesh(self.binaries[carrier.program], self.first_number, carrier.emulates_wan)
        return Envoy(self.binaries[carrier.program])


def record(batch: Sequence[Trial], load: MachineLoad, results: Results) -> None:
    results.cells += [trial.cell(len(results.batches)) for trial in batch]
    results.batches.append(load)


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)
