"""The objects that several stories apply, and the folder of their programs."""

from pathlib import Path

from scenarios.harness import DOMAIN, EAST, Json, manifest

PROGRAMS = Path(__file__).resolve().parent / "programs"
# Debian installs its libraries for its own Python.
PYTHON = "/usr/bin/python3"


def members(app: str, *ports: int) -> list[Json]:
    """Returns the objects that give each copy of a program the name that `member` returns."""
    listed = [{"name": f"tcp-{port}", "port": port} for port in ports]
    spec = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": {"app": app}, "ports": listed}
    name = f"{app}-members"
    return [manifest("Service", name, spec, "default"), manifest("ServiceExport", name, {}, "default")]


def member(app: str, cluster: str) -> str:
    return f"{app}.{cluster}.{app}-members.{DOMAIN}"


def single_active(app: str, mode: str) -> Json:
    spec = {"services": {"names": [app]}, "singleActive": {"initialCluster": EAST, "mode": mode}}
    return manifest("FailoverPolicy", app, spec, "default")
