"""Runs a process under Callgrind, and reads how many instructions it has executed in user space."""

import contextlib
import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from scenarios.harness import Failed, run

# AWS-LC and glibc choose their code by the features of the processor. Both are restricted to what every x86-64 processor with
# AES-NI has, so that encrypting and copying a byte take the same instructions on each machine.
BASELINE_PROCESSOR = {
    # Clears AVX, and all features of CPUID leaf 7.
    "OPENSSL_ia32cap": "~0x1000000000000000:0",
    # Valgrind counts `rep movsb` of ERMS once for each byte.
    "GLIBC_TUNABLES": "glibc.cpu.hwcaps=-AVX,-AVX2,-AVX_Fast_Unaligned_Load,-ERMS,-FSRM,-SSSE3"
    ":glibc.cpu.x86_rep_movsb_threshold=0x7fffffff:glibc.cpu.x86_rep_stosb_threshold=0x7fffffff",
}
THREAD_TOTAL = re.compile(r"^events-\d+: (\d+)", re.MULTILINE)


@dataclass(frozen=True)
class CountedProcess:
    """A process under Callgrind."""

    name: str
    process: subprocess.Popen[bytes]
    # Valgrind's pipes and the output of the process are here.
    directory: Path

    def check_running(self) -> None:
        if self.process.poll() is not None:
            last_lines = (self.directory / "output").read_text(errors="replace").splitlines()[-10:]
            raise Failed("\n".join([f"{self.name} exited with {self.process.returncode} under Callgrind:", *last_lines]))

    def monitor(self, *command: str) -> str:
        self.check_running()
        return run(["vgdb", f"--vgdb-prefix={self.directory}/vgdb", f"--pid={self.process.pid}", "--max-invoke-ms=10", *command])

    def start_counting(self) -> None:
        self.monitor("instrumentation", "on")

    def stop_counting(self) -> None:
        self.monitor("instrumentation", "off")

    def instructions(self) -> int:
        """Returns the instructions of all threads since `start_counting`."""
        return sum(map(int, THREAD_TOTAL.findall(self.monitor("status", "internal"))))


@contextlib.contextmanager
def counted(name: str, command: list[str], environment: dict[str, str], directory: Path) -> Iterator[CountedProcess]:
    """Starts the command without instrumentation, which makes its start several times faster."""
    directory.mkdir()
    valgrind = [
        "valgrind",
        "--quiet",
        "--tool=callgrind",
        "--instr-atstart=no",
        "--separate-recs=1",
        f"--vgdb-prefix={directory}/vgdb",
        f"--callgrind-out-file={directory}/profile",
    ]
    variables = os.environ | BASELINE_PROCESSOR | environment
    with (directory / "output").open("wb") as output:
        process = subprocess.Popen([*valgrind, *command], env=variables, stdout=output, stderr=output)
    try:
        yield CountedProcess(name, process, directory)
    finally:
        # After SIGTERM a proxy would drain its connections first.
        process.kill()
        process.wait()
