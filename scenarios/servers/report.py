"""What a check has found on one route, and the table and the JSON of all findings."""

import itertools
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field

from scenarios.harness import Failed, Json
from scenarios.servers.calls import Answer, Request

HEADER = ("SERVER", "CHECK", "CLIENT", "NEAR", "FAR")
WIDTHS = (10, 14, 12, 34, 0)
# The text lists so many faults of each result. The JSON has all faults.
LISTED_FAULTS = 2


@dataclass
class Result:
    server: str
    check: str
    client: str
    route: str
    calls: int = 0
    faults: list[str] = field(default_factory=list)
    # Only the checks that judge times have these.
    direct_ms: float | None = None
    mesh_ms: float | None = None
    limit_ms: float | None = None

    def compare(self, request: Request, expected: Answer, seen: Answer) -> None:
        if expected.status == 0:
            raise Failed(f"without the mesh, {self.server} gives {expected} to {request}")
        self.calls += 1
        if seen != expected:
            self.faults.append(f"{request} gets {seen}, but directly {expected}")

    def judge_time(self, what: str, direct_seconds: float, mesh_seconds: float, allowance_seconds: float) -> None:
        self.direct_ms = round(1000 * direct_seconds, 1)
        self.mesh_ms = round(1000 * mesh_seconds, 1)
        self.limit_ms = round(1000 * (direct_seconds + allowance_seconds), 1)
        if mesh_seconds > direct_seconds + allowance_seconds:
            self.faults.append(f"{what} takes {self.mesh_ms} ms, and directly {self.direct_ms} ms; the limit is {self.limit_ms} ms")

    def cell(self) -> str:
        verdict = "FAULT" if self.faults else "ok"
        if self.mesh_ms is not None:
            return f"{verdict:6}{self.mesh_ms:.1f} ms, direct {self.direct_ms:.1f}"
        return f"{verdict:6}{len(self.faults)} of {self.calls} calls" if self.faults else f"{verdict:6}{self.calls} calls"


def row(*cells: str) -> str:
    return "".join(cell.ljust(width) for cell, width in zip(cells, WIDTHS, strict=True))


def rows(results: list[Result]) -> Iterator[str]:
    """Yields a line for each pair of a near and a far result."""
    for names, pair in itertools.groupby(results, key=lambda result: (result.server, result.check, result.client)):
        yield row(*names, *(result.cell() for result in pair))


def fault_lines(results: list[Result]) -> Iterator[str]:
    for result in results:
        for fault in result.faults[:LISTED_FAULTS]:
            yield f"FAILED: {result.server}, {result.check}, {result.client}, {result.route}: {fault}"


def as_json(seed: int, has_passed: bool, results: list[Result], errors: list[str]) -> Json:
    return {"seed": seed, "passed": has_passed, "results": [asdict(result) for result in results], "errors": errors}
