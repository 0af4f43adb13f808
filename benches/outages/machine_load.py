"""Watches whether the machine keeps up. If it does not, requests wait for a processor, and the figures measure that."""

import asyncio
import itertools
import os
import resource
import signal
import time

from benches.outages.results import STEP_SECONDS, MachineLoad
from scenarios.harness import Failed
from scenarios.harness.machine import CpuReading, raise_file_limit

TICK_SECONDS = 0.02


def check_file_descriptors() -> None:
    """Ends the run before pods fail to accept connections. The kernel hands out the lowest descriptor that is free."""
    lowest_free = os.open(os.devnull, os.O_RDONLY)
    os.close(lowest_free)
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if lowest_free > 0.8 * limit:
        raise Failed(f"Pods and callers have nearly {limit} open connections. Raise `ulimit -Hn`, or lower --parallel.")


async def watch(seconds: float) -> MachineLoad:
    """Measures how late the event loop wakes a sleeper. That does not show starved proxies, so it measures idle time too."""
    began = CpuReading.now()
    steps = [began]
    lags = []
    while (now := time.monotonic()) < began.at + seconds:
        check_file_descriptors()
        await asyncio.sleep(TICK_SECONDS)
        lags.append(time.monotonic() - now - TICK_SECONDS)
        if time.monotonic() >= steps[-1].at + STEP_SECONDS:
            steps.append(CpuReading.now())
    lags.sort()
    cpu_percent = CpuReading.now().busy_percent_since(began)
    return MachineLoad(
        lag_p95_ms=round(1000 * lags[len(lags) * 95 // 100]),
        lag_max_ms=round(1000 * lags[-1]),
        cpu_percent=cpu_percent,
        peak_cpu_percent=max((end.busy_percent_since(start) for start, end in itertools.pairwise(steps)), default=cpu_percent),
    )


def prepare_process() -> None:
    # Each request that hangs keeps a connection open.
    raise_file_limit()
    # SIGTERM has to stop the mesh too, as Ctrl-C does. A shell starts its background jobs with SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
