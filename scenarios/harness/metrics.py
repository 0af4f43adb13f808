"""Reads the metrics of a process of a local mesh."""

import contextlib
import http.client

from scenarios.harness.errors import Failed
from scenarios.harness.waiting import PATIENCE

PORT = 15020


def scrape(address: str) -> str:
    with contextlib.closing(http.client.HTTPConnection(address, PORT, timeout=PATIENCE)) as connection:
        try:
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise Failed(f"the process at {address} does not show its metrics: {error}") from error


def total(address: str, name: str, label: str = "") -> float:
    """Returns the sum of the series of a metric that have this text among their labels."""
    lines = scrape(address).splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith((name + " ", name + "{")) and label in line)
