"""The figures of a run, their form in JSON, and the bound that they must keep."""

import json
from dataclasses import asdict, dataclass, field

from benches.links.rows import ROWS, TUNNEL, WAYS, Row

# The least throughput of the tunnel, as a part of that of the better TCP.
BOUND = 0.6


@dataclass
class Cell:
    """What one way has achieved in one row."""

    row: str
    way: str
    mbit: float = 0
    competitor_mbit: float = 0
    # The throughput in each second since the change.
    mbit_by_second: list[float] = field(default_factory=list)
    # The latency of the small requests that were answered.
    median_ms: int | None = None
    slowest_ms: int | None = None
    failed_requests: int = 0
    # The transports in the order of their use, and the texts of the status by the kind of problem, both since the change.
    transports: list[str] = field(default_factory=list)
    warnings: dict[str, str] = field(default_factory=dict)
    # The load of the whole machine during the measurement.
    cpu_percent: int = 0
    failure: str | None = None

    def share(self) -> float:
        return self.mbit / (self.mbit + self.competitor_mbit) if self.mbit else 0


@dataclass
class Results:
    date: str
    machine: str
    version: str
    seed: int
    cells: list[Cell]

    def to_json(self) -> str:
        return json.dumps({**asdict(self), "ratios": self.ratios()}, indent=1)

    @staticmethod
    def from_json(text: str) -> Results:
        saved = json.loads(text)
        return Results(saved["date"], saved["machine"], saved["version"], saved["seed"], [Cell(**cell) for cell in saved["cells"]])

    def ways_of(self, row: Row) -> dict[str, Cell]:
        return {way: cell for way in WAYS for cell in self.cells if cell.row == row.name and cell.way == way}

    def comparisons(self) -> list[Row]:
        return [row for row in ROWS.values() if self.ways_of(row) and not row.competitor]

    def shares(self) -> list[Cell]:
        return [cell for row in ROWS.values() if row.competitor for cell in self.ways_of(row).values()]

    def ratios(self) -> dict[str, float]:
        """Returns the tunnel's throughput over that of the better TCP, for the rows that have both."""
        ratios = {}
        for row in self.comparisons():
            cells = self.ways_of(row)
            better = max((cell.mbit for way, cell in cells.items() if way != TUNNEL), default=0)
            if better and TUNNEL in cells:
                ratios[row.name] = round(cells[TUNNEL].mbit / better, 3)
        return ratios

    def violations(self) -> list[str]:
        failed = [f"{cell.row}, {cell.way}: {cell.failure}" for cell in self.cells if cell.failure]
        slow = {row: ratio for row, ratio in self.ratios().items() if ratio < BOUND}
        return failed + [f"{row}: the tunnel gets {ratio} of the better TCP, and needs {BOUND}" for row, ratio in slow.items()]
