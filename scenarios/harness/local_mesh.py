"""A mesh of `isthmus up`: its commands, its addresses, and the files of its clusters."""

import asyncio
import contextlib
import json
import os
import socket
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from scenarios.harness import files, namespaces
from scenarios.harness.commands import run
from scenarios.harness.errors import Failed
from scenarios.harness.manifests import Json, JsonObject, manifest
from scenarios.harness.waiting import PATIENCE

# The clusters of the demo.
CLUSTERS = EAST, WEST, EUROPE = "us-east", "us-west", "eu-west"
ADMIN_PORT = 15000
PROXY_PORT = 15080
# A mesh of many clusters takes longer to start than any other command takes.
START_SECONDS = 420


class LocalMesh:
    """A mesh with its state in the directory `state`. Its commands get the variables in `environment` besides those of this process."""

    def __init__(self, binary: Path, state: Path, emulates_wan: bool = False) -> None:
        self.binary = binary.absolute()
        self.state = state
        self.emulates_wan = emulates_wan
        self.environment: dict[str, str] = {}
        # The clusters by name, once the mesh is up.
        self.plan: Mapping[str, JsonObject] = {}

    def command(self, *arguments: object) -> list[str]:
        """Returns the command line of `isthmus` for this mesh."""
        return [str(self.binary), "--state-dir", str(self.state), *map(str, arguments)]

    def isthmus(self, *arguments: object, text: str | None = None, timeout: float = PATIENCE) -> str:
        """Runs a command with `text` as its input, and returns its standard output."""
        return run(self.command(*arguments), text=text, environment=self.environment, timeout=timeout)

    async def isthmus_async(self, *arguments: str) -> str:
        """Runs a command while other tasks go on. A command that hangs raises TimeoutError, so that no wait repeats it."""
        process = await asyncio.create_subprocess_exec(
            *self.command(*arguments),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env=os.environ | self.environment,
        )
        output, errors = await asyncio.wait_for(process.communicate(), PATIENCE)
        if process.returncode != 0:
            raise Failed(f"isthmus {' '.join(arguments)[:100]}: {errors.decode().strip()}")
        return output.decode()

    def query(self, *arguments: object) -> Json:
        return json.loads(self.isthmus(*arguments, "-o", "json"))

    def up(self, *options: object, first_number: int | None = None) -> None:
        """Starts the mesh with these options of `isthmus up`. Meshes that run at once need different first numbers."""
        network = ["--emulate-wan"] if self.emulates_wan else []
        addresses = [] if first_number is None else ["--first-number", first_number]
        self.isthmus("up", "--detach", *network, *addresses, *options, timeout=START_SECONDS)
        clusters = json.loads((self.state / "mesh.json").read_text())["plan"]["clusters"]
        self.plan = {cluster["name"]: cluster for cluster in clusters}

    def down(self) -> None:
        self.isthmus("down")

    def clean_up(self) -> None:
        """Stops whatever runs. After a failure there may be no mesh to stop, and the earlier error is the useful one."""
        with contextlib.suppress(Failed):
            self.down()

    @contextlib.contextmanager
    def running(self, *options: object, first_number: int | None = None) -> Iterator[None]:
        """Starts the mesh, and stops it when the block ends."""
        try:
            self.up(*options, first_number=first_number)
            yield
        except BaseException:
            self.clean_up()
            raise
        self.down()

    def processes(self, name: str) -> dict[str, JsonObject]:
        """Returns the process of this name in each cluster."""
        clusters = self.query("status")["clusters"]
        return {cluster["name"]: one for cluster in clusters for one in cluster["processes"] if one["name"] == name}

    def kill_processes(self, cluster: str, *names: str) -> None:
        """Kills these processes of a cluster, or all of them if none is named."""
        self.isthmus("cluster", "kill", cluster, *(f"--only={name}" for name in names))

    def start_processes(self, cluster: str, *names: str) -> None:
        """Starts these processes of a cluster, or all of them if none is named."""
        self.isthmus("cluster", "start", cluster, *(f"--only={name}" for name in names))

    def restart_gateways(self) -> None:
        """Afterwards no tunnel remembers an earlier round trip."""
        for cluster in self.plan:
            self.kill_processes(cluster, "gateway")
        for cluster in self.plan:
            self.start_processes(cluster, "gateway")

    def network(self, cluster: str) -> str:
        """Returns the first two octets of the cluster's addresses."""
        return f"{241 if self.emulates_wan else 127}.{self.plan[cluster]['number']}"

    def network_namespace(self, cluster: str) -> str:
        """Returns the name of the cluster's network namespace, which exists only on an emulated network."""
        return f"isthmus-{self.plan[cluster]['number']}-{cluster}"

    def control(self, cluster: str) -> str:
        return f"{self.network(cluster)}.1.1"

    def ingress(self, cluster: str) -> str:
        return f"{self.network(cluster)}.80.1"

    def workload(self, cluster: str, app: str) -> JsonObject:
        """Returns the first workload of an application in the cluster's plan."""
        workloads: list[JsonObject] = self.plan[cluster]["workloads"]
        return next(workload for workload in workloads if workload["labels"]["app"] == app)

    def address_of(self, cluster: str, workload: JsonObject) -> str:
        return f"{self.network(cluster)}.{10 + workload['index']}.1"

    def address(self, cluster: str, app: str) -> str:
        """Returns the address of the first workload of an application, which is also that of its sidecar."""
        return self.address_of(cluster, self.workload(cluster, app))

    def listen(self, cluster: str, address: str, port: int) -> socket.socket:
        """Lets this process serve at an address of the cluster."""
        with namespaces.entered(self.network_namespace(cluster)) if self.emulates_wan else contextlib.nullcontext():
            return socket.create_server((address, port))

    def path(self, cluster: str, *parts: str) -> Path:
        return self.state.joinpath("clusters", cluster, *parts)

    def write_config(self, clusters: Iterable[str], file: str, text: str) -> None:
        """Writes FILE.yaml into the configuration of these clusters."""
        for cluster in clusters:
            files.replace(self.path(cluster, "config", f"{file}.yaml"), text)

    def write_objects(self, clusters: Iterable[str], file: str, objects: Iterable[JsonObject]) -> None:
        self.write_config(clusters, file, "\n---\n".join(map(json.dumps, objects)))

    def remove_config(self, clusters: Iterable[str], file: str) -> None:
        for cluster in clusters:
            self.path(cluster, "config", f"{file}.yaml").unlink(missing_ok=True)

    def apply(self, clusters: Iterable[str], kind: str, name: str, spec: JsonObject) -> None:
        """Adds or replaces an object in the demo's namespace."""
        self.write_objects(clusters, f"{kind}-{name}", [manifest(kind, name, spec)])

    def delete(self, clusters: Iterable[str], kind: str, name: str) -> None:
        self.remove_config(clusters, f"{kind}-{name}")


@contextlib.contextmanager
def temporary_mesh(binary: Path, *options: object, first_number: int, emulates_wan: bool = False) -> Iterator[LocalMesh]:
    """Provides a running mesh, and removes it with its files afterwards."""
    with tempfile.TemporaryDirectory(prefix="isthmus-") as state:
        mesh = LocalMesh(binary, Path(state), emulates_wan)
        with mesh.running(*options, first_number=first_number):
            yield mesh
