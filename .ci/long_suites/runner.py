"""Runs suites one after the other, and stores each result at once."""

import contextlib
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path
from types import FrameType

from long_suites import logs, machine, results
from long_suites.checkout import Checkout, changed_files
from long_suites.environment import environment_of
from long_suites.errors import RefusedError
from long_suites.paths import RECIPES, ROOT
from long_suites.report import duration
from long_suites.results import Outcome, Result
from long_suites.suite import Suite

POLL_SECONDS = 0.1
# At this interval, a running suite's last line is printed.
PROGRESS_SECONDS = 300
LINES_OF_FAILURE = 25


def say(text: str, end: str = "\n") -> None:
    """Prints progress. It goes to stderr, so that stdout has only the table."""
    # The suite must still be ended and its result stored if the terminal has been closed.
    with contextlib.suppress(OSError):
        print(text, end=end, file=sys.stderr, flush=True)


def obstacle(suite: Suite) -> str | None:
    """Returns why a suite cannot start on this machine, or None if it can."""
    if unmet := [need.description for need in suite.needs if not need.is_met()]:
        return f"needs {', and '.join(unmet)}"
    return machine.free_test_bed() if suite.uses_test_bed else None


class Runner:
    """One run of the command."""

    def __init__(self, checkout: Checkout, is_verbose: bool) -> None:
        self.checkout = checkout
        self.is_verbose = is_verbose
        # The signal that has interrupted the run.
        self.signal: signal.Signals | None = None
        self.has_stopped_early = False

    def run(self, suites: list[Suite], again: bool) -> None:
        with machine.exclusive_use():
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                # A run under nohup goes on when its terminal is closed.
                if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
                    signal.signal(number, self.note_signal)
            if machine.has_leftovers():
                say("Ending the processes and clusters that a killed run has left.")
                machine.clean_up()
            pending = self.pending(suites, again)
            say(f"{len(pending)} of {len(suites)} suites to run on {self.checkout.label}.")
            for position, suite in enumerate(pending, start=1):
                if self.signal is not None or self.has_stopped_early:
                    break
                self.run_suite(suite, f"[{position}/{len(pending)}] {suite.name}")

    def note_signal(self, number: int, _frame: FrameType | None) -> None:
        self.signal = signal.Signals(number)

    def pending(self, suites: list[Suite], again: bool) -> list[Suite]:
        """Returns the suites to run. Those that have failed are last, so that repeating them cannot use up every short run."""

        def has(suite: Suite, outcome: Outcome) -> bool:
            result = results.current(suite, self.checkout)
            return result is not None and result.outcome is outcome

        wanted = [suite for suite in suites if again or not has(suite, Outcome.PASSED)]
        return sorted(wanted, key=lambda suite: has(suite, Outcome.FAILED))

    def run_suite(self, suite: Suite, title: str) -> None:
        program = self.checkout.program_of(suite)
        begun = Result(
            Outcome.NOT_RUN,
            self.checkout.label,
            started=time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
            override=f"{suite.override}={program.path}" if program else None,
        )
        if reason := obstacle(suite):
            results.store(suite, self.checkout, replace(begun, reason=reason))
            say(f"{title}: not run: {reason}")
            return

        log = results.file_of(suite, self.checkout, "log")
        # This result remains if the runner is killed.
        begun = replace(begun, reason="running, or interrupted", log=str(log))
        results.store(suite, self.checkout, begun)
        say(f"{title}: started, with a limit of {duration(suite.limit_minutes * 60)}; the log is {log}")
        with log.open("wb") as output:
            process = subprocess.Popen(
                [RECIPES, *suite.recipe.split()],
                cwd=ROOT,
                env=environment_of(suite, self.checkout, machine.new_marker()),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        try:
            started = time.monotonic()
            status = self.wait(process, suite, title, log)
            result = self.judge(replace(begun, seconds=round(time.monotonic() - started)), suite, status, log)
            # The result is stored first, because cleaning up may take longer than whoever sent a signal waits.
            results.store(suite, self.checkout, result)
            say(
                f"{title}: {result.outcome.value} after {duration(result.seconds or 0)}"
                + (f": {result.reason}" if result.reason else "")
            )
            if result.outcome is Outcome.FAILED:
                say("\n".join([f"The last lines of {log}:", *(f"    {line}" for line in logs.last_lines(log, LINES_OF_FAILURE))]))
        finally:
            machine.clean_up(session=process.pid)
            process.wait()

    def wait(self, process: subprocess.Popen[bytes], suite: Suite, title: str, log: Path) -> int | None:
        """Returns the exit status of the suite, or None if it still runs at its limit or after a signal."""
        started = time.monotonic()
        next_progress = PROGRESS_SECONDS
        with log.open(errors="replace") as output:
            while True:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(POLL_SECONDS)
                if self.is_verbose:
                    say(output.read(), end="")
                elapsed = time.monotonic() - started
                if process.returncode is not None or self.signal is not None or elapsed > suite.limit_minutes * 60:
                    return process.returncode
                if elapsed > next_progress and not self.is_verbose:
                    next_progress += PROGRESS_SECONDS
                    say(f"{title}: running for {duration(elapsed)}: {''.join(logs.last_lines(log, 1)).strip()[:100]}")

    def judge(self, begun: Result, suite: Suite, status: int | None, log: Path) -> Result:
        # A signal to all processes, as at a shutdown, also reaches the suite. Its exit status then says nothing.
        if self.signal is not None:
            return replace(begun, reason=f"interrupted by {self.signal.name}")
        if change := self.change_of_checkout():
            # The next suites would test something else than the table says.
            self.has_stopped_early = True
            return replace(begun, reason=f"the run has stopped, because {change} changed meanwhile")
        ended = replace(begun, skipped=logs.lines_after(log, "SKIPPED"))
        if status is None:
            return replace(ended, outcome=Outcome.FAILED, reason=f"ended at its limit of {duration(suite.limit_minutes * 60)}")
        if status != 0:
            return replace(ended, outcome=Outcome.FAILED, reason=f"exit status {status}" if status > 0 else f"signal {-status}")
        passed_parts = [logs.part_of(line) for line in logs.lines_after(log, "PASSED")]
        return replace(ended, outcome=Outcome.PASSED, reason=None, passed_parts=passed_parts)

    def change_of_checkout(self) -> str | None:
        """Returns what has changed since the run began, or None if nothing has."""
        try:
            now = Checkout.read()
        except RefusedError:
            return "the clone or the given program"
        if now.commit != self.checkout.commit:
            return "the commit"
        if now.changes != self.checkout.changes:
            return f"the files of the checkout ({' '.join(changed_files()[:3]) or 'now clean'})"
        return "the given program" if now.programs != self.checkout.programs else None
