"""Prints the table of results and the list of suites, as text or as JSON."""

import json
from collections import Counter
from dataclasses import dataclass

from long_suites import logs, results
from long_suites.checkout import Checkout
from long_suites.results import Outcome, Result
from long_suites.suite import Suite
from long_suites.suites import SUITES

# The text shows this many skipped parts of each suite. The log and the JSON have them all.
SKIPPED_SHOWN = 5


@dataclass(frozen=True)
class Row:
    """What is known about a suite on this checkout."""

    suite: Suite
    result: Result | None
    # The last verdict on another commit or with another program. It is only shown, and only while this checkout has no verdict.
    elsewhere: Result | None
    # The skipped parts that no other suite has passed on this checkout.
    uncovered: list[str]

    @property
    def outcome(self) -> Outcome:
        return self.result.outcome if self.result else Outcome.NOT_RUN


def rows_of(suites: list[Suite], checkout: Checkout) -> list[Row]:
    # A suite that is not selected may have passed a part that a selected suite has skipped.
    current = {suite.name: results.current(suite, checkout) for suite in SUITES}
    passed_parts = {part for result in current.values() if result for part in result.passed_parts}
    rows = []
    for suite in suites:
        result = current[suite.name]
        has_verdict = result is not None and result.outcome is not Outcome.NOT_RUN
        elsewhere = None if has_verdict else results.latest_elsewhere(suite, checkout)
        uncovered = [line for line in result.skipped if logs.part_of(line) not in passed_parts] if result else []
        rows.append(Row(suite, result, elsewhere, uncovered))
    return rows


def duration(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"


def short_time(result: Result) -> str:
    return result.started[: len("2027-01-04T12:30")].replace("T", " ")


def columns(lines: list[list[str]]) -> list[str]:
    widths = [max(len(cell) for cell in column) for column in zip(*lines, strict=True)]
    return ["  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip() for line in lines]


def note(row: Row) -> str:
    notes = []
    if result := row.result:
        if result.reason:
            notes.append(result.reason)
        if result.skipped:
            covered = len(result.skipped) - len(row.uncovered)
            notes.append(f"SKIPPED parts: {len(result.skipped)}" + (f", of which other suites passed {covered}" if covered else ""))
        if result.override:
            notes.append(f"with {result.override}")
    if other := row.elsewhere:
        program = f" with {other.override}" if other.override else ""
        notes.append(f"earlier: {other.outcome.value} on {other.commit}{program} at {short_time(other)}")
    return "; ".join(notes)


def cells(row: Row) -> list[str]:
    if not row.result:
        return [row.suite.name, row.outcome.value, "-", "-", "-", note(row)]
    took = "-" if row.result.seconds is None else duration(row.result.seconds)
    return [row.suite.name, row.outcome.value, row.result.commit, short_time(row.result), took, note(row)]


def details(row: Row) -> list[str]:
    """Returns the lines below the table that belong to a suite."""
    lines = [f"{row.suite.name}: SKIPPED {line}" for line in row.uncovered[:SKIPPED_SHOWN]]
    if len(row.uncovered) > SKIPPED_SHOWN:
        lines.append(f"{row.suite.name}: SKIPPED {len(row.uncovered) - SKIPPED_SHOWN} more parts, which `-o json` lists")
    if row.result and row.outcome is Outcome.FAILED:
        lines.append(f"{row.suite.name}: the log is {row.result.log}")
    return lines


def table_as_text(rows: list[Row], checkout: Checkout) -> str:
    table = columns([["SUITE", "RESULT", "COMMIT", "STARTED (UTC)", "TOOK", "NOTE"], *(cells(row) for row in rows)])
    counts = Counter(row.outcome for row in rows)
    summary = ", ".join(f"{counts[outcome]} {outcome.value}" for outcome in Outcome) + f" on {checkout.label}"
    if checkout.changes:
        summary += ", which has uncommitted changes"
    for variable, program in checkout.programs.items():
        summary += f", with {variable}={program.path}"
    return "\n".join([*table, "", *(line for row in rows for line in details(row)), summary])


def row_as_json(row: Row) -> dict[str, object]:
    result = row.result
    other = row.elsewhere
    return {
        "name": row.suite.name,
        "result": row.outcome.value,
        "commit": result and result.commit,
        "started": result and result.started,
        "seconds": result and result.seconds,
        "reason": result and result.reason,
        "override": result and result.override,
        "log": result and result.log,
        "skipped": result.skipped if result else [],
        "skipped_and_not_passed_elsewhere": row.uncovered,
        "earlier": other
        and {"result": other.outcome.value, "commit": other.commit, "started": other.started, "override": other.override},
    }


def table_as_json(rows: list[Row], checkout: Checkout) -> str:
    table = {"commit": checkout.label, "has_changes": checkout.changes is not None, "suites": [row_as_json(row) for row in rows]}
    return json.dumps(table, indent=2)


def list_as_text(suites: list[Suite]) -> str:
    lines = [[suite.name, duration(suite.limit_minutes * 60), suite.description] for suite in suites]
    return "\n".join(columns([["SUITE", "LIMIT", "WHAT IT CHECKS"], *lines]))


def list_as_json(suites: list[Suite]) -> str:
    entries = [
        {
            "name": suite.name,
            "description": suite.description,
            "limit_minutes": suite.limit_minutes,
            "needs": [need.name for need in suite.needs],
            "build": suite.build,
        }
        for suite in suites
    ]
    return json.dumps(entries, indent=2)
