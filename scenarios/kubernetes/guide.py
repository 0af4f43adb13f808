"""Runs the commands of a page of the manual as they are typed, and compares their output with what the page shows."""

import contextlib
import json
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from scenarios.harness import ROOT, Failed, eventually, run
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import Mesh

# The commands of the guides wait for up to ten minutes themselves.
STEP_SECONDS = 1500


class Step(NamedTuple):
    """A block of commands in the guide, and the output that the guide shows for it."""

    commands: str
    output: str | None


@contextlib.contextmanager
def contexts(mesh: Mesh) -> Iterator[dict[str, str]]:
    """Provides the environment in which each cluster is the kubectl context of its name."""
    with tempfile.TemporaryDirectory() as folder:
        files = []
        for cluster in mesh.clusters:
            name = cluster.name
            config = json.loads(cluster.kubectl("config", "view", "--minify", "--flatten", "-o", "json"))
            config["clusters"][0]["name"] = name
            config["users"][0]["name"] = name
            config["contexts"] = [{"name": name, "context": {"cluster": name, "user": name}}]
            config["current-context"] = name
            file = Path(folder, name)
            file.write_text(json.dumps(config))
            files.append(str(file))
        yield {"KUBECONFIG": ":".join(files)}


def steps(page: str) -> list[Step]:
    """Returns each block of `sh`, with the block of `text` that follows it directly."""
    blocks = re.finditer(r"^```sh\n([^`]*)```\n(?:\n```text\n([^`]*)```\n)?", page, re.MULTILINE)
    return [Step(block[1], block[2]) for block in blocks]


def shows(shown: str, output: str) -> bool:
    """Returns whether a page shows this output. `…` stands for any text, and the width of columns does not matter."""
    parts = [re.escape(" ".join(part.split())) for part in shown.split("…")]
    return bool(re.fullmatch(".*".join(parts), " ".join(output.split())))


class Guide:
    """A page whose sections a story runs one by one, with checks of its own between them."""

    def __init__(self, name: str, environment: dict[str, str]) -> None:
        self.path = ROOT / "docs" / name
        self.environment = environment
        parts = re.split(r"^##+ (.*)\n", self.path.read_text(), flags=re.MULTILINE)
        self.sections = dict(zip(parts[1::2], parts[2::2], strict=True))

    def run(self, heading: str, cluster: Cluster) -> None:
        """Runs the commands between this heading and the next, with the cluster as the current context."""
        found = steps(self.sections.get(heading, ""))
        if not found:
            raise Failed(f"{self.path.name} has no commands under the heading {heading!r}")
        print(f"   {self.path.name} in {cluster.name}: {heading}", flush=True)
        # The first file decides the current context.
        files = sorted(self.environment["KUBECONFIG"].split(":"), key=lambda file: Path(file).name != cluster.name)
        environment = self.environment | {"KUBECONFIG": ":".join(files)}
        for step in found:
            if step.output is None:
                run_commands(step, environment)
            else:
                # Commands with an output only read. A reader types them later than a story, so they get time to become true.
                eventually(f"the output in {self.path.name}", lambda: run_commands(step, environment), seconds=60, pause=2)

    def check_excerpts(self, directory: Path) -> None:
        """Fails unless each block of YAML on the page is a part of a file in this directory, apart from its indentation."""
        files = [without_indentation(file.read_text()) for file in directory.rglob("*.yaml")]
        for block in re.findall(r"^```yaml\n([^`]*)```", self.path.read_text(), re.MULTILINE):
            if not any(without_indentation(block) in file for file in files):
                raise Failed(f"no file in {directory} has this block of {self.path.name}:\n{block}")


def run_commands(step: Step, environment: dict[str, str]) -> bool:
    output = run(["bash", "-e", "-o", "pipefail", "-c", step.commands], environment=environment, timeout=STEP_SECONDS)
    if step.output is not None and not shows(step.output, output):
        raise Failed(f"these commands:\n{step.commands}print:\n{output}and not:\n{step.output}")
    return True


def without_indentation(text: str) -> str:
    return re.sub(r"^ +", "", text, flags=re.MULTILINE)
