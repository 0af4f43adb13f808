"""Follows the memory of one cluster's processes during a run, and finds those whose memory keeps growing."""

import contextlib
import json
import statistics
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from scenarios.harness import Failed
from scenarios.promises.mesh import Mesh

# The table divides the run into so many periods.
PERIODS = 6
# Buffers and histories fill during the first minutes, so a shorter run cannot tell a leak from its start.
SHORTEST_RUN_SECONDS = 30 * 60
# The last third of a run may need so many times the memory of the middle third, and this much more.
ALLOWED_GROWTH = 1.1
ALLOWED_MEBIBYTES = 1


@dataclass(frozen=True)
class Sample:
    """The memory of a process after a step."""

    seconds: float
    pid: int
    mebibytes: float


class Memory:
    def __init__(self, mesh: Mesh, cluster: str) -> None:
        self.mesh = mesh
        self.cluster = cluster
        self.began = time.monotonic()
        self.seconds = 0.0
        self.samples: dict[str, list[Sample]] = defaultdict(list)

    async def sample(self) -> None:
        self.seconds = time.monotonic() - self.began
        # The checks of the history report a status that fails.
        with contextlib.suppress(Failed):
            status = json.loads(await self.mesh.isthmus_async("status", "-o", "json"))
            processes = next(one["processes"] for one in status["clusters"] if one["name"] == self.cluster)
            for process in processes:
                mebibytes = anonymous_mebibytes(process["pid"])
                if mebibytes is not None:
                    self.samples[process["name"]].append(Sample(self.seconds, process["pid"], mebibytes))

    def table(self) -> Iterator[str]:
        """Yields the median memory of each process in each period of the run."""
        length = self.seconds / PERIODS
        starts = [period * length for period in range(PERIODS)]
        yield f"{'MiB from minute':28}" + "".join(f"{start / 60:8.0f}" for start in starts)
        for name in self.samples:
            yield f"{name:28}" + "".join(f"{self.median(name, start, start + length):8.1f}" for start in starts)

    def violations(self) -> Iterator[str]:
        if self.seconds < SHORTEST_RUN_SECONDS:
            yield f"the run took {self.seconds:.0f} s, and the check of memory needs {SHORTEST_RUN_SECONDS} s; raise --steps"
            return
        third = self.seconds / 3
        for name, samples in self.samples.items():
            middle = self.median(name, third, 2 * third)
            last = self.median(name, 2 * third, self.seconds)
            if len({sample.pid for sample in samples}) > 1:
                yield f"{name} of {self.cluster} has restarted, although no step stops it"
            elif last > middle * ALLOWED_GROWTH + ALLOWED_MEBIBYTES:
                yield f"{name} keeps growing: it has {middle:.1f} MiB in the middle third of the run, and {last:.1f} in the last"

    def median(self, name: str, start: float, end: float) -> float:
        values = [sample.mebibytes for sample in self.samples[name] if start <= sample.seconds <= end]
        return statistics.median(values) if values else float("nan")


def anonymous_mebibytes(pid: int | None) -> float | None:
    """Returns the resident memory that belongs to a process alone, or None if the process has ended."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("RssAnon:"):
                return int(line.split()[1]) / 1024
    return None
