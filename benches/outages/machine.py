"""Watches whether the machine keeps up. If it does not, requests wait for a processor, and the figures measure that."""

import asyncio
import os
import resource
import signal
import time
from pathlib import Path

from results import MachineLoad
from way import BenchmarkError

TICK_SECONDS = 0.02


def describe() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    model = next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), os.uname().machine)
    return f"{len(os.sched_getaffinity(0))} cores of {model}"


def idle_seconds() -> float:
    """The time for which the processors that this process may use have been idle or have waited for a disk, on average."""
    names = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    ticks = [int(row[4]) + int(row[5]) for row in rows if row[0] in names]
    return sum(ticks) / len(ticks) / os.sysconf("SC_CLK_TCK")


def check_file_descriptors() -> None:
    """Ends the run before pods fail to accept connections. The kernel hands out the lowest descriptor that is free."""
    lowest_free = os.open(os.devnull, os.O_RDONLY)
    os.close(lowest_free)
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if lowest_free > 0.8 * limit:
        raise BenchmarkError(f"Pods and callers have nearly {limit} open connections. Raise `ulimit -Hn`, or lower --parallel.")


async def watch(seconds: float) -> MachineLoad:
    """Measures how late the event loop wakes a sleeper. That does not show starved proxies, so it measures idle time too."""
    began = time.monotonic()
    idle_before = idle_seconds()
    lags = []
    while (now := time.monotonic()) < began + seconds:
        check_file_descriptors()
        await asyncio.sleep(TICK_SECONDS)
        lags.append(time.monotonic() - now - TICK_SECONDS)
    lags.sort()
    idle_share = (idle_seconds() - idle_before) / (time.monotonic() - began)
    return MachineLoad(
        lag_p95_ms=round(1000 * lags[len(lags) * 95 // 100]),
        lag_max_ms=round(1000 * lags[-1]),
        cpu_percent=round(100 * (1 - idle_share)),
    )


def prepare_process() -> None:
    # Each request that hangs keeps a connection open.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    # SIGTERM has to stop the mesh too, as Ctrl-C does. A shell starts its background jobs with SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
