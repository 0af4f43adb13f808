"""Compares forecasts with what has happened."""

import enum
from dataclasses import dataclass

from scenarios.readiness.forecast import Forecast

MIN_FORECAST = 9 / 10
MAX_FALSE_ALARMS = 1 / 20


class Outcome(enum.Enum):
    SERVED = "served"
    FAILED = "calls fail"
    OPEN = "guard open"


@dataclass
class Result:
    forecast: Forecast
    outcome: Outcome

    @property
    def is_harm(self) -> bool:
        return self.outcome is not Outcome.SERVED

    @property
    def is_right(self) -> bool:
        return self.is_harm == bool(self.forecast.losses)

    def verdict(self) -> str:
        if self.is_harm:
            return "forecast" if self.is_right else "MISSED"
        return "quiet" if self.is_right else "FALSE ALARM"


def share(part: int, whole: int) -> str:
    return f"{part} of {whole} ({part / whole:.1%})" if whole else "0 of 0"


def report(results: list[Result]) -> bool:
    """Prints the two figures, and returns true if both are within their bounds."""
    harms = [result for result in results if result.is_harm]
    alarms = [result for result in results if result.forecast.losses]
    foreseen = sum(result.is_right for result in harms)
    noticed = sum(bool(result.forecast.remarks) for result in harms if not result.is_right)
    false_alarms = len(alarms) - foreseen
    print(f"{len(results)} trials, of which {len(results) - len(harms)} did no harm")
    print(f"failures and open guards that were forecast: {share(foreseen, len(harms))}; required: {MIN_FORECAST:.0%}")
    print(f"  missed, but with a notice or listed as not checked: {noticed}")
    print(f"forecast losses that did not happen: {share(false_alarms, len(alarms))}; required: under {MAX_FALSE_ALARMS:.0%}")
    return foreseen >= MIN_FORECAST * len(harms) and (false_alarms == 0 or false_alarms < MAX_FALSE_ALARMS * len(alarms))
