"""Tests .ci/long in a temporary repository, which has the real runner, the test bed's real `down`, and fake suites."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any

from long_suites.paths import ROOT, TEST_BED

FAKE_SUITES = """
from long_suites.needs import Need
from long_suites.suite import Suite

SUITES = [
    *(Suite(name, "", name, 1) for name in ["first", "planted", "waits", "last", "skips", "covers", "edits", "detaches"]),
    Suite("lacks", "", "lacks", 1, (Need("moon", "the moon", lambda: False),)),
    Suite("hangs", "", "hangs", 0.002),
    Suite("builds", "", "builds", 1, override=None),
    Suite("clusters", "", "clusters", 1, uses_test_bed=True),
]
"""
# A suite that waits has written its process id into the pipe `started`. `tail` waits for ever.
FAKE_RECIPES = r"""#!/usr/bin/env bash
echo "$1" >>target/ran
wait_if_asked() { [ ! -e target/started ] || { echo $$ >target/started; exec tail -f /dev/null; }; }
case $1 in
first) echo "program=${ISTHMUS_BIN:-} mode=${ISTHMUS_KUBERNETES:-}" ;;
planted) [ ! -e target/fault ] || { echo "the planted fault" >&2; exit 3; } ;;
waits) wait_if_asked ;;
hangs) exec tail -f /dev/null ;;
skips) printf 'SKIPPED story a.one: needs --x\nSKIPPED story a.two: needs --y\n' ;;
covers) echo "PASSED story a.one: 1 s" ;;
edits) echo edited >>source ;;
detaches)
    setsid tail -f /dev/null &
    echo $! >target/daemons
    env -i tail -f /dev/null &
    echo $! >>target/daemons
    ;;
clusters)
    [ ! -e "$K8S_STATE/run$K8S_BED" ] || exit 1
    mkdir -p "$K8S_STATE/run$K8S_BED" && cd "$_" && echo "$K8S_OWNER" >owner && touch processes && cd -
    wait_if_asked
    ;;
esac
"""


def is_running(process: int) -> bool:
    try:
        return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


class RunnerTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name).resolve()
        self.target = self.root / "target"
        self.target.mkdir()
        shutil.copytree(ROOT / ".ci/long_suites", self.root / ".ci/long_suites")
        shutil.copy(ROOT / ".ci/long", self.root / ".ci")
        (self.root / ".ci/long_suites/suites.py").write_text(FAKE_SUITES)
        (self.root / ".ci/long-recipes").write_text(FAKE_RECIPES)
        (self.root / ".ci/long-recipes").chmod(0o755)
        bed = self.root / TEST_BED.relative_to(ROOT)
        bed.mkdir(parents=True)
        for name in ["down", "env.sh"]:
            shutil.copy(TEST_BED / name, bed)
        (self.root / ".gitignore").write_text("/target/\n__pycache__/\n")
        # No real test bed has this number, so `down` finds no cgroups. The lock of the machine is in TMPDIR.
        own = {"K8S_STATE": str(self.target), "K8S_BED": "99", "TMPDIR": str(self.target), "HOME": str(self.target)}
        self.environment = {"PATH": os.environ["PATH"], **own}
        self.clusters = self.target / "run99"
        self.git("init")
        self.commit()

    def git(self, *arguments: str) -> str:
        command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments]
        return subprocess.run(command, cwd=self.root, env=self.environment, capture_output=True, text=True, check=True).stdout

    def commit(self) -> None:
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--message", "A change")

    def start(self, *arguments: str, **variables: str) -> subprocess.Popen[str]:
        command = [sys.executable, str(self.root / ".ci/long"), *arguments]
        return subprocess.Popen(
            command, env=self.environment | variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )

    def long(self, *arguments: str, status: int, **variables: str) -> str:
        """Runs the command, checks its exit status, and returns all its output."""
        runner = self.start(*arguments, **variables)
        output = "".join(runner.communicate())
        self.assertEqual(runner.returncode, status, output)
        self.assertNotIn("Traceback", output)
        return output

    def start_until_waiting(self, *suites: str) -> tuple[subprocess.Popen[str], int]:
        """Returns a runner and the process of its suite, once that suite waits. In later runs the suite does not wait."""
        started = self.target / "started"
        os.mkfifo(started)
        runner = self.start(*suites)
        process = int(started.read_text())
        started.unlink()
        return runner, process

    def row(self, suite: str, **variables: str) -> Any:
        return json.loads(self.start("--table", "-o", "json", suite, **variables).communicate()[0])["suites"][0]

    def ran(self) -> list[str]:
        """Returns the suites that have started since the last call."""
        file = self.target / "ran"
        names = file.read_text().split() if file.exists() else []
        file.unlink(missing_ok=True)
        return names

    def test_what_has_passed_runs_only_when_asked_again(self) -> None:
        self.long("--table", "first", status=1)
        output = self.long("first", "last", status=0)
        self.assertRegex(output, rf"first +passed +{self.git('rev-parse', 'HEAD')[:10]} +\d{{4}}-\d\d-\d\d \d\d:\d\d")
        self.long("first", "last", status=0)
        self.long("--table", "first", status=0)
        self.assertEqual(self.ran(), ["first", "last"])
        self.long("--again", "l*t", status=0)
        self.assertEqual(self.ran(), ["last"])
        self.assertEqual(self.git("status", "--porcelain"), "")

    def test_a_planted_failure_is_shown_and_stops_no_other_suite(self) -> None:
        (self.target / "fault").touch()
        output = self.long("planted", "last", status=1)
        self.assertIn(f"The last lines of {self.row('planted')['log']}:\n    the planted fault", output)
        self.assertRegex(output, r"planted +failed .* exit status 3\nlast +passed")
        self.ran()
        (self.target / "fault").unlink()
        self.long("planted", "first", "last", status=0)
        self.assertEqual(self.ran(), ["first", "planted"])

    def test_the_next_run_continues_an_interrupted_one(self) -> None:
        for number in [signal.SIGINT, signal.SIGTERM, signal.SIGKILL]:
            with self.subTest(number.name):
                self.commit()
                runner, process = self.start_until_waiting("first", "waits", "last")
                runner.send_signal(number)
                runner.communicate()
                is_killed = number == signal.SIGKILL
                self.assertEqual(runner.returncode, -number if is_killed else 128 + number)
                self.assertEqual(is_running(process), is_killed)
                self.assertRegex(self.long("--table", status=1), r"waits +not run .*interrupted")
                self.assertEqual(self.ran(), ["first", "waits"])
                self.long("first", "waits", "last", status=0)
                self.assertEqual(self.ran(), ["waits", "last"])
                self.assertFalse(is_running(process))

    def test_a_second_runner_is_refused(self) -> None:
        runner, process = self.start_until_waiting("waits")
        self.assertIn("Another .ci/long is running", self.long("first", status=2))
        self.assertTrue(is_running(process))
        runner.terminate()
        runner.communicate()

    def test_a_suite_that_hangs_fails_at_its_limit(self) -> None:
        self.assertRegex(self.long("hangs", "last", status=1), r"hangs +failed .* ended at its limit.*\nlast +passed")

    def test_only_the_processes_of_a_suite_are_ended(self) -> None:
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as stranger:
            self.long("detaches", status=0)
            self.assertIsNone(stranger.poll())
        self.assertEqual([is_running(int(daemon)) for daemon in (self.target / "daemons").read_text().split()], [False, False])

    def test_a_suite_with_an_unmet_need_is_not_run(self) -> None:
        self.assertRegex(self.long("lacks", "last", status=1), r"lacks +not run .* needs the moon")
        self.assertEqual(self.ran(), ["last"])

    def test_skipped_parts_are_listed_until_another_suite_has_passed_them(self) -> None:
        self.assertIn("skips: SKIPPED story a.one: needs --x", self.long("skips", status=0))
        self.long("covers", status=0)
        output = self.long("--table", "skips", status=0)
        self.assertIn("SKIPPED parts: 2, of which other suites passed 1", output)
        self.assertIn("a.two", output)
        self.assertNotIn("a.one", output)

    def test_a_result_of_another_commit_does_not_count(self) -> None:
        self.long("first", status=0)
        earlier = self.row("first")["commit"]
        self.commit()
        self.assertRegex(self.long("--table", "first", status=1), rf"first +not run .* earlier: passed on {earlier}")

    def test_uncommitted_changes_are_not_the_commit(self) -> None:
        source = self.root / "source"
        source.write_text("one")
        self.assertRegex(self.long("first", status=0), r"passed +\w+\+changes\.")
        source.write_text("two")
        self.long("--table", "first", status=1)
        source.unlink()
        self.long("--table", "first", status=1)

    def test_an_edit_during_a_suite_voids_its_result_and_stops_the_run(self) -> None:
        self.assertRegex(self.long("edits", "last", status=1), r"edits +not run .*\(source\) changed")
        self.assertEqual(self.ran(), ["edits"])

    def test_a_given_program_is_named_and_does_not_count_for_a_build(self) -> None:
        program = self.target / "isthmus"
        program.touch(0o755)
        self.long("first", "builds", status=0, ISTHMUS_BIN=str(program), ISTHMUS_KUBERNETES="never")
        row = self.row("first", ISTHMUS_BIN=str(program))
        self.assertEqual(row["override"], f"ISTHMUS_BIN={program}")
        self.assertEqual(Path(row["log"]).read_text(), f"program={program} mode=\n")
        self.assertEqual([self.row("first")["result"], self.row("builds")["result"]], ["not run", "passed"])
        program.write_text("another build")
        self.long("--table", "first", status=1, ISTHMUS_BIN=str(program))

    def test_the_clusters_of_a_killed_run_are_removed(self) -> None:
        runner, _ = self.start_until_waiting("clusters")
        runner.kill()
        runner.communicate()
        self.assertTrue(self.clusters.exists())
        self.long("clusters", status=0)
        self.assertFalse(self.clusters.exists())

    def test_the_clusters_of_somebody_else_stay(self) -> None:
        self.clusters.mkdir()
        (self.clusters / "processes").touch()
        self.assertRegex(self.long("first", "clusters", status=1), r"clusters +not run .* somebody else's clusters are up")
        self.assertTrue(self.clusters.exists())

    def test_a_damaged_result_is_not_run(self) -> None:
        self.long("first", status=0)
        Path(self.row("first")["log"]).with_suffix(".json").write_text('{"outcome": "pas')
        self.long("--table", "first", status=1)

    def test_mistakes_are_refused_before_any_suite_starts(self) -> None:
        self.assertIn('There is no suite "frist"', self.long("last", "frist", status=2))
        self.assertIn("not a program", self.long("last", status=2, ISTHMUS_BIN="absent"))
        self.assertEqual(self.ran(), [])
