"""A way is what carries requests from callers to pods: the oracle, Envoy or an Isthmus mesh."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from benches.outages.pods import Service
from benches.outages.situation import Config
from benches.outages.topology import Workload
from benches.outages.traffic import Request

ORACLE = "oracle"
ISTHMUS = "isthmus"
WHEN_FULL = "when-full"
# Only generated situations are measured with `spill: Never`.
NEVER = "never"
BASELINE = "baseline"
ENVOY_FLAT = "envoy-flat"
ENVOY_TUNED = "envoy-tuned"

TITLES = {
    ORACLE: "Oracle",
    ISTHMUS: "Isthmus",
    WHEN_FULL: "Isthmus, whenFull",
    BASELINE: "Baseline",
    ENVOY_FLAT: "Envoy flat",
    ENVOY_TUNED: "Envoy tuned",
}


@dataclass(frozen=True)
class Deployment:
    """A service, and what a way has to know about it before the trial."""

    service: Service
    callers: tuple[Workload, ...]
    way: str
    has_delay: bool
    config: Config


class Way(Protocol):
    async def start(self, deployments: Sequence[Deployment]) -> None:
        """Returns once each caller can reach its services."""

    async def send(self, service: Service, request: Request) -> int:
        """Returns the status of the response. It is cancelled when the caller gives up."""

    def publish(self, service: Service) -> None:
        """Announces that the service has lost pods."""

    async def stop(self) -> None:
        """Removes whatever `start` has created, also if `start` has failed."""
