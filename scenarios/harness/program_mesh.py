"""A mesh of three clusters without the demo, whose servers and clients are programs of `isthmus run`."""

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from scenarios.harness.errors import Failed
from scenarios.harness.local_mesh import CLUSTERS, LocalMesh
from scenarios.harness.manifests import JsonObject

# Programs are in the namespace `default`.
DOMAIN = "default.svc.clusterset.local"


class Program(NamedTuple):
    process: subprocess.Popen[bytes]
    output: Path

    def lines(self) -> list[str]:
        """Returns the complete lines of its standard output."""
        return self.output.read_text().split("\n")[:-1]

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class ProgramMesh(LocalMesh):
    """`folder` has the state of the mesh, and the files and the output of its programs."""

    def __init__(self, binary: Path, folder: Path) -> None:
        super().__init__(binary, folder / "mesh")
        self.folder = folder
        # Programs and hooks call `isthmus` by its name, as they do in the manual.
        (folder / "isthmus").symlink_to(self.binary)
        self.environment = {"ISTHMUS_STATE_DIR": str(self.state), "PATH": f"{folder}:{os.environ['PATH']}"}
        self.programs: list[Program] = []

    def write(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.write_text(text)
        return path

    def start_clusters(self, objects: Sequence[JsonObject] = (), emulates_wan: bool = False) -> None:
        """Starts the clusters, each with these objects. `isthmus up` refuses a policy whose service does not exist yet."""
        self.emulates_wan = emulates_wan
        files = [self.write(f"object-{number}.yaml", json.dumps(one)).name for number, one in enumerate(objects)]
        plan = {"clusters": [{"name": name} for name in CLUSTERS], "config": files}
        self.up("--file", self.write("mesh.yaml", json.dumps(plan)))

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
def program_mesh(binary: Path, suite: str) -> Iterator[ProgramMesh]:
    """Provides a mesh that is not started yet, and stops it afterwards. Its files stay after a failure."""
    mesh = ProgramMesh(binary, Path(tempfile.mkdtemp(prefix=f"{suite}-")))
    try:
        yield mesh
    except Failed as failure:
        raise Failed(f"{failure}\n   the logs are in {mesh.folder}") from failure
    finally:
        mesh.clean_up()
        for program in mesh.programs:
            program.kill()
    shutil.rmtree(mesh.folder, ignore_errors=True)
