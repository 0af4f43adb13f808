"""Measures one way in one row, on a link that no earlier trial has used."""

import contextlib
import itertools
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from benches.links.clients import Download, SmallRequests
from benches.links.network import Network
from benches.links.results import Cell
from benches.links.rows import TUNNEL, Row
from scenarios.harness import machine

# Once this is set, all trials end early and stop their meshes.
INTERRUPTED = threading.Event()


@dataclass(frozen=True)
class Counters:
    time: float
    received: int
    competitor_received: int
    cpu: machine.CpuReading


def mbit(byte_count: int, seconds: float) -> float:
    return round(byte_count * 8 / 1e6 / seconds, 2)


def sleep(seconds: float) -> None:
    if INTERRUPTED.wait(seconds):
        raise KeyboardInterrupt


def measure(network: Network, row: Row, cell: Cell) -> None:
    """Fills in the figures of the cell."""
    network.set_link(row.first_settings())
    with contextlib.ExitStack() as stack:
        if cell.way == TUNNEL:
            network.replace_tunnels()
            target = network.through_mesh()
        else:
            network.leave_to_tcp()
            target = stack.enter_context(network.plain_tcp(cell.way))
        download = stack.enter_context(Download(target))
        requests = stack.enter_context(SmallRequests(target))
        sleep(row.warm_up_seconds)

        competitor = None
        if row.competitor:
            competitor = stack.enter_context(Download(stack.enter_context(network.plain_tcp(row.competitor))))
        if row.change:
            network.set_link(row.change)
        if cell.way == TUNNEL:
            stack.enter_context(watching(network, cell))
        samples = sample(download, competitor, row.settle_seconds + row.measured_seconds)

    cell.failure = download.failure or (competitor.failure if competitor else None)
    record_throughput(cell, samples, samples[row.settle_seconds])
    record_latency(cell, requests, samples[row.settle_seconds].time)


def sample(download: Download, competitor: Download | None, seconds: int) -> list[Counters]:
    """Reads the counters at once, and then after each second."""
    began = time.monotonic()
    samples = []
    for second in range(seconds + 1):
        sleep(began + second - time.monotonic())
        samples.append(
            Counters(time.monotonic(), download.received, competitor.received if competitor else 0, machine.CpuReading.now())
        )
    return samples


@contextlib.contextmanager
def watching(network: Network, cell: Cell) -> Iterator[None]:
    """Records transports and warnings in another thread, so that a slow status does not shift the measurement."""
    done = threading.Event()

    def watch() -> None:
        while not done.wait(2):
            cell.warnings.update(network.warnings())
            cell.transports += [name for name in network.transports() if name not in cell.transports[-1:]]

    with ThreadPoolExecutor(1) as pool:
        watcher = pool.submit(watch)
        try:
            yield
        finally:
            done.set()
        watcher.result()


def record_throughput(cell: Cell, samples: list[Counters], first: Counters) -> None:
    last = samples[-1]
    seconds = last.time - first.time
    cell.mbit = mbit(last.received - first.received, seconds)
    cell.competitor_mbit = mbit(last.competitor_received - first.competitor_received, seconds)
    cell.mbit_by_second = [mbit(new.received - old.received, new.time - old.time) for old, new in itertools.pairwise(samples)]
    cell.cpu_percent = last.cpu.busy_percent_since(first.cpu)


def record_latency(cell: Cell, requests: SmallRequests, since: float) -> None:
    answers = [answer.milliseconds for answer in requests.answers if answer.ended >= since]
    times = sorted(round(answer) for answer in answers if answer is not None)
    cell.failed_requests = len(answers) - len(times)
    if times:
        cell.median_ms = times[len(times) // 2]
        cell.slowest_ms = times[-1]
