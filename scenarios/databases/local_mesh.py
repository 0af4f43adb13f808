"""A mesh of three clusters on this machine, whose servers and clients are programs of `isthmus run`."""

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from kube import Failed, Json, Skipped, run

CLUSTERS = EAST, WEST, EUROPE = "us-east", "us-west", "eu-west"
DOMAIN = "default.svc.clusterset.local"
PROGRAMS = Path(__file__).resolve().parent / "programs"
# Debian installs its libraries for its own Python.
PYTHON = "/usr/bin/python3"


def require(*programs: str) -> None:
    if missing := [program for program in programs if not shutil.which(program)]:
        raise Skipped(f"needs {', '.join(missing)}")


def manifest(version: str, kind: str, name: str, spec: Json) -> Json:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "default"}, "spec": spec}


def members(app: str, *ports: int) -> list[Json]:
    """Returns the objects that give each copy of a program the name that `member` returns."""
    listed = [{"name": f"tcp-{port}", "port": port} for port in ports]
    spec = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": {"app": app}, "ports": listed}
    name = f"{app}-members"
    return [manifest("v1", "Service", name, spec), manifest("multicluster.x-k8s.io/v1alpha1", "ServiceExport", name, {})]


def member(app: str, cluster: str) -> str:
    return f"{app}.{cluster}.{app}-members.{DOMAIN}"


def single_active(app: str, mode: str) -> Json:
    spec = {"services": {"names": [app]}, "singleActive": {"initialCluster": EAST, "mode": mode}}
    return manifest("isthmus.dev/v1alpha1", "FailoverPolicy", app, spec)


class Program(NamedTuple):
    process: subprocess.Popen[bytes]
    output: Path

    def lines(self) -> list[str]:
        """Returns the complete lines of its standard output."""
        return self.output.read_text().split("\n")[:-1]

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Mesh:
    def __init__(self, binary: Path, suite: str) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix=f"{suite}-"))
        (self.folder / "isthmus").symlink_to(binary)
        self.environment = {"ISTHMUS_STATE_DIR": str(self.folder / "mesh"), "PATH": f"{self.folder}:{os.environ['PATH']}"}
        self.programs: list[Program] = []

    def isthmus(self, *arguments: object, text: str | None = None, timeout: float = 180) -> str:
        return run(["isthmus", *arguments], text=text, environment=self.environment, timeout=timeout)

    def write(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.write_text(text)
        return path

    def up(self, objects: list[Json], *options: str) -> None:
        """Starts the clusters, each with these objects."""
        files = [self.write(f"object-{number}.yaml", json.dumps(one)).name for number, one in enumerate(objects)]
        plan = {"clusters": [{"name": name} for name in CLUSTERS], "config": files}
        self.isthmus("up", "--detach", "-f", self.write("mesh.yaml", json.dumps(plan)), *options)

    def apply(self, one: Json) -> None:
        """Adds an object to all running clusters. `up` refuses a policy whose service does not exist yet."""
        for cluster in CLUSTERS:
            self.write(f"mesh/clusters/{cluster}/config/{one['kind']}-{one['metadata']['name']}.yaml", json.dumps(one))

    def start(
        self, cluster: str, name: str, command: Sequence[object], ports: Sequence[int] = (), protocol: str = "tcp"
    ) -> Program:
        """Starts a program, and exports its ports."""
        options = ["--export", *(f"--port={port}/{protocol}" for port in ports)] if ports else []
        words = ["isthmus", "run", "--cluster", cluster, "--name", name, *options, "--", *map(str, command)]
        output = self.folder / f"{name}-{cluster}-{len(self.programs)}.out"
        environment = os.environ | self.environment
        with output.open("w") as out, output.with_suffix(".err").open("w") as err:
            process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=out, stderr=err, cwd=self.folder, env=environment)
        self.programs.append(Program(process, output))
        return self.programs[-1]

    def call(self, cluster: str, *command: object, text: str | None = None) -> str:
        """Runs a client to its end, and returns its output."""
        return self.isthmus("run", "--cluster", cluster, "--name", "client", "--", *command, text=text, timeout=60).strip()


@contextlib.contextmanager
def local_mesh(binary: Path, suite: str = "databases") -> Iterator[Mesh]:
    """Provides a mesh that is not started yet, and stops it afterwards. Its files stay after a failure."""
    mesh = Mesh(binary, suite)
    try:
        yield mesh
    except Failed as failure:
        raise Failed(f"{failure}\n   the logs are in {mesh.folder}") from failure
    finally:
        with contextlib.suppress(Failed):
            mesh.isthmus("down")
        for program in mesh.programs:
            program.kill()
    shutil.rmtree(mesh.folder, ignore_errors=True)
