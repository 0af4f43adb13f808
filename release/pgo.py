"""Compiles the sidecar with profile-guided optimisation (PGO).

The cost of a request is spread over hundreds of small functions. With the counts of a training run, the compiler inlines those that
requests use, and moves the code of errors and rare features out of their way."""

import os
import shlex
import shutil
from pathlib import Path

from architectures import Architecture
from cargo import cargo_programs
from checkout import ROOT
from commands import ReleaseError, Tool, run

SIDECAR = "isthmus-proxy"
TRAINING = ROOT / "benches" / "training" / "run"


def llvm_profdata() -> Tool:
    """Only the tool of the compiler's own LLVM reads its counts."""
    libraries = Path(run("rustc", "--print", "target-libdir", cwd=ROOT).strip())
    return Tool(str(libraries.with_name("bin") / "llvm-profdata"), installation="rustup component add llvm-tools")


def tools() -> list[Tool]:
    return [llvm_profdata(), Tool("h2load", "nghttp2-client"), Tool("dig", "bind9-dnsutils")]


def train(isthmus: Path, architecture: Architecture, profile: str, work: Path) -> Path:
    """Runs an instrumented sidecar in a mesh of the program `isthmus`, and returns the file with its counts."""
    folder = work / "training"
    folder.mkdir()
    raw_counts = folder / "counts"
    # The libraries have their counters before they are linked. Optimising the link would take long, and change no count.
    instrumented = compile_with("-Cprofile-generate", architecture, profile, {}, ["--", "-Copt-level=0"])
    # `isthmus proxy` starts the sidecar that lies beside it.
    shutil.copy(isthmus, folder)
    shutil.copy(instrumented, folder)
    run(TRAINING, folder / isthmus.name, env={"LLVM_PROFILE_FILE": str(raw_counts / "%m.profraw")})

    counts = folder / "sidecar.profdata"
    # Functions that never ran are left out. With counts of zero, compression and scripts would be compiled as cold code.
    run(llvm_profdata().name, "merge", "--sparse", "--output", counts, raw_counts)
    # A sidecar that is killed writes no counts, and `isthmus` ignores a sidecar of another build.
    if "Functions shown: 0" in run(llvm_profdata().name, "show", "--function=serve_routed", counts):
        raise ReleaseError(f"the training has counted no request. Both {isthmus} and {instrumented} must print the same --version.")
    return counts


def compile_sidecar(counts: Path, architecture: Architecture, profile: str, variables: dict[str, str]) -> Path:
    return compile_with(f"-Cprofile-use={counts}", architecture, profile, variables, [])


def compile_with(flag: str, architecture: Architecture, profile: str, variables: dict[str, str], options: list[str]) -> Path:
    """Counts apply by the names of functions, which depend on the profile and the target. So both builds have the same."""
    flags = [*shlex.split(os.environ.get("RUSTFLAGS", "")), flag]
    # With an explicit target, Cargo keeps the flags from build scripts and macros.
    arguments = ["--bin", SIDECAR, "--profile", profile, "--target", architecture.rust_target, *options]
    return cargo_programs("rustc", arguments, variables | {"CARGO_ENCODED_RUSTFLAGS": "\x1f".join(flags)})[0]
