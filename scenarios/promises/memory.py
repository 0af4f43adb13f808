"""Follows the memory of the mesh's processes during a run, and finds the roles whose memory keeps growing."""

import contextlib
import json
import statistics
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from local_mesh import Mesh

ROLES = ("control", "federation", "gateway", "sidecar")
# The run is divided into so many periods.
PERIODS = 6
# Buffers and histories fill during the first minutes, so a shorter run cannot tell a leak from its start.
SHORTEST_RUN_SECONDS = 30 * 60
# The last third of a run may need so many times the memory of the middle third.
ALLOWED_GROWTH = 1.15


@dataclass(frozen=True)
class Sample:
    """The memory of one process after a step."""

    seconds: float
    role: str
    # Steps restart processes, which hides a leak. So a process is also compared with younger ones.
    age_seconds: float
    mebibytes: float


class Memory:
    def __init__(self, mesh: Mesh) -> None:
        self.mesh = mesh
        self.began = time.monotonic()
        self.first_seen: dict[int, float] = {}
        self.samples: list[Sample] = []

    async def sample(self) -> None:
        status = json.loads(await self.mesh.isthmus("status", "-o", "json"))
        seconds = time.monotonic() - self.began
        for cluster in status["clusters"]:
            for process in cluster["processes"]:
                role = next((role for role in ROLES if role in process["name"]), None)
                pid = process["pid"]
                if role is None or pid is None:
                    continue
                age = seconds - self.first_seen.setdefault(pid, seconds)
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    self.samples.append(Sample(seconds, role, age, anonymous_mebibytes(pid)))

    def is_long(self) -> bool:
        return bool(self.samples) and self.samples[-1].seconds >= SHORTEST_RUN_SECONDS

    def table(self) -> Iterator[str]:
        """Yields the median and the largest memory of a process for each role, by the time of the run and by age."""
        yield from self.rows("MiB by minute of the run", lambda sample: sample.seconds)
        yield from self.rows("MiB by age in minutes", lambda sample: sample.age_seconds)

    def rows(self, title: str, time_of: Callable[[Sample], float]) -> Iterator[str]:
        length = max(map(time_of, self.samples)) / PERIODS
        starts = [period * length for period in range(PERIODS)]
        yield f"{title:26}" + "".join(f"{f'from {start / 60:.0f}':>14}" for start in starts)
        for role in ROLES:
            samples = [one for one in self.samples if one.role == role]
            periods = [[one.mebibytes for one in samples if start <= time_of(one) <= start + length] for start in starts]
            yield f"{role:26}" + "".join(f"{median_and_largest(values):>14}" for values in periods)

    def violations(self) -> Iterator[str]:
        third = self.samples[-1].seconds / 3
        for role in ROLES:
            samples = [one for one in self.samples if one.role == role]
            middle = statistics.median(one.mebibytes for one in samples if third <= one.seconds < 2 * third)
            last = statistics.median(one.mebibytes for one in samples if one.seconds >= 2 * third)
            if last > middle * ALLOWED_GROWTH:
                yield f"the memory of a {role} keeps growing: {middle:.1f} MiB in the middle third, and {last:.1f} MiB in the last"


def anonymous_mebibytes(pid: int) -> float:
    """Returns the resident memory that belongs to the process alone."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("RssAnon:"):
            return int(line.split()[1]) / 1024
    # A process that has ended has a status without memory until its parent collects it.
    raise ProcessLookupError(pid)


def median_and_largest(values: list[float]) -> str:
    return f"{statistics.median(values):.1f}, {max(values):.1f}" if values else "-"
