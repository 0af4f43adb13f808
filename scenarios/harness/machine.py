"""Describes the machine and its load. On a saturated machine, a benchmark measures the processors and not the mesh."""

import os
import resource
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Self


def describe() -> str:
    """Names the processors that this process may use."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    model = next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), os.uname().machine)
    return f"{len(os.sched_getaffinity(0))} cores of {model}"


def kernel() -> str:
    return f"Linux {os.uname().release.partition('-')[0]}"


def idle_seconds() -> float:
    """Returns the time for which the processors that this process may use have been idle or have waited for a disk, on average."""
    names = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    ticks = [int(row[4]) + int(row[5]) for row in rows if row[0] in names]
    return sum(ticks) / len(ticks) / os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class CpuReading:
    at: float
    idle_seconds: float

    @classmethod
    def now(cls) -> Self:
        return cls(time.monotonic(), idle_seconds())

    def busy_percent_since(self, earlier: Self) -> int:
        return round(100 * (1 - (self.idle_seconds - earlier.idle_seconds) / (self.at - earlier.at)))


def cpu_seconds(pid: int) -> float:
    return sum(int(task.read_text().split()[0]) for task in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def raise_file_limit() -> None:
    """Lets this process and its children open as many files as the system allows."""
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
