"""Tests that the real suites reach every story on Kubernetes, and every variant of the nodes.

The real recipes and .ci/kubernetes run in a copy in which all other commands do nothing. That yields the command lines of
scenarios/kubernetes/run. Each story that they select then runs until it skips itself or first touches the system."""

import os
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

from long_suites.paths import RECIPES, ROOT, TEST_BED
from long_suites.suite import Suite
from long_suites.suites import SUITES

STORIES = ROOT / "scenarios/kubernetes"
FUNCTIONS = "debian_commands debian_packages go_toolchain provide_programs trial_release cargo_tests cargo strip install python3"
FAKE_TOOLS = "tools_dir=$PWD\nISTHMUS_BIN=$PWD/isthmus\nid() { echo 0; }\n" + "".join(
    f"{name}() {{ :; }}\n" for name in FUNCTIONS.split()
)
FAKE_FILES = {
    ".ci/tools.sh": FAKE_TOOLS,
    "scenarios/kubernetes/run": r"""(IFS=$'\t'; echo "$*") >>calls""",
    "scenarios/kubernetes/testbed/up": 'mkdir -p run; echo "${VARIANTS:-}" | sed "s/\\ball\\b/$ALL_VARIANTS/" >run/variants',
    "scenarios/kubernetes/testbed/kubeconfig": 'echo "$PWD/run/$1"',
    **{f"scenarios/kubernetes/testbed/{name}": "" for name in ["build", "down", "exec", "image", "load", "mcs/run"]},
    **dict.fromkeys(["scenarios/tests/releases/binaries", "bin/vegeta", "isthmus", "isthmus-proxy", "Cargo.toml"], ""),
    "deploy/examples/databases/etcd.yaml": "",
}
# A story that gives one of these reasons is skipped on every machine.
SKIPPED_BY_OPTIONS = re.compile(r"needs (--|the variant|two clusters|three clusters)")
SYSTEM_CALLS = ["subprocess.Popen", "socket.socket", "threading.Thread.start", "time.sleep", "tempfile.mkdtemp"]


class TouchedSystem(BaseException):
    """A story has begun its work. Stories catch only `Exception`."""


def variants_in(name: str) -> list[str]:
    """Returns a list of variants of the test bed's env.sh."""
    return str(re.findall(rf"^{name}=\((.*)\)", (TEST_BED / "env.sh").read_text(), re.MULTILINE)[0]).split()


def command_lines(suite: Suite, copy: Path) -> list[list[str]]:
    """Returns the arguments with which a suite calls scenarios/kubernetes/run."""
    calls = copy / "calls"
    calls.write_text("")
    variables = {"PATH": os.environ["PATH"], "ALL_VARIANTS": " ".join(variants_in("ALL_VARIANTS"))}
    # In a session of its own, the script's lower priority does not affect the caller.
    subprocess.run([copy / ".ci/long-recipes", *suite.recipe.split()], env=variables, check=True, start_new_session=True)
    return [line.split("\t") for line in calls.read_text().splitlines()]


def make_copy(copy: Path) -> None:
    for name, text in FAKE_FILES.items():
        file = copy / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"#!/usr/bin/env bash\n{text}\n")
        file.chmod(0o755)
    for script in [RECIPES, ROOT / ".ci/kubernetes"]:
        shutil.copy(script, copy / ".ci")


def begins(story: Callable[[Any], None], mesh: Any, skipped: type[Exception]) -> bool:
    patches = [mock.patch(name, side_effect=TouchedSystem) for name in SYSTEM_CALLS]
    for patch in patches:
        patch.start()
    try:
        story(mesh)
    except skipped as reason:
        return not SKIPPED_BY_OPTIONS.match(str(reason))
    except TouchedSystem:
        pass
    finally:
        mock.patch.stopall()
    return True


def reached_stories(script: dict[str, Any], arguments: list[str]) -> set[str]:
    with mock.patch.object(sys, "argv", ["run", *arguments]):
        options = script["parse_options"]()
    clusters = [script["Cluster"](name, path) for name, path in zip(script["NAMES"], options.kubeconfig, strict=False)]
    mesh = script["Mesh"](clusters, script["Isthmus"](options.binary), options)
    return {script["full_name"](story) for story in script["select_stories"](options) if begins(story, mesh, script["Skipped"])}


class CoverageTest(unittest.TestCase):
    def test_every_story_is_reached_by_a_suite(self) -> None:
        script = runpy.run_path(str(STORIES / "run"))
        lists = [value for value in vars(script["stories"]).values() if isinstance(value, list)]
        stories = {script["full_name"](story) for stories in lists for story in stories if callable(story)}
        reached: set[str] = set()
        with tempfile.TemporaryDirectory() as directory:
            make_copy(Path(directory))
            for suite in SUITES:
                if ".ci/kubernetes" in suite.recipe or suite.recipe == "kubernetes-upgrade":
                    for arguments in command_lines(suite, Path(directory)):
                        reached |= reached_stories(script, arguments)
        self.assertTrue(stories)
        self.assertEqual(stories - reached, set(), "add a suite to .ci/long_suites/suites.py, or an option to .ci/kubernetes")
        imported = {name.removeprefix("scenarios.kubernetes.stories.") for name in sys.modules if ".stories." in name}
        unused = [file.name for file in STORIES.glob("stories/[a-z]*.py") if file.stem not in imported]
        self.assertEqual(unused, [], "list the stories of these files in scenarios/kubernetes/stories/__init__.py")

    def test_every_variant_of_the_nodes_is_in_a_suite(self) -> None:
        tested = {name for suite in SUITES if " variants " in suite.recipe for name in suite.recipe.split()[-1].split(",")}
        # These need a kernel of their own, and so are in the suite kernel-node.
        tested |= {"ipvs", "systemd"}
        self.assertEqual({*variants_in("ALL_VARIANTS"), *variants_in("OTHER_VARIANTS")} - tested, set())

    def test_every_suite_has_a_name_of_its_own_and_a_recipe(self) -> None:
        self.assertEqual(len({suite.name for suite in SUITES}), len(SUITES))
        recipes = set(re.findall(r"^recipe_([\w-]+)\(\)", RECIPES.read_text(), re.MULTILINE))
        self.assertEqual({suite.recipe.split()[0] for suite in SUITES}, recipes)
