"""Compiles or finds the two programs of an architecture, and strips copies of them for the artifacts."""

import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

import elf
from architectures import Architecture
from checkout import ROOT, Release
from commands import ReleaseError, Tool, run

NAMES = ("isthmus", "isthmus-proxy")
CARGO = Tool("cargo", installation="rustup toolchain install stable    # rustup is at https://rustup.rs")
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


def compilers(architecture: Architecture) -> list[Tool]:
    tools = [CARGO, MAKE, architecture.gcc]
    if not architecture.is_native:
        tools.append(architecture.cross_libc)
    if not architecture.is_native and CARGO.is_installed():
        library = run("rustc", "--print", "target-libdir", "--target", architecture.rust_target, cwd=ROOT).strip()
        tools.append(Tool(library, installation=f"rustup target add {architecture.rust_target}"))
    return tools


def compile_for(architecture: Architecture, profile: str, *, portable: bool) -> Binaries:
    """Programs that are not portable have packed relocations, which save memory but need the glibc of the image."""
    options = ["--bins", "--profile", profile]
    # A native build names no target, so that it shares its results with a plain `cargo build`.
    if not architecture.is_native:
        target = architecture.rust_target
        options += ["--target", target, "--config", f'target.{target}.linker="{architecture.gcc.name}"']
    return find(cargo_build(options, {"ISTHMUS_PORTABLE": "1" if portable else ""})[0].parent)


def cargo_build(options: list[str], variables: dict[str, str]) -> list[Path]:
    """Returns the programs."""
    # Cargo's messages say where the programs are, whatever its target directory. Its progress goes to the terminal.
    command = ["cargo", "build", "--locked", "--package", "isthmus", "--message-format", "json-render-diagnostics"]
    result = subprocess.run([*command, *options], cwd=ROOT, env=os.environ | variables, stdout=subprocess.PIPE)
    if result.returncode != 0:
        raise ReleaseError(f"`cargo build {' '.join(options)}` failed. Cargo's reason is above.")
    messages = [json.loads(line) for line in result.stdout.splitlines()]
    return [Path(message["executable"]) for message in messages if message.get("executable")]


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
