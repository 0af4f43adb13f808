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

import machine
from envoy import Envoy
from mesh import Mesh
from oracle import Oracle
from results import MachineLoad, Results
from trial import Trial
from way import BASELINE, ENVOY_FLAT, ENVOY_TUNED, ISTHMUS, ORACLE, WHEN_FULL, Way

# The ways that a program carries. The oracle needs none.
PROGRAMS = {ISTHMUS: "isthmus", WHEN_FULL: "isthmus", BASELINE: "baseline", ENVOY_FLAT: "envoy", ENVOY_TUNED: "envoy"}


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


def pack(trials: Sequence[Trial], parallel: int) -> list[list[Trial]]:
    """Gives each mesh the batches that it needs. Each other trial joins the smallest batch, so that the load is even."""
    batches: list[list[Trial]] = []
    for mesh in dict.fromkeys(carrier(trial) for trial in trials if carrier(trial).is_mesh):
        members = [trial for trial in trials if carrier(trial) == mesh]
        count = math.ceil(len(members) / parallel)
        batches += [members[first::count] for first in range(count)]
    # The oracle's trials cost little, so they do not count against the limit, and are added last.
    with_proxy = [trial for trial in trials if trial.way != ORACLE]
    while len(batches) * parallel < max(len(with_proxy), 1):
        batches.append([])
    for trial in with_proxy:
        if not carrier(trial).is_mesh:
            min(batches, key=len).append(trial)
    for trial in trials:
        if trial.way == ORACLE:
            min(batches, key=len).append(trial)
    return batches


@dataclass(frozen=True)
class Runner:
    binaries: dict[str, Path]
    first_number: int

    async def run(self, batches: Sequence[Sequence[Trial]], results: Results) -> None:
        for number, batch in enumerate(batches):
            counts = Counter(trial.way + (" with delay" if trial.has_delay else "") for trial in batch)
            progress(f"batch {number + 1} of {len(batches)}: " + ", ".join(f"{count} {way}" for way, count in counts.items()))
            load = await self.run_batch(batch, results.settings.calm_seconds + results.settings.seconds)
            progress(f"  {load.describe()}" + (": the machine was too busy" if load.is_too_busy else ""))
            results.batches.append(load)
            results.cells += [trial.cell(number) for trial in batch]

    async def run_batch(self, batch: Sequence[Trial], seconds: float) -> MachineLoad:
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
            load = await machine.watch(seconds)
            await asyncio.gather(*running)
        return load

    def create(self, carrier: Carrier) -> Way:
        if carrier.program is None:
            return Oracle()
        if carrier.is_mesh:
            return Mesh(self.binaries[carrier.program], self.first_number, carrier.emulates_wan)
        return Envoy(self.binaries[carrier.program])


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)
