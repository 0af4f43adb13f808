"""Runs the trials of a benchmark, several at once, and reports their progress."""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from benches.links import network, trial
from benches.links.results import Cell
from benches.links.rows import ROWS, TUNNEL
from scenarios.harness import Failed

# Starting a mesh takes much CPU time, so the starts are spread out.
START_GAP_SECONDS = 2


class Schedule:
    def __init__(self, binary: Path, seed: int, first_number: int, cells: list[Cell]) -> None:
        self.binary = binary
        self.seed = seed
        self.first_number = first_number
        self.cells = cells
        self.starting = threading.Lock()
        self.began = time.monotonic()
        self.finished = 0

    def run(self, parallel: int) -> None:
        print(f"{len(self.cells)} trials of about 35 s, up to {parallel} at once", file=sys.stderr)
        self.run_together([cell for cell in self.cells if not ROWS[cell.row].runs_alone], parallel)
        self.run_together([cell for cell in self.cells if ROWS[cell.row].runs_alone], 1)

    def run_together(self, cells: list[Cell], parallel: int) -> None:
        with ThreadPoolExecutor(parallel) as pool:
            try:
                for done in as_completed([pool.submit(self.run_trial, cell) for cell in cells]):
                    self.report(done.result())
            except BaseException:
                trial.INTERRUPTED.set()
                raise

    def run_trial(self, cell: Cell) -> Cell:
        with self.starting:
            trial.sleep(START_GAP_SECONDS)
        number = self.first_number + 2 * self.cells.index(cell)
        try:
            with network.emulated(self.binary, number, self.seed, has_pods=cell.way == TUNNEL) as link:
                trial.measure(link, ROWS[cell.row], cell)
        except (Failed, OSError) as error:
            # The figures of the other trials are still of use.
            cell.failure = str(error)
        return cell

    def report(self, cell: Cell) -> None:
        self.finished += 1
        progress = f"{time.monotonic() - self.began:3.0f} s, {self.finished} of {len(self.cells)}"
        outcome = cell.failure or f"{cell.mbit:.1f} Mbit/s, with the CPU {cell.cpu_percent} % busy"
        print(f"{progress}: {cell.row}, {cell.way}: {outcome}", file=sys.stderr)
