"""The forecast of a failover agrees with the failover itself, for ambient pods and a TCP port."""

import re
import subprocess

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_setup import (
    AMBIENT,
    AmbientNamespace,
    ambient_namespace,
    service_account,
    with_account,
    with_container,
)
from scenarios.kubernetes.stories.clusterset_setup import SECONDS, export, fault, host, server, service_of, wait_until_alive
from scenarios.kubernetes.stories.faults import require_fault_command
from scenarios.kubernetes.stories.workload_namespace import PORT, manifest

ORDERS_POD = "echo-v1-orders"


def readiness(mesh: Mesh) -> None:
    """one context forecasts three faults of a standby, the outage shows all three, and their repair ends the findings"""
    mesh.need_ambient()
    require_fault_command(mesh)
    with (
        ambient_namespace(mesh, "readiness", mesh.third, AMBIENT) as callers,
        ambient_namespace(mesh, "readiness", mesh.second, AMBIENT) as standby,
        ambient_namespace(mesh, "readiness", mesh.first, AMBIENT) as primary,
    ):
        deploy(primary, standby, callers)
        primary.apply(policy(primary, "callers", "orders", ["till", "guest"]))
        primary.apply(policy(primary, "no-guests", "orders", ["guest"], action="DENY"))
        standby.apply(policy(standby, "callers", "orders", ["guest"]))
        standby.apply(policy(standby, "db-clients", "db", ["orders"], domain=f"{primary.cluster.name}.mesh.local"))
        intended = {"till": True, "guest": False, "db": True}
        callers.expect("the primary serves as intended", lambda: outcomes(callers, primary), intended)

        objects = {"callers", "no-guests", "db-clients"}
        callers.expect("the forecast names the three policies", lambda: named_in(forecast(callers), callers, objects), objects)
        print(forecast(callers), flush=True)

        with fault(mesh, primary.cluster, ["cut"], ["heal"]):
            harmed = {"till": False, "guest": True, "db": False}
            callers.expect("the outage does what was forecast", lambda: outcomes(callers, standby), harmed)
            standby.apply(policy(standby, "callers", "orders", ["till", "guest"]))
            standby.apply(policy(standby, "no-guests", "orders", ["guest"], action="DENY"))
            standby.apply(policy(standby, "db-clients", "db", ["orders"]))
            callers.expect("the repaired standby serves as intended", lambda: outcomes(callers, standby), intended)
        wait_until_alive(mesh)
        eventually("the forecast finds no loss", lambda: mesh.isthmus(callers.cluster, *simulation(mesh)), SECONDS, pause=2)


def deploy(primary: AmbientNamespace, standby: AmbientNamespace, callers: AmbientNamespace) -> None:
    """Starts `orders` in two clusters, its database on a TCP port beside the standby, and its callers `till` and `guest`."""
    tiers = [{"clusters": [own.cluster.name]} for own in (primary, standby)]
    primary.apply(manifest("isthmus.dev/v1alpha1", "FailoverPolicy", "orders", {"services": {"names": ["orders"]}, "tiers": tiers}))
    for own in (primary, standby):
        orders = with_container(own.server_node.admissible(server(own, "orders")), "curl", own.mesh.client)
        own.start(service_account("orders"), service_of("orders"), export("orders"), with_account(orders, "orders"))
    database = standby.server_node.admissible(server(standby, "db"))
    standby.start(service_of("db", ports=[{"name": "tcp", "port": PORT}]), export("db"), database)
    for name in ("till", "guest"):
        callers.start(service_account(name), with_account(callers.client_node.client(callers, name), name))


def policy(
    own: AmbientNamespace, name: str, app: str, accounts: list[str], action: str = "ALLOW", domain: str = "cluster.local"
) -> Json:
    source = {"principals": [f"{domain}/ns/{own.name}/sa/{account}" for account in accounts]}
    spec = {"selector": {"matchLabels": {"app": app}}, "action": action, "rules": [{"from": [{"source": source}]}]}
    return manifest("security.istio.io/v1", "AuthorizationPolicy", name, spec)


def outcomes(callers: AmbientNamespace, serving: AmbientNamespace) -> dict[str, bool]:
    """Returns which calls succeed: those of the two callers, and that of `orders` in `serving` to its database."""
    return {
        "till": succeeds(callers, "till", "app", "orders"),
        "guest": succeeds(callers, "guest", "app", "orders"),
        "db": succeeds(serving, ORDERS_POD, "curl", "db"),
    }


def succeeds(own: AmbientNamespace, pod: str, container: str, service: str) -> bool:
    script = f"curl -s -m 5 -o /dev/null -w '%{{http_code}}' http://{host(own, service)}:{PORT}; true"
    return own.cluster.exec(own.name, pod, container, "sh", "-c", script) == "200"


def simulation(mesh: Mesh) -> list[str]:
    return ["failover", "simulate", "--down", mesh.first.name, "--fail-on-loss"]


def forecast(asked: AmbientNamespace) -> str:
    """Returns the text of a simulation, which must fail."""
    command = [*asked.mesh.isthmus.command(asked.cluster), *simulation(asked.mesh)]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)
    if ran.returncode != 1:
        raise Failed(f"the simulation exits with {ran.returncode}: {ran.stdout}{ran.stderr}")
    return ran.stdout


def named_in(text: str, own: AmbientNamespace, objects: set[str]) -> set[str]:
    return objects.intersection(re.findall(rf"{own.name}/([\w-]+)", text))
