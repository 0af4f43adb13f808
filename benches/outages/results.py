"""The figures of a run, and their form in JSON. Everything that is printed or drawn is made from these."""

import dataclasses
import json
from dataclasses import dataclass, field
from typing import Any

FORMAT = 1

# A frequent lag of a quarter of a request's work changes queues. Rare pauses of 100 ms, which virtual machines have, do not.
MAX_LAG_P95_MS = 50
MAX_LAG_MS = 500
MAX_CPU_PERCENT = 85
# The calm time before the fault lowers the mean. Saturated sidecars stop spilling within seconds, so the busiest step counts too.
MAX_PEAK_CPU_PERCENT = 95
STEP_SECONDS = 5


@dataclass(frozen=True)
class Settings:
    seed: int
    calm_seconds: int
    seconds: int


@dataclass(frozen=True)
class MachineLoad:
    """How busy the machine was during a batch."""

    lag_p95_ms: int
    lag_max_ms: int
    cpu_percent: int
    # The same in the busiest step. Earlier runs have not recorded it.
    peak_cpu_percent: int | None = None

    @property
    def is_too_busy(self) -> bool:
        is_late = self.lag_p95_ms > MAX_LAG_P95_MS or self.lag_max_ms > MAX_LAG_MS
        return is_late or self.cpu_percent > MAX_CPU_PERCENT or (self.peak_cpu_percent or 0) > MAX_PEAK_CPU_PERCENT

    def describe(self) -> str:
        peak = "" if self.peak_cpu_percent is None else f" and {self.peak_cpu_percent} % in the busiest {STEP_SECONDS} s"
        return f"CPU {self.cpu_percent} %{peak}, event loop {self.lag_p95_ms} ms late at p95 and {self.lag_max_ms} ms at most"


@dataclass(frozen=True)
class Cell:
    """The figures of one trial. Shares are in percent of the requests that callers sent."""

    situation: str
    way: str
    has_delay: bool
    # An index into `Results.batches`.
    batch: int
    # The share that succeeded before its caller gave up.
    goodput: float
    # Failed requests count with the time that they took.
    p99_seconds: float
    # The share that reached an application in another cluster.
    abroad: float
    # The requests that reached the application, for each one sent. In a chain it is the last application.
    load_factor: float
    # The number of POSTs and gRPC calls that reached an application more than once.
    repeated_posts: int
    statuses: dict[str, int]
    calm_goodput: float
    calm_abroad: float
    # One figure for every step of the measurement.
    goodput_by_step: list[int]
    abroad_by_step: list[int]


@dataclass
class Results:
    date: str
    machine: str
    # The versions of the programs "isthmus", "baseline" and "envoy", as far as they were used.
    versions: dict[str, str]
    settings: Settings
    batches: list[MachineLoad] = field(default_factory=list)
    cells: list[Cell] = field(default_factory=list)

    def cell(self, situation: str, way: str, has_delay: bool = False) -> Cell | None:
        key = (situation, way, has_delay)
        return next((cell for cell in self.cells if (cell.situation, cell.way, cell.has_delay) == key), None)

    def to_json(self, summary: dict[str, Any]) -> str:
        """Puts each cell on a line of its own, so that two runs can be compared with diff."""
        fields: dict[str, Any] = {"format": FORMAT, "summary": summary} | dataclasses.asdict(self)
        cells = ",\n".join(f"    {json.dumps(cell)}" for cell in fields.pop("cells"))
        others = "".join(f'  "{name}": {json.dumps(value)},\n' for name, value in fields.items())
        return f'{{\n{others}  "cells": [\n{cells}\n  ]\n}}\n'

    @staticmethod
    def from_json(text: str) -> Results:
        fields = json.loads(text)
        if fields["format"] != FORMAT:
            raise ValueError(f"its format is {fields['format']}, not {FORMAT}")
        return Results(
            date=fields["date"],
            machine=fields["machine"],
            versions=fields["versions"],
            settings=Settings(**fields["settings"]),
            batches=[MachineLoad(**batch) for batch in fields["batches"]],
            cells=[Cell(**cell) for cell in fields["cells"]],
        )
