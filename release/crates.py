"""Asks Cargo which crates of others are linked into the programs."""

import json
import re
from dataclasses import dataclass
from pathlib import Path

from checkout import ROOT
from commands import run

# Crates that only a build script depends on, but whose C code it compiles into the programs.
VENDORED_SOURCES = {"luajit-src"}


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str
    # An SPDX expression.
    licence: str
    authors: tuple[str, ...]
    folder: Path


def linked(target: str) -> list[Crate]:
    """Leaves out the workspace's own crates, and what only tests, build scripts and macros use."""
    # `cargo metadata` resolves features for the whole workspace with its tests, so only `cargo tree` knows what is linked.
    selection = ["--package", "isthmus", "--edges", "normal,no-proc-macro", "--target", target]
    listing = run("cargo", "tree", "--locked", "--prefix", "none", "--color", "never", *selection, cwd=ROOT)
    names = set(re.findall(r"^(\S+) v(\S+)", listing, re.MULTILINE))
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", target, cwd=ROOT))
    return sorted(
        Crate(
            name=package["name"],
            version=package["version"],
            # Old crates write "MIT/Apache-2.0" for a choice.
            licence=re.sub(r"\s*/\s*", " OR ", package["license"] or ""),
            authors=tuple(package["authors"]),
            folder=Path(package["manifest_path"]).parent,
        )
        for package in metadata["packages"]
        if package["source"] and ((package["name"], package["version"]) in names or package["name"] in VENDORED_SOURCES)
    )
