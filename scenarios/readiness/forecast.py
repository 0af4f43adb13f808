"""Asks for the forecast, and finds what it says about each trial."""

import json
from dataclasses import dataclass, field

from scenarios.harness import EAST, Failed, JsonObject, LocalMesh, eventually_async
from scenarios.readiness.trial import BYSTANDER, HOME_REGION, Outage, Trial

SCENARIOS = {
    Outage.CLUSTER: f"--down={EAST}",
    Outage.REGION: f"--down=region:{HOME_REGION}",
    Outage.DRAIN: f"--drained={EAST}",
}


@dataclass
class Forecast:
    # The findings that would stop a drill. Only they count as a forecast of harm.
    losses: list[str] = field(default_factory=list)
    # Notices, and what was not checked.
    remarks: list[str] = field(default_factory=list)


async def simulate(mesh: LocalMesh, outage: Outage) -> JsonObject:
    """Asks only one cluster, which is neither the home nor the standby."""
    simulation: JsonObject = {}

    async def ask() -> None:
        simulation.update(
            json.loads(await mesh.isthmus_async("failover", "simulate", SCENARIOS[outage], "--at", BYSTANDER, "-o", "json"))
        )

    # On a busy machine the command may time out.
    await eventually_async("the forecast", ask)
    return simulation


def about(trial: Trial, simulation: JsonObject) -> Forecast:
    if "readiness" not in simulation:
        raise Failed("the forecast has no findings; the program must be newer than release 0.4")
    forecast = Forecast()
    for finding in simulation["readiness"]["findings"]:
        if trial.name in (finding["service"] or finding["text"]):
            lines = forecast.losses if finding["state"] in ("loss", "unprotected") else forecast.remarks
            lines.append(f"{finding['state']}: {finding['text']}")
    return forecast
