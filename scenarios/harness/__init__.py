"""What the Python suites in `scenarios` and `benches` share. A suite adds only its own faults and checks.

`LocalMesh` is the one class that calls `isthmus up`. `ProgramMesh` adds programs of `isthmus run` to it. A command that fails, and a
wait that times out, raise `Failed`.

These modules are imported by their own names:

- `load` sends requests and downloads through a sidecar.
- `metrics` reads the metrics of a process.
- `machine` describes the machine, and how busy it is.
- `charts` has the parts of an SVG chart.
- `namespaces` creates sockets in other network namespaces.
- `files` writes a file that a running process watches."""

from scenarios.harness.commands import ROOT, require, run
from scenarios.harness.errors import Failed, Skipped
from scenarios.harness.local_mesh import ADMIN_PORT, CLUSTERS, EAST, EUROPE, PROXY_PORT, WEST, LocalMesh, temporary_mesh
from scenarios.harness.manifests import API_VERSIONS, NAMESPACE, Json, JsonObject, manifest
from scenarios.harness.program_mesh import DOMAIN, Program, ProgramMesh, program_mesh
from scenarios.harness.waiting import PATIENCE, eventually, eventually_async, holds_within

__all__ = [
    "ADMIN_PORT",
    "API_VERSIONS",
    "CLUSTERS",
    "DOMAIN",
    "EAST",
    "EUROPE",
    "NAMESPACE",
    "PATIENCE",
    "PROXY_PORT",
    "ROOT",
    "WEST",
    "Failed",
    "Json",
    "JsonObject",
    "LocalMesh",
    "Program",
    "ProgramMesh",
    "Skipped",
    "eventually",
    "eventually_async",
    "holds_within",
    "manifest",
    "program_mesh",
    "require",
    "run",
    "temporary_mesh",
]
