"""The mesh in which the link between two clusters is measured. Clients are in WEST, which has neither echo nor ratings."""

import argparse
import contextlib

from scenarios.harness import WEST, LocalMesh, load, temporary_mesh


def running(
    options: argparse.Namespace, clusters: int = 2, emulates_wan: bool = True
) -> contextlib.AbstractContextManager[LocalMesh]:
    size = ["--no-ingress", "--clusters", clusters]
    return temporary_mesh(options.binary, *size, first_number=options.first_number, emulates_wan=emulates_wan)


def client_sidecar(mesh: LocalMesh) -> str:
    return mesh.address(WEST, "curl")


def replace_tunnels(mesh: LocalMesh) -> None:
    """Lets new tunnels learn the link as it is now."""
    mesh.restart_gateways()
    load.wait_for_services(client_sidecar(mesh))
    load.small_requests(client_sidecar(mesh), 3)
