"""Compiles or finds the two programs of an architecture, and strips copies of them for the artifacts."""

import shutil
from dataclasses import dataclass
from pathlib import Path

import elf
import pgo
from architectures import Architecture
from cargo import CARGO, cargo_programs
from checkout import ROOT, Release
from commands import ReleaseError, Tool, run

NAMES = ("isthmus", "isthmus-proxy")
# The Cargo profile of released programs.
RELEASE_PROFILE = "release-lto"
# LuaJIT is built by its own Makefile.
MAKE = Tool("make", package="make")


@dataclass(frozen=True)
class Binaries:
    architecture: Architecture
    folder: Path

    @property
    def paths(self) -> list[Path]:
        return [self.folder / name for name in NAMES]

    @property
    def glibc(self) -> str:
        """The oldest glibc with which both programs run."""
        return max((elf.needs_of(path).glibc for path in self.paths), key=elf.version_key)

    def run(self, *arguments: str | Path) -> str:
        """Runs `isthmus`, under emulation if it is for another architecture."""
        architecture = self.architecture
        emulator = [] if architecture.is_native else [architecture.emulator.name, "-L", f"/usr/{architecture.triplet}"]
        return run(*emulator, self.folder / "isthmus", *arguments)


def find(folder: Path) -> Binaries:
    for name in NAMES:
        if not (folder / name).is_file():
            raise ReleaseError(f"{folder / name} does not exist. `cargo build -p isthmus` builds both programs.")
    architectures = {elf.architecture_of(folder / name) for name in NAMES}
    if len(architectures) > 1:
        raise ReleaseError(f"the programs in {folder} are for different architectures. Give each architecture a folder.")
    return Binaries(architectures.pop(), folder.resolve())


def is_profile_guided(architecture: Architecture, profile: str) -> bool:
    """The training has to run the sidecar, and its counts are of no use for another architecture."""
    return profile == RELEASE_PROFILE and architecture.is_native


def compilers(architecture: Architecture, profile: str) -> list[Tool]:
    tools = [CARGO, MAKE, architecture.gcc]
    if is_profile_guided(architecture, profile) and CARGO.is_installed():
        tools += pgo.tools()
    if not architecture.is_native:
        tools.append(architecture.cross_libc)
    if not architecture.is_native and CARGO.is_installed():
        library = run("rustc", "--print", "target-libdir", "--target", architecture.rust_target, cwd=ROOT).strip()
        tools.append(Tool(library, installation=f"rustup target add {architecture.rust_target}"))
    return tools


class Compiler:
    """Compiles the programs of one architecture. However often it does so, it trains the sidecar once."""

    def __init__(self, architecture: Architecture, profile: str, work: Path) -> None:
        self.architecture = architecture
        self.profile = profile
        self.work = work
        self.counts: Path | None = None

    def compile(self, *, portable: bool) -> Binaries:
        """Programs that are not portable have packed relocations, which save memory but need the glibc of the image."""
        variables = {"ISTHMUS_PORTABLE": "1" if portable else ""}
        if not is_profile_guided(self.architecture, self.profile):
            return find(self.build(["--bins"], variables).parent)
        isthmus = self.build(["--bin", "isthmus"], variables)
        self.counts = self.counts or pgo.train(isthmus, self.architecture, self.profile, self.work)
        # Cargo leaves the two programs in different folders.
        folder = self.work / "compiled"
        folder.mkdir(exist_ok=True)
        shutil.copy(isthmus, folder)
        shutil.copy(pgo.compile_sidecar(self.counts, self.architecture, self.profile, variables), folder)
        return find(folder)

    def build(self, programs: list[str], variables: dict[str, str]) -> Path:
        """Returns one of the programs."""
        options = [*programs, "--profile", self.profile]
        # A native build names no target, so that it shares its results with a plain `cargo build`.
        if not self.architecture.is_native:
            target = self.architecture.rust_target
            options += ["--target", target, "--config", f'target.{target}.linker="{self.architecture.gcc.name}"']
        return cargo_programs("build", options, variables)[0]


def strip(binaries: Binaries, work: Path) -> Binaries:
    folder = work / f"bin-{binaries.architecture.name}"
    folder.mkdir(parents=True)
    for path in binaries.paths:
        run(binaries.architecture.strip.name, "-o", folder / path.name, path)
        # Binaries that came through a zip file have lost their mode.
        (folder / path.name).chmod(0o755)
    return Binaries(binaries.architecture, folder)


def check_version(binaries: Binaries, release: Release) -> None:
    printed = binaries.run("--version").strip()
    if release.version not in printed.split():
        raise ReleaseError(f"the program prints `{printed}`, but Cargo.toml has version {release.version}. Build it again.")
    # A trial may package programs of any commit. In a release, the image's label and the SBOM must name the programs' commit.
    commit = printed.partition("(")[2].removesuffix(")")
    if not release.is_trial and not (commit and release.commit.startswith(commit)):
        raise ReleaseError(f"the program prints `{printed}`, but the checkout is at {release.commit}. Unset ISTHMUS_COMMIT.")
