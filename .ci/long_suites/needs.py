"""What suites need of the machine and cannot install. A suite is not started if one of its needs is unmet."""

import os
import platform
import shutil
import socket
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from long_suites.paths import ROOT


@dataclass(frozen=True)
class Need:
    """One requirement, with the probe that tells whether this machine meets it."""

    name: str
    # This text follows the word "needs" in the table.
    description: str
    is_met: Callable[[], bool]


def succeeds(*command: str) -> bool:
    try:
        return subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode == 0
    except OSError:
        return False


def has_bbr() -> bool:
    # The list in /proc lacks an algorithm whose module the kernel loads on first use.
    with socket.socket() as probe:
        try:
            probe.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"bbr")
        except OSError:
            return False
    return True


def can_provide_releases() -> bool:
    """Returns whether the program of each earlier release exists, or can be built from the history."""
    missing = subprocess.run([ROOT / "scenarios/tests/releases/binaries", "missing"], capture_output=True, text=True, check=False)
    commits = [Path(file).parent.name for file in missing.stdout.splitlines()]
    return missing.returncode == 0 and all(succeeds("git", "cat-file", "-e", f"{commit}^{{commit}}") for commit in commits)


RUST = Need("rust", "Rust from https://rustup.rs", lambda: shutil.which("cargo") is not None)
ROOT_ON_DEBIAN = Need("root", "root on Debian", lambda: os.geteuid() == 0 and shutil.which("apt-get") is not None)
NAMESPACES = Need(
    "namespaces",
    "the right to create namespaces (give a container --privileged)",
    lambda: succeeds("unshare", "--net", "--mount", "true"),
)
TUN = Need("tun", "/dev/net/tun", lambda: Path("/dev/net/tun").is_char_device())
BBR = Need("bbr", "a kernel with BBR", has_bbr)
AMD64 = Need("amd64", "an x86-64 machine", lambda: platform.machine() == "x86_64")
MICROMAMBA = Need("micromamba", "micromamba in PATH", lambda: shutil.which("micromamba") is not None)
RELEASES = Need("releases", "the commits of earlier releases (git fetch --unshallow)", can_provide_releases)
